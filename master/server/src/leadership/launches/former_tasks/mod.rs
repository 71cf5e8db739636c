//! Task ids that are used again: what an agent still says of the former task must not be taken for news of its successor.
//!
//! It says so when the acknowledgement of the former task's end was lost on its way. Agents that name the launch they speak of can be
//! told apart; from others Apache Mesos, too, takes the one for the other.

use libprocess::Upid;
use master_core::ids::{FrameworkId, TaskId};
use proto::internal::{ReregisterSlaveMessage, StatusUpdate, StatusUpdateAcknowledgementMessage, StatusUpdateMessage};

use crate::leadership::handlers::LaunchHandler;

impl LaunchHandler<'_> {
    /// Whether a task was launched again since `launched_at`, and its agent has not spoken of the new one yet.
    fn was_launched_since(&self, framework_id: &FrameworkId, task_id: &TaskId, launched_at: u64) -> bool {
        let task = self.registry.task(framework_id, task_id);
        task.is_some_and(|task| task.launch.is_some() && task.launched_at.0 > launched_at)
    }

    /// Acknowledges an update of a former task, which is long over for its framework. False if it is no such update.
    pub(super) fn acknowledge_former(&self, from: &Upid, message: &StatusUpdateMessage) -> bool {
        let update = &message.update;
        let (framework_id, task_id) = (&update.framework_id, &update.status.task_id);
        let is_former = message
            .launched_at
            .is_some_and(|at| self.was_launched_since(&framework_id.into(), &task_id.into(), at));
        if is_former && let Some(acknowledgement) = acknowledgement_of(update) {
            self.messenger().send_to_pid(from, &acknowledgement);
        }
        is_former
    }

    /// Leaves former tasks that have ended out of an agent's report, so that their successors are sent again.
    pub(crate) fn forget_former(&self, report: &mut ReregisterSlaveMessage) {
        let mut launches = std::mem::take(&mut report.tasks_launched_at).into_iter();
        report.tasks.retain(|task| {
            let launched_at = launches.next().filter(|at| *at != 0 && task.state().is_terminal());
            let is_former = launched_at
                .is_some_and(|at| self.was_launched_since(&(&task.framework_id).into(), &(&task.task_id).into(), at));
            !is_former
        });
    }
}

/// `None` for an update that no agent waits to have acknowledged.
pub(crate) fn acknowledgement_of(update: &StatusUpdate) -> Option<StatusUpdateAcknowledgementMessage> {
    Some(StatusUpdateAcknowledgementMessage {
        slave_id: update.slave_id.clone()?,
        framework_id: update.framework_id.clone(),
        task_id: update.status.task_id.clone(),
        uuid: update.uuid.clone()?,
    })
}

#[cfg(test)]
mod tests;
