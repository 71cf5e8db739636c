//! The short form of a reregistration. A new leader already knows the running tasks, so our agent sends only their digest.

use proto::wire::{Value, fields};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The field that follows those of `ReregisterSlaveMessage`.
const FIELD: u32 = 1002;

/// Identifies a set of running tasks, in any order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TaskDigest(u128);

impl TaskDigest {
    /// The name of a `ReregisterSlaveMessage` with a digest. Under its usual name, Apache's master would take the omitted tasks
    /// for lost.
    pub const MESSAGE: &str = "mesoraft.ReregisterWithDigest";
    /// The name of the empty response that requests the full report.
    pub const MISMATCH: &str = "mesoraft.DigestMismatch";
    /// How often an agent sends the digest.
    /// A busy leader drops a retry only if it equals the first attempt. Later ones are full reports, because the master may have
    /// been downgraded since it described itself.
    pub const ATTEMPTS: u32 = 3;

    /// Adds a task that the report omits.
    pub fn add(&mut self, framework_id: &str, task_id: &str) {
        let hash = xxh3_128_with_seed(task_id.as_bytes(), xxh3_64(framework_id.as_bytes()));
        self.0 = self.0.wrapping_add(hash);
    }

    /// Completes an encoded `ReregisterSlaveMessage`, and returns the name to send it under.
    pub fn seal(self, report: &mut Vec<u8>) -> &'static str {
        if self == TaskDigest::default() {
            return "mesos.internal.ReregisterSlaveMessage";
        }
        prost::encoding::bytes::encode(FIELD, &self.0.to_le_bytes().to_vec(), report);
        Self::MESSAGE
    }

    /// The digest that [`TaskDigest::seal`] has added to a report.
    pub fn of_report(report: &[u8]) -> Option<Self> {
        let field = fields(report)
            .map_while(Result::ok)
            .find(|field| field.number == FIELD)?;
        match field.value {
            Value::Delimited(bytes) => Some(TaskDigest(u128::from_le_bytes(bytes.try_into().ok()?))),
            _ => None,
        }
    }
}
