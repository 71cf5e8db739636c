//! Evidence on whether a report from another address is of the agent itself, or of a copy of its work directory.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use master_common::claim;
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};
use proto::v1::TaskState;

use super::Report;
use super::reregistration::{is_elsewhere, names, names_in_report};
use crate::ids::AgentId;
use crate::registry::{AgentRecord, Registry, Task};

/// What an agent says about its machine and its work directory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Claim(claim::Fields);

impl Message for Claim {
    fn encode_raw(&self, out: &mut impl BufMut) {
        self.0.encode_raw(out);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.0.merge_field(tag, wire_type, input, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// The result of comparing a report from another address with the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// See [`claim::MESSAGE`].
    pub const MESSAGE: &str = claim::MESSAGE;
    /// See [`claim::DEFERRED`].
    pub const DEFERRED: &str = claim::DEFERRED;
    /// See [`claim::REFUSAL`].
    pub const REFUSAL: &str = claim::REFUSAL;

    /// See [`claim::Fields`].
    pub fn new(is_same_machine: bool, versions: Vec<Vec<u8>>) -> Claim {
        Claim(claim::Fields::new(is_same_machine, versions))
    }

    /// False if the agent does not say.
    pub fn is_same_machine(&self) -> bool {
        self.0.is_same_machine()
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
        let is_unknown = |version: [u8; 16]| !self.0.versions.iter().any(|known| *known == version);
        !self.0.versions.is_empty() && record.resource_version.is_some_and(is_unknown)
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
