//! Copies of a status update that arrive behind its successor.
//!
//! An agent sends a task's next update only when the last one is acknowledged. But a retry can be delayed on a connection that
//! the agent has since replaced, and forwarding it would take the task back to an earlier state.

use master_core::ids::AgentId;
use master_core::registry::{Task, uuid_bytes};
use planted::Bug;
use proto::internal::StatusUpdate;
use proto::v1::{TaskState, TaskStatus};

use super::former_tasks::acknowledgement_of;
use crate::leadership::handlers::LaunchHandler;

/// Whether the agent has already sent a later update of this task.
fn is_superseded(task: &Task, update: &StatusUpdate) -> bool {
    let (Some(latest), state) = (task.status_update_state, update.status.state()) else {
        return false;
    };
    if state.is_terminal() || uuid_bytes(update.uuid.as_deref()) == task.status_update_uuid {
        return false;
    }
    match latest {
        _ if latest.is_terminal() => !Bug::TerminalRevives.is_injected(),
        // An executor may return to an earlier state, so only a copy of a recorded status counts. Those have no uuid.
        TaskState::TaskRunning | TaskState::TaskKilling if state != latest => {
            let timestamp = update.status.timestamp;
            let is_copy = |status: &TaskStatus| status.state() == state && status.timestamp == timestamp;
            timestamp.is_some() && task.to_proto().statuses.iter().any(is_copy)
        }
        _ => false,
    }
}

impl LaunchHandler<'_> {
    /// Acknowledges a late update, in case its agent has forgotten the first acknowledgement. False if it is not late.
    pub(crate) fn acknowledge_late(&self, update: &StatusUpdate) -> bool {
        let Some(agent_id) = update.slave_id.as_ref().filter(|_| update.uuid.is_some()) else {
            return false;
        };
        let agent_id = AgentId::from(agent_id);
        let (framework_id, task_id) = (&(&update.framework_id).into(), &(&update.status.task_id).into());
        let task = self.registry.task(framework_id, task_id);
        let task = task.or_else(|| self.registry.completed_task(framework_id, task_id));
        let is_late = task.is_some_and(|task| task.agent_id == agent_id && is_superseded(task, update));
        if is_late && let Some(acknowledgement) = acknowledgement_of(update) {
            self.messenger().send_to_agent(&agent_id, &acknowledgement);
        }
        is_late
    }
}

#[cfg(test)]
mod tests;
