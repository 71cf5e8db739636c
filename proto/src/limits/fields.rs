//! The limits of texts and lists: one default for each, and named exceptions. `docs/reference/limits.md` has the same table.
//!
//! A name in the exceptions matches the end of a field's full name, such as `mesos.v1.Label.value`.

use super::Rejection;
use crate::json::{FieldSink, JsonMessage, Value};

/// Levels of a role: `a/b/c` has three.
pub const ROLE_LEVELS_MAX: usize = 16;
/// Bytes of a role or an id. No text has a lower limit.
const NAME_BYTES_MAX: usize = 1 << 10;
/// Bytes of any other text.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// Entries of a list that is searched once per agent, offer or task. No list has a lower limit.
const SHORT_ENTRIES_MAX: usize = 1_000;
/// Entries of a list or map.
pub const ENTRIES_MAX: usize = 10_000;
/// Entries of a list that grows with the cluster.
pub const BULK_ENTRIES_MAX: usize = 1_000_000;

/// The first match counts.
const TEXT_EXCEPTIONS: [(usize, &[&str]); 3] = [
    (NAME_BYTES_MAX, &["ID.value"]),
    // Not stored in the log.
    (16 << 20, &["Message.data"]),
    (
        4 << 20,
        &[
            ".data",
            ".CommandInfo.value",
            ".CommandInfo.arguments",
            ".Variable.value",
            ".Label.value",
            ".Parameter.value",
            ".TaskStatus.message",
        ],
    ),
];

const LIST_EXCEPTIONS: [(usize, &[&str]); 2] = [
    (
        SHORT_ENTRIES_MAX,
        &[
            "capabilities",
            ".reservations",
            ".quantities",
            ".guarantees",
            ".guarantee",
            ".limits",
            ".attribute_constraints",
            ".AgentInfo.resources",
        ],
    ),
    (
        BULK_ENTRIES_MAX,
        &[
            "offer_ids",
            ".Reconcile.tasks",
            ".ReconcileTasksMessage.statuses",
            ".ReconcileOperations.operations",
            ".Ranges.range",
            ".windows",
            ".machine_ids",
            ".machines",
        ],
    ),
];

/// Fields that repeat or remove what was accepted before, perhaps by a release without these limits. Rejecting them would
/// block an agent or an executor for good, or keep an operator from cleaning up.
const UNCHECKED: [&str; 10] = [
    ".StatusUpdateMessage.update",
    ".UpdateOperationStatusMessage.status",
    ".UpdateOperationStatusMessage.latest_status",
    ".UpdateSlaveMessage.operations",
    ".UpdateSlaveMessage.resource_providers",
    ".unacknowledged_tasks",
    ".unacknowledged_updates",
    ".RemoveQuota.role",
    ".UnreserveResources.resources",
    ".DestroyVolumes.volumes",
];

/// Whether the field holds roles, as its values or as the keys of its map.
fn holds_roles(field: &str) -> bool {
    matches!(
        field,
        "role" | "roles" | "suppressed_roles" | "offer_filters" | "role_constraints"
    )
}

/// Finds the first field that exceeds its limit.
pub(super) fn check(message: &dyn JsonMessage) -> Result<(), Rejection> {
    let Some(mut excess) = first_excess(message) else {
        return Ok(());
    };
    excess.path.reverse();
    Err(Rejection::Exceeded {
        subject: format!("'{}'", excess.path.join(".")),
        found: excess.found,
        unit: excess.unit,
        limit: excess.limit,
    })
}

struct Excess {
    /// Innermost field first.
    path: Vec<String>,
    found: usize,
    unit: &'static str,
    limit: usize,
}

fn excess(found: usize, unit: &'static str, limit: usize) -> Option<Excess> {
    (found > limit).then(|| Excess {
        path: Vec::new(),
        found,
        unit,
        limit,
    })
}

fn first_excess(message: &dyn JsonMessage) -> Option<Excess> {
    let mut checker = Checker {
        message: message.table().name,
        excess: None,
    };
    message.write_fields(&mut checker);
    checker.excess
}

/// Checks the fields of one message. Names are looked up only for values above the lowest limit, which are rare.
struct Checker {
    message: &'static str,
    excess: Option<Excess>,
}

impl FieldSink for Checker {
    fn field(&mut self, name: &str, value: Value<'_>) {
        if self.excess.is_none()
            && let Some(mut excess) = self.value(name, value)
            && !self.is_among(name, &UNCHECKED)
        {
            excess.path.push(name.to_owned());
            self.excess = Some(excess);
        }
    }
}

impl Checker {
    fn value(&self, field: &str, value: Value<'_>) -> Option<Excess> {
        let (mut entries, mut inner) = (0, None);
        match value {
            Value::Bool(_) | Value::Signed(_) | Value::Unsigned(_) | Value::Double(_) => return None,
            Value::Text(text) => return self.text(field, text.as_bytes()),
            Value::Bytes(bytes) => return self.text(field, bytes),
            Value::Message(message) => return first_excess(message),
            Value::List(items) => items.each(&mut |item| {
                entries += 1;
                if inner.is_none() {
                    inner = self.value(field, item);
                }
            }),
            Value::Map(members) => members.each(&mut |key, item| {
                entries += 1;
                if inner.is_none() {
                    inner = self.text(field, key.as_bytes()).or_else(|| self.value(field, item));
                }
            }),
        }
        if entries <= SHORT_ENTRIES_MAX {
            return inner;
        }
        excess(entries, "entries", self.limit(field, &LIST_EXCEPTIONS, ENTRIES_MAX)).or(inner)
    }

    fn text(&self, field: &str, text: &[u8]) -> Option<Excess> {
        if holds_roles(field) {
            let levels = || text.split(|byte| *byte == b'/').count();
            return excess(text.len(), "bytes", NAME_BYTES_MAX).or_else(|| excess(levels(), "levels", ROLE_LEVELS_MAX));
        }
        if text.len() <= NAME_BYTES_MAX {
            return None;
        }
        excess(text.len(), "bytes", self.limit(field, &TEXT_EXCEPTIONS, TEXT_BYTES_MAX))
    }

    fn limit(&self, field: &str, exceptions: &[(usize, &[&str])], default: usize) -> usize {
        let exception = exceptions.iter().find(|(_, names)| self.is_among(field, names));
        exception.map_or(default, |(limit, _)| *limit)
    }

    fn is_among(&self, field: &str, names: &[&str]) -> bool {
        let full_name = format!("{}.{field}", self.message);
        names.iter().any(|name| full_name.ends_with(name))
    }
}
