//! DeactivateAgent: an operator takes an agent out of use; what runs on it goes on.

use super::Changes;
use crate::command::DeactivateAgent;
use crate::effect::Effect;
use crate::event::Event;
use crate::ids::AgentId;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::{Deactivation, Drain, Registry};

impl Registry {
    pub(super) fn deactivate_agent(
        &mut self,
        command: &DeactivateAgent,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        self.check_deactivate_agent(command)?;
        // One that is drained stays so.
        let drain = self.drain(&command.agent_id);
        Ok(self.take_out_of_use(&command.agent_id, drain, changes))
    }

    pub(super) fn take_out_of_use(
        &mut self,
        agent_id: &AgentId,
        drain: Option<Drain>,
        changes: &mut Changes,
    ) -> Outcome {
        self.put_deactivation(Deactivation {
            agent_id: agent_id.clone(),
            since: changes.now,
            drain,
        });
        self.use_changed(agent_id, changes)
    }

    /// An operator's word about an agent is on record: the leader acts on it, operators are told.
    pub(super) fn use_changed(&self, agent_id: &AgentId, changes: &mut Changes) -> Outcome {
        changes.effect(Effect::AgentUseChanged {
            agent_id: agent_id.clone(),
        });
        self.tell_of_agent(agent_id, changes);
        Outcome::AgentUseChanged {
            agent_id: agent_id.clone(),
        }
    }

    /// Operators are told how an admitted agent stands.
    pub(super) fn tell_of_agent(&self, agent_id: &AgentId, changes: &mut Changes) {
        if let Some(agent) = self.agent(agent_id) {
            changes.event(Event::AgentAdded {
                agent: agent.clone(),
                deactivation: self.deactivation(agent_id).cloned(),
            });
        }
    }
}
