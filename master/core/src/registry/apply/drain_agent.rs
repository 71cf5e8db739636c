//! DrainAgent: an operator takes an agent out of use and ends what runs on it.
//!
//! The registry knows every task, so that the entry that ends the last thing on the agent also says that it is drained: no
//! leader has to notice it, and none can die before it does.

use super::Changes;
use crate::command::DrainAgent;
use crate::ids::AgentId;
use crate::machine::{CommandKind, Outcome};
use crate::outcome::Rejection;
use crate::registry::{Deactivation, Drain, Registry};
use crate::version::RESUMED_DRAINS;

impl Registry {
    pub(super) fn drain_agent(&mut self, command: &DrainAgent, changes: &mut Changes) -> Result<Outcome, Rejection> {
        self.check_drain_agent(command)?;
        let drain = Drain {
            max_grace_period: command.max_grace_period,
            mark_gone: command.mark_gone,
            is_done: false,
        };
        Ok(self.take_out_of_use(&command.agent_id, Some(drain), changes))
    }

    /// Agents on which nothing is left since this command are drained, or gone where the operator wanted that.
    pub(super) fn finish_drains(&mut self, kind: &CommandKind, changes: &mut Changes) {
        if self.deactivations.is_empty() {
            return;
        }
        for agent_id in self.maybe_emptied_by(kind) {
            self.finish_drain(&agent_id, changes);
        }
    }

    pub(super) fn finish_drain(&mut self, agent_id: &AgentId, changes: &mut Changes) {
        let Some(deactivation) = self.deactivation(agent_id).cloned() else {
            return;
        };
        let Some(drain) = deactivation.drain.filter(|drain| !drain.is_done) else {
            return;
        };
        // What an unreachable agent still has is known when it is back.
        let Some(agent) = self.agent(agent_id) else { return };
        let is_empty =
            self.tasks_of_agent(agent_id).next().is_none() && self.operations_of_agent(agent_id).next().is_none();
        if !is_empty {
            return;
        }
        if drain.mark_gone {
            let info = agent.info.encoded().clone();
            self.let_go(agent_id, info, changes);
            return;
        }
        self.set_drained(&deactivation, true, changes);
    }

    /// A drain does not wait for tasks that were lost with the agent's connection, but the agent may return with them. It rejects
    /// launches until it has killed them, so it must not be reactivated before.
    pub(super) fn resume_drain(&mut self, agent_id: &AgentId, changes: &mut Changes) {
        if self.has(RESUMED_DRAINS)
            && let Some(deactivation) = self.deactivation(agent_id).cloned()
            && deactivation.drain.is_some_and(|drain| drain.is_done)
            && self.tasks_of_agent(agent_id).any(|task| !task.is_terminal())
        {
            self.set_drained(&deactivation, false, changes);
        }
    }

    fn set_drained(&mut self, deactivation: &Deactivation, is_done: bool, changes: &mut Changes) {
        self.put_deactivation(Deactivation {
            drain: deactivation.drain.map(|drain| Drain { is_done, ..drain }),
            ..deactivation.clone()
        });
        self.tell_of_agent(&deactivation.agent_id, changes);
    }

    /// The agents whose last task or operation the command may have ended.
    fn maybe_emptied_by(&self, kind: &CommandKind) -> Vec<AgentId> {
        let agent_id = match kind {
            CommandKind::DrainAgent(command) => Some(&command.agent_id),
            CommandKind::ReregisterAgent(command) => Some(&command.agent_id),
            CommandKind::LoseTasks(command) => Some(&command.agent_id),
            CommandKind::UpdateOperationStatus(command) => Some(&command.agent_id),
            CommandKind::AcknowledgeOperationStatus(command) => Some(&command.agent_id),
            // The agent it names may be another than that of the task.
            CommandKind::AcknowledgeStatus(command) => self
                .completed_task(&command.framework_id, &command.task_id)
                .map(|task| &task.agent_id),
            CommandKind::RemoveFramework(_) => return self.deactivations.keys().cloned().collect(),
            _ => None,
        };
        agent_id.into_iter().cloned().collect()
    }
}
