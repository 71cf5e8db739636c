//! UpdateSlaveMessage and UnregisterSlaveMessage.

use libprocess::Upid;
use master_core::command::{AgentRemoval, RemoveAgent};
use master_core::ids::AgentId;
use master_core::machine::CommandKind;
use proto::internal::{UnregisterSlaveMessage, UpdateSlaveMessage};

use crate::leadership::handlers::RegistrationHandler;

impl RegistrationHandler<'_> {
    /// Proposes only what differs from the registry.
    pub(crate) fn update_agent(&mut self, from: &Upid, mut message: UpdateSlaveMessage) {
        let agent_id = AgentId::from(&message.slave_id);
        if !self.agents.contains(&agent_id) || !self.agent_check().is_from_agent(&agent_id, from) {
            return;
        }
        // It follows the response to a registration, and may come long before the first pong.
        self.agents.forget_report(&agent_id);
        if let Some(report) = message.resource_providers.take() {
            self.operation_handler().providers_reported(&agent_id, &report);
        }
        let Some(command) = master_core::decide::agent_update(self.registry, &agent_id, &message) else {
            return;
        };
        // Our agent has one version for each process. This one has taken the answer to its predecessor's report for its own,
        // and its own report was dropped while the other was in the log.
        let is_ours = (self.registry.agent(&agent_id)).is_some_and(|agent| agent.deduplicates_launches);
        if is_ours && command.resource_version.is_some() {
            self.messenger().nudge(from);
        }
        self.proposer().propose_unattended(CommandKind::UpdateAgent(command));
    }

    pub(crate) fn unregister(&mut self, from: &Upid, message: UnregisterSlaveMessage) {
        let agent_id = AgentId::from(&message.slave_id);
        // One that is not back with this leadership, or whose reregistration is on its way through the log, leaves as well: its
        // successor at the same address is another agent.
        let agent = self.registry.agent(&agent_id);
        if agent.is_none_or(|agent| *agent.pid != *from.to_string()) {
            tracing::info!(%agent_id, %from, "ignoring an unregistration that is not from the registered agent");
            return;
        }
        let command = RemoveAgent {
            agent_id,
            reason: AgentRemoval::Unregistered,
        };
        self.proposer().propose_unattended(CommandKind::RemoveAgent(command));
    }
}
