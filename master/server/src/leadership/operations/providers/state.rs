//! Whether the registry has an agent's resource providers as the agent has them.
//!
//! An Apache Mesos agent aborts on an operation for a provider that it lacks, or that does not fit its own view of the
//! provider's resources. So providers are used only while their last report is known to be current.

use std::collections::BTreeMap;

use master_core::command::UuidBytes;
use master_core::ids::AgentId;
use tokio::time::Instant;

/// Has only agents that have reported a provider to this leadership.
#[derive(Debug, Default)]
pub(crate) struct ProviderReports(BTreeMap<AgentId, Reports>);

#[derive(Debug, Default)]
struct Reports {
    /// Counts what has outdated the registry; only a report that came after all of it makes it current.
    generation: u64,
    is_current: bool,
    /// Pending operations that the last report lacked, and when the provider was first asked about each.
    missing: BTreeMap<UuidBytes, Option<Instant>>,
}

impl ProviderReports {
    pub(crate) fn contains(&self, agent_id: &AgentId) -> bool {
        self.0.contains_key(agent_id)
    }

    pub(crate) fn is_current(&self, agent_id: &AgentId) -> bool {
        self.0.get(agent_id).is_some_and(|it| it.is_current)
    }

    pub(crate) fn asked_since(&self, agent_id: &AgentId, operation: &UuidBytes) -> Option<Instant> {
        *self.0.get(agent_id)?.missing.get(operation)?
    }

    pub(crate) fn lacks(&self, agent_id: &AgentId, operation: &UuidBytes) -> bool {
        self.0
            .get(agent_id)
            .is_some_and(|it| it.missing.contains_key(operation))
    }

    /// Returns whether it was current.
    pub(crate) fn outdate(&mut self, agent_id: &AgentId) -> bool {
        self.0.get_mut(agent_id).is_some_and(|reports| {
            reports.generation += 1;
            std::mem::take(&mut reports.is_current)
        })
    }

    /// The generation of a report that has just arrived.
    pub(crate) fn generation(&mut self, agent_id: &AgentId) -> u64 {
        self.0.entry(agent_id.clone()).or_default().generation
    }

    pub(crate) fn is_latest(&self, agent_id: &AgentId, generation: u64) -> bool {
        self.0.get(agent_id).is_some_and(|it| it.generation == generation)
    }

    /// The latest report is committed. It is current unless it lacks operations, which may have crossed it.
    pub(crate) fn commit(&mut self, agent_id: &AgentId, missing: BTreeMap<UuidBytes, Option<Instant>>) {
        if let Some(reports) = self.0.get_mut(agent_id) {
            reports.is_current = missing.is_empty();
            reports.missing = missing;
        }
    }

    pub(crate) fn forget(&mut self, agent_id: &AgentId) {
        self.0.remove(agent_id);
    }
}
