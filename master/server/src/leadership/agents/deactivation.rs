//! Agents that operators took out of use: nothing of them is offered, and those that are drained are told so, at once and
//! each time they come back.

use master_core::ids::AgentId;

use crate::leadership::handlers::OfferHandler;

impl OfferHandler<'_> {
    /// An operator's word about the agent is committed.
    pub(crate) fn agent_use_changed(&mut self, agent_id: &AgentId) {
        if !self.offer_if_used(agent_id) {
            self.rescind_offers_of_agent(agent_id);
            self.rescind_inverse_offers(agent_id);
            self.messenger().send_drain(agent_id);
        }
    }

    /// Lets the allocator offer the agent, or not; returns which. It is offered while it is connected and in use.
    pub(super) fn offer_if_used(&mut self, agent_id: &AgentId) -> bool {
        let is_connected = self.agents.is_connected(agent_id);
        let is_offered = is_connected && self.registry.deactivation(agent_id).is_none();
        if is_offered && !self.agents.is_withheld(agent_id) && !self.is_impaired(agent_id) {
            self.allocator.activate_agent(agent_id);
        } else {
            self.allocator.deactivate_agent(agent_id);
        }
        is_offered
    }
}
