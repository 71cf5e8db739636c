//! Launches on their way through the log: their tasks, and the executors that they bring along.
//!
//! Such an executor is on no books yet, but what it takes is taken from the first of these launches, and the others need it no more.

use std::collections::{BTreeMap, BTreeSet};

use master_core::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use master_core::validate::StartingExecutors;
use proto::v1::ExecutorInfo;

/// What is proposed and not yet in the registry.
#[derive(Debug, Default)]
pub(crate) struct Launches {
    tasks: BTreeSet<(FrameworkId, TaskId)>,
    /// Each with the number of launches under way that name it.
    executors: BTreeMap<(AgentId, FrameworkId, ExecutorId), (ExecutorInfo, usize)>,
}

impl Launches {
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.tasks.is_empty() && self.executors.is_empty()
    }

    pub(crate) fn has_task(&self, framework_id: &FrameworkId, task_id: &TaskId) -> bool {
        self.tasks.contains(&(framework_id.clone(), task_id.clone()))
    }

    /// The task has passed validation: its id is taken.
    pub(crate) fn begin_task(&mut self, framework_id: &FrameworkId, task_id: &TaskId) {
        self.tasks.insert((framework_id.clone(), task_id.clone()));
    }

    /// It is committed, or nothing came of it.
    pub(crate) fn end_task(&mut self, framework_id: &FrameworkId, task_id: &TaskId) {
        self.tasks.remove(&(framework_id.clone(), task_id.clone()));
    }

    /// Those of one framework on one agent.
    pub(crate) fn executors_on(&self, agent_id: &AgentId, framework_id: &FrameworkId) -> StartingExecutors {
        let mut starting = StartingExecutors::default();
        let first = (agent_id.clone(), framework_id.clone(), ExecutorId::from(""));
        let of_both = self.executors.range(first..);
        for (_, (executor, _)) in of_both.take_while(|((on, of, _), _)| on == agent_id && of == framework_id) {
            starting.add(executor);
        }
        starting
    }

    /// A launch that names this executor is proposed.
    pub(crate) fn begin_executor(&mut self, agent_id: &AgentId, framework_id: &FrameworkId, executor: &ExecutorInfo) {
        let id = ExecutorId::from(&executor.executor_id);
        let key = (agent_id.clone(), framework_id.clone(), id);
        self.executors.entry(key).or_insert_with(|| (executor.clone(), 0)).1 += 1;
    }

    /// It is committed, or nothing came of it.
    pub(crate) fn end_executor(&mut self, agent_id: &AgentId, framework_id: &FrameworkId, executor_id: &ExecutorId) {
        let key = (agent_id.clone(), framework_id.clone(), executor_id.clone());
        if let Some((_, launches)) = self.executors.get_mut(&key) {
            *launches -= 1;
            if *launches == 0 {
                self.executors.remove(&key);
            }
        }
    }
}
