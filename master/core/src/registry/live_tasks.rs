//! The live tasks, by framework and by agent.
//!
//! Maps within maps, not one map with long keys: a change copies the nodes on its path and every id in them, and a lookup compares
//! the long, nearly equal ids of frameworks and agents once instead of at each step.

use std::sync::Arc;

use imbl::OrdMap;

use crate::ids::{AgentId, FrameworkId, TaskId};
use crate::registry::Task;

/// The tasks of one framework.
pub(super) type TasksById = OrdMap<TaskId, Arc<Task>>;

/// Invariant: no inner map is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct LiveTasks {
    by_framework: OrdMap<FrameworkId, TasksById>,
    /// The tasks themselves, not only their ids: looking each up by framework would be a third of what an agent's return costs.
    by_agent: OrdMap<AgentId, OrdMap<(FrameworkId, TaskId), Arc<Task>>>,
    len: usize,
}

fn key(task: &Task) -> (FrameworkId, TaskId) {
    (task.framework_id.clone(), task.id.clone())
}

impl LiveTasks {
    /// All at once. `by_agent` lists the same tasks with those of one agent together.
    pub(super) fn assemble<'a>(
        by_framework: OrdMap<FrameworkId, TasksById>,
        by_agent: impl Iterator<Item = &'a Arc<Task>>,
    ) -> Self {
        let mut tasks = LiveTasks {
            len: by_framework.values().map(OrdMap::len).sum(),
            by_framework,
            by_agent: OrdMap::new(),
        };
        let mut by_agent = by_agent.peekable();
        while let Some(first) = by_agent.next() {
            let of_agent = tasks.by_agent.entry(first.agent_id.clone()).or_default();
            of_agent.insert(key(first), first.clone());
            while let Some(task) = by_agent.next_if(|task| task.agent_id == first.agent_id) {
                of_agent.insert(key(task), task.clone());
            }
        }
        tasks
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn frameworks(&self) -> &OrdMap<FrameworkId, TasksById> {
        &self.by_framework
    }

    pub(super) fn get(&self, framework_id: &FrameworkId, task_id: &TaskId) -> Option<&Arc<Task>> {
        self.by_framework.get(framework_id)?.get(task_id)
    }

    pub(super) fn values(&self) -> impl DoubleEndedIterator<Item = &Arc<Task>> {
        self.by_framework.values().flat_map(OrdMap::values)
    }

    pub(super) fn of_framework(&self, framework_id: &FrameworkId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_framework.get(framework_id).into_iter().flat_map(OrdMap::values)
    }

    pub(super) fn of_agent(&self, agent_id: &AgentId) -> impl Iterator<Item = &Arc<Task>> {
        self.by_agent.get(agent_id).into_iter().flat_map(OrdMap::values)
    }

    /// A task of the same framework whose id is next to this one's.
    pub(super) fn neighbour(&self, task: &Task) -> Option<&Arc<Task>> {
        let tasks = self.by_framework.get(&task.framework_id)?;
        Some(tasks.get_prev(&task.id).or_else(|| tasks.get_next(&task.id))?.1)
    }

    /// Returns the task that it replaces, which is on the same agent.
    pub(super) fn insert(&mut self, task: &Arc<Task>) -> Option<Arc<Task>> {
        let former = change(&mut self.by_framework, &task.framework_id, |tasks| {
            tasks.insert(task.id.clone(), task.clone())
        });
        change(&mut self.by_agent, &task.agent_id, |tasks| {
            tasks.insert(key(task), task.clone())
        });
        self.len += usize::from(former.is_none());
        former
    }

    pub(super) fn remove(&mut self, framework_id: &FrameworkId, task_id: &TaskId) -> Option<Arc<Task>> {
        let tasks = self.by_framework.get_mut(framework_id)?;
        let task = tasks.remove(task_id)?;
        if tasks.is_empty() {
            self.by_framework.remove(framework_id);
        }
        if let Some(of_agent) = self.by_agent.get_mut(&task.agent_id) {
            of_agent.remove(&key(&task));
            if of_agent.is_empty() {
                self.by_agent.remove(&task.agent_id);
            }
        }
        self.len -= 1;
        Some(task)
    }

    pub(super) fn is_indexed(&self, task: &Task) -> bool {
        let indexed = self
            .by_agent
            .get(&task.agent_id)
            .and_then(|tasks| tasks.get(&key(task)));
        indexed.is_some_and(|indexed| std::ptr::eq(&**indexed, task))
    }

    /// Errors: the maps do not hold as many tasks as were counted.
    pub(super) fn check_counts(&self) -> Result<(), String> {
        let by_framework: usize = self.by_framework.values().map(OrdMap::len).sum();
        let by_agent: usize = self.by_agent.values().map(OrdMap::len).sum();
        if [by_framework, by_agent] != [self.len; 2] {
            return Err(format!(
                "{} tasks, but {by_framework} by framework and {by_agent} by agent",
                self.len
            ));
        }
        Ok(())
    }
}

/// As `entry().or_default()`, which looks for a key twice.
fn change<K: Ord + Clone, V: Clone + Default, T>(map: &mut OrdMap<K, V>, key: &K, how: impl FnOnce(&mut V) -> T) -> T {
    match map.get_mut(key) {
        Some(value) => how(value),
        None => how(map.entry(key.clone()).or_default()),
    }
}
