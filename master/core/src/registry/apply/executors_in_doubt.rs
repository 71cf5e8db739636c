//! Executors of which the books cannot say whether their agents have them.
//!
//! The launch that starts one may be on its way, or lost; and a report can be older than a launch. Taken for gone, an executor would be started
//! again by the next launch: an unmodified agent ends the first one then, with its tasks. Taken for running, it would never be started. So it stays in
//! the books until its agent says something of a task in it: the agent is asked about all that its report lacks.

use planted::Bug;
use proto::v1::task_status::{Reason, Source};
use proto::v1::{TaskState, TaskStatus};

use super::Changes;
use crate::ids::{AgentId, ExecutorId, FrameworkId};
use crate::registry::{Executor, Registry, Task};

impl Registry {
    /// The agent's report lacks it. Without a task that waits for word of its own it is gone.
    pub(super) fn doubt_executor(&mut self, agent_id: &AgentId, framework_id: &FrameworkId, executor_id: &ExecutorId) {
        let Some(executor) = self.executor(agent_id, framework_id, executor_id).cloned() else {
            return;
        };
        if !self.has_live_tasks(&executor) || Bug::ExecutorForgotten.is_injected() {
            self.take_executor(agent_id, framework_id, executor_id);
        } else if executor.is_confirmed {
            self.put_executor(Executor {
                is_confirmed: false,
                ..Executor::clone(&executor)
            });
        }
    }

    /// What the agent says of a task, which is recorded already, ends the doubt: the executor is there, or nothing is left that could have started it.
    pub(super) fn learn_of_executor(&mut self, task: &Task, status: &TaskStatus, changes: &mut Changes) {
        let Some(executor) = task
            .executor_id
            .as_ref()
            .and_then(|id| self.executor(&task.agent_id, &task.framework_id, id))
            .filter(|executor| !executor.is_confirmed)
            .cloned()
        else {
            return;
        };
        if !is_denial(status) {
            self.put_executor(Executor {
                is_confirmed: true,
                ..Executor::clone(&executor)
            });
        } else if !self.has_live_tasks(&executor) {
            self.end_executor(&executor.agent_id, &executor.framework_id, &executor.id, changes);
        }
    }

    fn has_live_tasks(&self, executor: &Executor) -> bool {
        self.tasks_of_agent(&executor.agent_id).any(|task| {
            task.framework_id == executor.framework_id
                && task.executor_id.as_ref() == Some(&executor.id)
                && !task.is_terminal()
        })
    }
}

/// The agent has no such task, or no executor for it.
fn is_denial(status: &TaskStatus) -> bool {
    status.source() == Source::Agent
        && matches!(status.state(), TaskState::TaskDropped | TaskState::TaskLost)
        && matches!(status.reason(), Reason::Reconciliation | Reason::ExecutorTerminated)
}
