//! Forgets the values of secrets once nobody needs them: records, reports to masters and answers to operators never have them.

use master_common::secrets::{forget_in_command, forget_in_container};
use proto::v1::TaskInfo;

/// Everything secret in a task that the agent runs itself. Its process has been told.
pub(super) fn forget_in_task(task: &mut TaskInfo) {
    let checks = [
        task.health_check.as_mut().and_then(|check| check.command.as_mut()),
        task.check
            .as_mut()
            .and_then(|check| check.command.as_mut())
            .map(|check| &mut check.command),
    ];
    for command in task.command.as_mut().into_iter().chain(checks.into_iter().flatten()) {
        forget_in_command(command);
    }
    if let Some(container) = &mut task.container {
        forget_in_container(container);
    }
}
