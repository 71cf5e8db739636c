//! RemoveExecutor: an executor ended; its tasks end by updates of their own.

use super::Changes;
use crate::command::RemoveExecutor;
use crate::effect::Effect;
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::Registry;

impl Registry {
    pub(super) fn remove_executor(
        &mut self,
        command: &RemoveExecutor,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let RemoveExecutor {
            agent_id,
            framework_id,
            executor_id,
            status,
        } = command;
        self.end_executor(agent_id, framework_id, executor_id, changes)
            .ok_or_else(|| Rejection::UnknownExecutor(framework_id.clone(), executor_id.clone()))?;
        changes.effect(Effect::ExecutorExited {
            framework_id: framework_id.clone(),
            agent_id: agent_id.clone(),
            executor_id: executor_id.clone(),
            status: *status,
        });
        Ok(Outcome::ExecutorRemoved)
    }
}
