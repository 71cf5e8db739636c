//! MarkAgentGone: an operator says that an agent never comes back.

use proto::v1::task_status::Reason;
use proto::v1::{AgentInfo, TaskState};

use super::Changes;
use super::changes::Verdict;
use crate::command::MarkAgentGone;
use crate::effect::Effect;
use crate::encoded::Encoded;
use crate::event::Event;
use crate::ids::AgentId;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::{GoneAgent, Registry};

/// Told to the agent when it tries to come back, too.
const MESSAGE: &str = "Agent has been marked gone";

impl Registry {
    pub(super) fn mark_agent_gone(
        &mut self,
        command: &MarkAgentGone,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let agent_id = &command.agent_id;
        let info = if let Some(agent) = self.agent(agent_id) {
            agent.info.encoded().clone()
        } else if let Some(agent) = self.unreachable_agent(agent_id) {
            agent.record.info.encoded().clone()
        } else if self.gone_agent(agent_id).is_some() {
            return Ok(Outcome::AgentGone {
                agent_id: agent_id.clone(),
            });
        } else {
            return Err(Rejection::AgentNotAdmitted(agent_id.clone()));
        };
        self.let_go(agent_id, info, changes);
        Ok(Outcome::AgentGone {
            agent_id: agent_id.clone(),
        })
    }

    /// An admitted or unreachable agent is gone, and everything on it.
    pub(super) fn let_go(&mut self, agent_id: &AgentId, info: Encoded<AgentInfo>, changes: &mut Changes) {
        let verdict = Verdict {
            state: TaskState::TaskGoneByOperator,
            reason: Reason::AgentRemovedByOperator,
            message: MESSAGE,
        };
        for task in self.live_tasks_of_agent(agent_id) {
            self.end_task(&task, verdict, changes);
        }
        self.end_unreachable_tasks(agent_id, verdict, changes);
        self.drop_operations(agent_id, MESSAGE, changes);
        self.end_identity_of(agent_id, changes.now);
        if self.take_agent(agent_id).is_some() {
            // Told before it is forgotten.
            changes.effect(Effect::ShutdownAgent {
                agent_id: agent_id.clone(),
                message: MESSAGE.to_owned(),
            });
            changes.effect(Effect::AgentLost {
                agent_id: agent_id.clone(),
            });
        }
        self.take_unreachable_agent(agent_id);
        self.take_attachments(agent_id);
        let number = self.next_entry();
        self.push_gone_agent(
            number,
            GoneAgent {
                id: agent_id.clone(),
                info: Some(info),
                since: changes.now,
            },
        );
        changes.event(Event::AgentRemoved {
            agent_id: agent_id.clone(),
        });
    }

    /// Tasks in the unreachable lists that were on the agent end.
    pub(super) fn end_unreachable_tasks(&mut self, agent_id: &AgentId, verdict: Verdict<'_>, changes: &mut Changes) {
        for task in self.unreachable_tasks_of_agent(agent_id) {
            self.take_unreachable_task(&task.framework_id, &task.id);
            let verdict = verdict.told_to(self.framework(&task.framework_id));
            let (ended, status) = changes.conclude(&task, verdict);
            changes.tell(&task, status);
            self.complete(ended);
        }
    }
}
