//! RemoveAgent: it said goodbye, or another registered at its address; its tasks are lost.

use proto::v1::TaskState;
use proto::v1::task_status::Reason;

use super::Changes;
use super::changes::Verdict;
use crate::command::{AgentRemoval, RemoveAgent};
use crate::effect::Effect;
use crate::event::Event;
use crate::ids::AgentId;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::Registry;

/// Told to the agent and the frameworks with tasks on it.
pub(super) const MACHINE_DOWN: &str = "Operator initiated 'Machine DOWN'";

impl Registry {
    pub(super) fn remove_agent(&mut self, command: &RemoveAgent, changes: &mut Changes) -> Result<Outcome, Rejection> {
        if self.agent(&command.agent_id).is_none() {
            return Err(Rejection::AgentNotAdmitted(command.agent_id.clone()));
        }
        self.remove_admitted_agent(&command.agent_id, command.reason, changes);
        Ok(Outcome::AgentRemoved {
            agent_id: command.agent_id.clone(),
        })
    }

    pub(super) fn remove_admitted_agent(&mut self, agent_id: &AgentId, reason: AgentRemoval, changes: &mut Changes) {
        let why = match reason {
            AgentRemoval::Unregistered => "the agent unregistered",
            AgentRemoval::Replaced => "a new agent registered at the same address",
            AgentRemoval::MachineDown => MACHINE_DOWN,
        };
        let hostname = self.agent(agent_id).map_or("", |agent| agent.hostname());
        let message = &format!("Agent {hostname} removed: {why}");
        let verdict = Verdict {
            state: TaskState::TaskLost,
            reason: Reason::AgentRemoved,
            message,
        };
        for task in self.live_tasks_of_agent(agent_id) {
            self.end_task(&task, verdict, changes);
        }
        self.drop_operations(agent_id, message, changes);
        self.take_agent(agent_id);
        self.take_attachments(agent_id);
        changes.effect(Effect::AgentLost {
            agent_id: agent_id.clone(),
        });
        changes.event(Event::AgentRemoved {
            agent_id: agent_id.clone(),
        });
    }
}
