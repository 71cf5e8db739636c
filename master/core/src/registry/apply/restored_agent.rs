//! An agent speaks for the first time since the cluster began with a snapshot: its report replaces what the snapshot says of it.
//!
//! Of a task that it had confirmed and no longer has, its framework has acknowledged the end, so that nobody is told again. Of a launch that
//! was on its way nobody knows more than that the agent does not have it.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::v1::TaskState;
use proto::v1::task_status::Reason;

use super::Changes;
use super::changes::Verdict;
use crate::command::ReregisterAgent;
use crate::ids::{AgentId, FrameworkId, TaskId};
use crate::registry::{KillRequest, Registry, Task};
use crate::version::EXACT_RESTORATION;

/// Tasks by name, with the kill that was asked for.
pub(super) type Kills = BTreeMap<(FrameworkId, TaskId), Option<Arc<KillRequest>>>;

impl Registry {
    /// Takes out whatever lives on this agent by the word of the snapshot. What the agent still has is in the result, and is put back as reported.
    pub(super) fn forget_outdated(&mut self, command: &ReregisterAgent, changes: &mut Changes) -> Kills {
        let agent_id = &command.agent_id;
        let reports = command.tasks.iter().filter_map(|task| task.decode().ok());
        let mut kills: Kills = reports
            .map(|task| {
                (
                    (FrameworkId::from(&task.framework_id), TaskId::from(&task.task_id)),
                    None,
                )
            })
            .collect();
        let executors = self
            .agent(agent_id)
            .map(|agent| agent.executors.clone())
            .unwrap_or_default();
        for (framework_id, executor_id) in executors.keys() {
            self.take_executor(agent_id, framework_id, executor_id);
        }
        for task in self.live_tasks_of_agent(agent_id) {
            let reported = kills.get_mut(&(task.framework_id.clone(), task.id.clone()));
            if reported.is_none() && task.launch.is_some() && !task.is_terminal() {
                let verdict = Verdict {
                    state: TaskState::TaskDropped,
                    reason: Reason::AgentReregistered,
                    message: "The agent does not have the task, which was being launched when the masters were lost",
                };
                self.end_task(&task, verdict, changes);
                continue;
            }
            self.take_task(&task.framework_id, &task.id);
            self.settle_outdated(&task, reported, changes);
        }
        kills
    }

    fn settle_outdated(&mut self, task: &Task, reported: Option<&mut Option<Arc<KillRequest>>>, changes: &mut Changes) {
        let ended_as = |state| Verdict {
            state,
            reason: Reason::AgentReregistered,
            message: "The task ended after the snapshot was taken with which the cluster began",
        };
        match reported {
            Some(kill) => kill.clone_from(&task.kill),
            None if task.is_terminal() => {
                self.complete(Task {
                    launch: None,
                    kill: None,
                    ..task.clone()
                });
            }
            // Its final state is unknown, and any other would contradict what its framework has acknowledged. Only the
            // subscribers of the event stream are told, for whom it would otherwise run for ever.
            None if self.has(EXACT_RESTORATION) => drop(changes.conclude(task, ended_as(TaskState::TaskUnknown))),
            None => {
                let (ended, _) = changes.conclude(task, ended_as(TaskState::TaskGone));
                self.complete(ended);
            }
        }
    }

    /// The kills are still wanted of what lives.
    pub(super) fn put_back_kills(&mut self, kills: Kills) {
        for ((framework_id, task_id), kill) in kills {
            if let Some(task) = self.task(&framework_id, &task_id)
                && kill.is_some()
                && !task.is_terminal()
            {
                let task = Task::clone(task);
                self.put_task(Task { kill, ..task });
            }
        }
    }

    /// An agent has a task that the snapshot knows on another one, which has not spoken yet: the name was used again since.
    pub(super) fn forget_outdated_namesake(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        agent_id: &AgentId,
    ) {
        let is_outdated = |task: &&Arc<Task>| {
            let on = self.agent(&task.agent_id);
            task.agent_id != *agent_id && on.is_some_and(|agent| agent.is_restored())
        };
        if self.task(framework_id, task_id).filter(is_outdated).is_some() {
            self.take_task(framework_id, task_id);
        }
    }
}
