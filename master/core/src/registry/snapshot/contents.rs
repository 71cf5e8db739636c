//! What is in a snapshot, for people.

use std::io::Read;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::SnapshotError;
use super::records::RecordReader;
use crate::registry::record::Record;
use crate::timestamp::Timestamp;

/// How much of what a snapshot holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Contents {
    /// First part of the ids that the cluster gave.
    pub cluster_id: Option<Arc<str>>,
    /// When the last change was proposed: microseconds since the Unix epoch.
    pub changed_at: Timestamp,
    /// What every member of the cluster supported.
    #[serde(rename = "cluster_version")]
    pub version: u32,
    /// Frameworks that were not removed.
    pub frameworks: u64,
    /// Admitted agents.
    pub agents: u64,
    /// Agents that did not answer for too long.
    pub agents_unreachable: u64,
    /// Agents that will never come back.
    pub agents_gone: u64,
    /// Tasks that had not ended, as far as the masters knew.
    pub tasks: u64,
    /// Tasks on unreachable agents.
    pub tasks_unreachable: u64,
    /// Tasks that have ended and are remembered.
    pub tasks_completed: u64,
    /// Agents with reservations or volumes of their own.
    pub agents_with_reservations: u64,
    /// Roles with a quota.
    pub quotas: u64,
    /// Roles with a weight.
    pub weights: u64,
    /// Machines in the maintenance schedule.
    pub machines: u64,
    /// All records.
    pub records: u64,
    /// Equal for equal states: 32 hexadecimal digits.
    pub state_hash: String,
}

impl Contents {
    /// Reads and checks what [`Registry::write_to`](crate::Registry::write_to) wrote, all of it.
    pub fn read_from(input: &mut dyn Read) -> Result<Self, SnapshotError> {
        let mut reader = RecordReader::new(input)?;
        let mut contents = Contents::default();
        while let Some(records) = reader.next_frame()? {
            records.iter().for_each(|record| contents.count(record));
        }
        contents.records = reader.records();
        contents.state_hash = format!("{:032x}", reader.hash());
        Ok(contents)
    }

    fn count(&mut self, record: &Record) {
        let counter = match record {
            Record::Cluster(cluster) => {
                self.cluster_id.clone_from(&cluster.id);
                self.changed_at = cluster.clock;
                return;
            }
            Record::Version(version) => {
                self.version = version.number;
                return;
            }
            Record::Framework(_) => &mut self.frameworks,
            Record::Agent(agent) => {
                let reserved = agent.checkpointed_resources.decode().unwrap_or_default();
                self.agents_with_reservations += u64::from(!reserved.resources.is_empty());
                &mut self.agents
            }
            Record::UnreachableAgent(..) => &mut self.agents_unreachable,
            Record::GoneAgent(..) => &mut self.agents_gone,
            Record::Task(task) if task.is_terminal() => &mut self.tasks_completed,
            Record::Task(_) => &mut self.tasks,
            Record::UnreachableTask(..) => &mut self.tasks_unreachable,
            Record::CompletedTask(..) => &mut self.tasks_completed,
            Record::Quota(_) => &mut self.quotas,
            Record::Weight(_) => &mut self.weights,
            Record::Machine(_) => &mut self.machines,
            Record::CompletedFramework(..)
            | Record::Executor(_)
            | Record::Operation(_)
            | Record::Settings(_)
            | Record::Providers(..)
            | Record::EndedOperations(..)
            | Record::Scheduler(..)
            | Record::Enrollment(_)
            | Record::Extension(..)
            | Record::Deactivation(_)
            | Record::Restoration(_)
            | Record::ZooKeeper(_)
            | Record::Leadership(_) => return,
            #[cfg(debug_assertions)]
            Record::Rehearsal(_) => return,
        };
        *counter += 1;
    }
}
