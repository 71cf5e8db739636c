//! Evidence on whether a report from another address is of the agent itself, or of a copy of its work directory.

use std::collections::BTreeSet;
use std::sync::Arc;

use prost::Message;
use proto::v1::TaskState;

use super::Report;
use super::reregistration::{is_elsewhere, names, names_in_report};
use crate::ids::AgentId;
use crate::registry::{AgentRecord, Registry, Task};

/// Fields that our agent appends to a `ReregisterSlaveMessage`. Masters up to 0.5.0 and Apache's skip them.
#[derive(Clone, PartialEq, Message)]
pub struct Claim {
    /// Absent in the reports of Apache's agents, and of ours up to 0.5.0.
    #[prost(bool, optional, tag = "1003")]
    is_same_machine: Option<bool>,
    #[prost(bytes = "vec", repeated, tag = "1004")]
    versions: Vec<Vec<u8>>,
}

/// The result of comparing a report from another address with the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// The sender has the agent's machine or its running tasks.
    Genuine,
    /// The agent has continued since the sender's work directory was copied.
    Outdated,
    /// The sender is a clone or a replacement, and the agent has tasks or reservations to lose.
    Doubtful,
    /// The same for an agent with neither.
    Idle,
}

impl Claim {
    /// The name of a `ReregisterSlaveMessage` from another machine. A master that would give the id to a clone drops it.
    pub const MESSAGE: &str = "mesoraft.ReregisterFromOtherMachine";
    /// The name of the response that asks for a retry. Its body is the reason, as text.
    pub const DEFERRED: &str = "mesoraft.ReregistrationDeferred";
    /// The end of the `ShutdownMessage` to a copy, which begins with `Agent ID `. Earlier masters send the same text.
    pub const REFUSAL: &str = "two machines cannot share an agent's work directory, remove 'meta' from the copy";

    /// `versions` are the resource versions of the last agent process that registered from this work directory, and of
    /// all later ones. It is empty if any is unknown.
    pub fn new(is_same_machine: bool, versions: Vec<Vec<u8>>) -> Claim {
        Claim {
            is_same_machine: Some(is_same_machine),
            versions,
        }
    }

    /// Assesses a report that `pid` has sent as `name` with this `body`. `None` if there is nothing to decide, usually
    /// because the agent has not moved.
    pub fn assess(registry: &Registry, report: &Report, pid: &str, name: &str, body: &[u8]) -> Option<Evidence> {
        let info = &report.message.slave;
        let (agent_id, is_foreign) = (AgentId::from(info.id.as_ref()?), name == Self::MESSAGE);
        if registry.gone_agent(&agent_id).is_some() {
            // Images outlive their template. A disk with volumes is shut down instead, so that it keeps them.
            return (is_foreign && report.message.checkpointed_resources.is_empty()).then_some(Evidence::Outdated);
        }
        let Some(record) = registry.last_record(&agent_id) else {
            return is_foreign.then_some(Evidence::Idle);
        };
        let is_imported = record.is_awaited() && !record.is_restored();
        let has_moved = match is_foreign {
            true => *record.pid != *pid,
            false => !is_imported && is_elsewhere(record, &info.hostname, pid),
        };
        // Unreadable fields prove as little as absent ones.
        has_moved.then(|| {
            Claim::decode(body)
                .unwrap_or_default()
                .compare(registry, record, report)
        })
    }

    fn compare(&self, registry: &Registry, record: &AgentRecord, report: &Report) -> Evidence {
        let mut tasks = registry.unreachable_tasks_of_agent(&record.id);
        tasks.extend(
            registry
                .tasks_of_agent(&record.id)
                .filter(|task| !task.is_terminal())
                .cloned(),
        );
        if runs_any(report, &tasks) {
            return Evidence::Genuine;
        }
        // A restored registry is older than the agent's own records.
        let is_current = !record.is_awaited();
        let lacks_task = is_current && lacks_any(registry, report, &tasks);
        if self.is_same_machine() {
            // It may have ended those tasks in a shutdown of which no master has heard.
            return if lacks_task {
                Evidence::Doubtful
            } else {
                Evidence::Genuine
            };
        }
        if lacks_task || is_current && self.lacks_version(record) {
            return Evidence::Outdated;
        }
        let reserved = record.checkpointed_resources.decode();
        match tasks.is_empty() && reserved.is_ok_and(|list| list.resources.is_empty()) {
            true => Evidence::Idle,
            false => Evidence::Doubtful,
        }
    }

    /// Whether the last process that registered was not started from the sender's work directory.
    fn lacks_version(&self, record: &AgentRecord) -> bool {
        let is_unknown = |version: [u8; 16]| !self.versions.iter().any(|known| *known == version);
        !self.versions.is_empty() && record.resource_version.is_some_and(is_unknown)
    }
}

/// Processes are not copied with a disk.
fn runs_any(report: &Report, tasks: &[Arc<Task>]) -> bool {
    let live = report.message.tasks.iter().filter(|task| !task.state().is_terminal());
    let live: BTreeSet<_> = live.map(names_in_report).collect();
    !report.unchanged.is_empty() || tasks.iter().any(|task| live.contains(&names(task)))
}

/// An agent reports a checkpointed task that it has started until the task's end is acknowledged.
fn lacks_any(registry: &Registry, report: &Report, tasks: &[Arc<Task>]) -> bool {
    let reported: BTreeSet<_> = report.message.tasks.iter().map(names_in_report).collect();
    let mut missing = tasks.iter().filter(|task| !reported.contains(&names(task)));
    missing.any(|task| task.went_through(TaskState::TaskRunning) && !registry.ends_with_connection(&task.framework_id))
}
