//! Simulated custom executors, for frameworks that exchange messages with theirs.

use std::fmt::Debug;

use bytes::Bytes;
use proto::internal::{ExecutorToFrameworkMessage, FrameworkToExecutorMessage};
use proto::v1::{TaskId, TaskInfo};

use super::messages::{key, to_master};
use super::{HollowAgent, Outgoing, Surroundings};

/// The behavior of a custom executor on a hollow agent. The agent itself reports launched tasks as running.
pub trait HollowExecutor: Debug + Send + Sync {
    /// Called for each new task.
    fn launched(&mut self, task: &TaskInfo) -> Vec<ExecutorAction>;
    /// Called for each message from the framework.
    fn message(&mut self, data: &[u8]) -> Vec<ExecutorAction>;
    /// Called once a second, or more often in a fleet with a higher pace.
    fn tick(&mut self) -> Vec<ExecutorAction>;
}

/// A request of a [`HollowExecutor`] to its agent.
#[derive(Clone, Debug, PartialEq)]
pub enum ExecutorAction {
    /// Sends a message to the framework. It is lost while the agent is not registered.
    Message(Bytes),
    /// Ends a task with `TASK_FINISHED`.
    Finish(TaskId),
}

pub(in crate::hollow) type NewExecutor = fn() -> Box<dyn HollowExecutor>;

impl HollowAgent {
    /// Calls the executor with these framework and executor ids, if it is simulated, and performs its actions.
    pub(super) fn with_executor(
        &mut self,
        ids: &(String, String),
        around: &Surroundings<'_>,
        call: impl FnOnce(&mut dyn HollowExecutor) -> Vec<ExecutorAction>,
    ) -> Vec<Outgoing> {
        let Some((_, Some(executor))) = self.executors.get_mut(ids) else {
            return Vec::new();
        };
        let actions = call(executor.as_mut());
        let perform = |action| match action {
            ExecutorAction::Finish(task) => self.finish(&key(&ids.0.as_str().into(), &task), around),
            ExecutorAction::Message(data) => {
                let message = ExecutorToFrameworkMessage {
                    slave_id: self.info.id.clone().filter(|_| self.registered)?,
                    framework_id: ids.0.as_str().into(),
                    executor_id: ids.1.as_str().into(),
                    data,
                };
                Some(to_master("mesos.internal.ExecutorToFrameworkMessage", &message))
            }
        };
        actions.into_iter().filter_map(perform).collect()
    }

    pub(super) fn tell_executor(
        &mut self,
        message: FrameworkToExecutorMessage,
        around: &Surroundings<'_>,
    ) -> Vec<Outgoing> {
        let ids = (message.framework_id.value, message.executor_id.value);
        self.with_executor(&ids, around, |executor| executor.message(&message.data))
    }

    pub(in crate::hollow) fn tick_executors(&mut self, around: &Surroundings<'_>) -> Vec<Outgoing> {
        let ids: Vec<_> = self.executors.keys().cloned().collect();
        ids.iter()
            .flat_map(|ids| self.with_executor(ids, around, |executor| executor.tick()))
            .collect()
    }
}
