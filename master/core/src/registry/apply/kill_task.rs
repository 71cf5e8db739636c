//! KillTask: remembered until the task ended, so that it survives the leader and is repeated to an agent that was away, also
//! to one that is unreachable.

use std::sync::Arc;

use planted::Bug;

use super::Changes;
use crate::command::KillTask;
use crate::effect::{Effect, SendKill};
use crate::ids::{FrameworkId, TaskId};
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::{KillRequest, Registry, Task};

impl Registry {
    pub(super) fn kill_task(&mut self, command: &KillTask, changes: &mut Changes) -> Result<Outcome, Rejection> {
        let KillTask {
            framework_id,
            task_id,
            kill_policy,
        } = command;
        let request = Arc::new(KillRequest {
            policy: kill_policy.clone(),
        });
        let Some(task) = self.task(framework_id, task_id).cloned() else {
            return self.kill_unreachable(framework_id, task_id, request, changes);
        };
        if task.is_terminal() {
            return Ok(Outcome::KillRecorded);
        }
        let mut killed = Task::clone(&task);
        killed.kill = Some(request);
        let killed = if Bug::KillForgotten.is_injected() {
            task
        } else {
            self.put_task(killed)
        };
        changes.effect(Effect::SendKill(SendKill {
            agent_id: killed.agent_id.clone(),
            framework_id: framework_id.clone(),
            task_id: task_id.clone(),
            kill_policy: kill_policy.clone(),
        }));
        Ok(Outcome::KillRecorded)
    }

    /// The agent gets the kill when it comes back with the task. Until then its framework is told again how things stand.
    fn kill_unreachable(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        request: Arc<KillRequest>,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let Some(task) = self.take_unreachable_task(framework_id, task_id) else {
            return Err(Rejection::UnknownTask(framework_id.clone(), task_id.clone()));
        };
        if let Some(status) = task.latest_status() {
            changes.tell(&task, status);
        }
        let killed = Task {
            kill: Some(request),
            ..Task::clone(&task)
        };
        let number = self.next_entry();
        self.push_unreachable_task(number, Arc::new(killed));
        Ok(Outcome::KillRecorded)
    }
}
