//! Sums over all agents and over all tasks.

use std::collections::BTreeMap;

use master_core::Registry;
use master_core::ids::FrameworkId;
use master_core::registry::{Agent, Task, TaskPlace};
use pages::view::{TaskCounts, Usage};
use proto::v1::TaskState;

use super::derived::Follow;
use super::problem_tasks::ProblemTasks;
use crate::leadership::views::sums::Sums;

/// Resources that are shown first, in this order.
const USUAL: [&str; 4] = ["cpus", "mem", "disk", "gpus"];
/// Kinds of resources that are shown: agents may invent any number.
const KINDS_MAX: usize = 16;

pub(super) fn usage(total: &Sums, used: &Sums, offered: &Sums) -> Vec<Usage> {
    let usual = USUAL.into_iter().filter(|name| total.get(name) > 0.0);
    let names = usual.chain(total.names().filter(|name| !USUAL.contains(name)));
    let of = |name: &str| Usage {
        name: name.to_owned(),
        total: total.get(name),
        used: used.get(name),
        offered: offered.get(name),
    };
    names.take(KINDS_MAX).map(of).collect()
}

/// Over the admitted agents.
#[derive(Debug, Default, PartialEq)]
pub(super) struct AgentTotals {
    pub(super) total: Sums,
    /// By role.
    pub(super) used: BTreeMap<String, Sums>,
    /// By role.
    pub(super) reserved: BTreeMap<String, Sums>,
}

impl AgentTotals {
    pub(super) fn usage(&self, offered: &Sums) -> Vec<Usage> {
        usage(&self.total, &self.used.values().sum(), offered)
    }

    fn count(&mut self, agent: &Agent, times: i128) {
        self.total.count(&agent.total, times);
        for entry in agent.used.iter() {
            let role = entry.kind().allocation_role().unwrap_or("*");
            self.used
                .entry(role.to_owned())
                .or_default()
                .add(entry.kind().name(), i128::from(entry.scalar()) * times);
        }
        for entry in agent.total.iter() {
            if let Some(role) = entry.kind().reservation_role() {
                self.reserved
                    .entry(role.to_owned())
                    .or_default()
                    .add(entry.kind().name(), i128::from(entry.scalar()) * times);
            }
        }
    }
}

/// What has gone counts -1 times, what has come once.
fn signed<T>(old: Option<T>, new: Option<T>) -> impl Iterator<Item = (T, i128)> {
    old.map(|old| (old, -1)).into_iter().chain(new.map(|new| (new, 1)))
}

impl Follow for AgentTotals {
    fn follow(&mut self, former: &Registry, present: &Registry) {
        present.agents_changed_since(former, |old, new| {
            signed(old, new).for_each(|(agent, times)| self.count(agent, times))
        });
        self.used.retain(|_, sums| !sums.is_empty());
        self.reserved.retain(|_, sums| !sums.is_empty());
    }
}

/// What one framework has.
#[derive(Debug, Default, PartialEq)]
struct Holdings {
    /// Without the completed ones, of which only the last are known.
    tasks: BTreeMap<TaskState, i128>,
    /// By tasks and executors.
    used: Sums,
}

/// Over all tasks.
#[derive(Debug, Default, PartialEq)]
pub(super) struct TaskTotals {
    frameworks: BTreeMap<FrameworkId, Holdings>,
    pub(super) problems: ProblemTasks,
}

impl TaskTotals {
    pub(super) fn used(&self, id: &FrameworkId) -> Sums {
        self.frameworks
            .get(id)
            .map(|holdings| holdings.used.clone())
            .unwrap_or_default()
    }

    pub(super) fn counts<'a>(&self, frameworks: impl IntoIterator<Item = &'a FrameworkId>) -> TaskCounts {
        let mut counts = TaskCounts::new();
        for (state, count) in frameworks
            .into_iter()
            .filter_map(|id| self.frameworks.get(id))
            .flat_map(|holdings| &holdings.tasks)
        {
            *counts.entry(state.as_str_name().to_owned()).or_default() += *count as u64;
        }
        counts
    }

    fn count(&mut self, place: TaskPlace, task: &Task, times: i128) {
        if matches!(place, TaskPlace::Completed(_)) {
            return;
        }
        let holdings = self.frameworks.entry(task.framework_id.clone()).or_default();
        *holdings.tasks.entry(task.state).or_default() += times;
        if place == TaskPlace::Live && !task.is_terminal() {
            holdings.used.count(&task.resources, times);
        }
    }
}

impl Follow for TaskTotals {
    fn follow(&mut self, former: &Registry, present: &Registry) {
        present.tasks_changed_since(former, |place, old, new| {
            for (task, times) in signed(old, new) {
                self.count(place, task, times);
                self.problems.set(place, task, times > 0);
            }
        });
        present.agents_changed_since(former, |old, new| {
            for (agent, times) in signed(old, new) {
                for executor in agent.executors.values() {
                    self.frameworks
                        .entry(executor.framework_id.clone())
                        .or_default()
                        .used
                        .count(&executor.resources, times);
                }
            }
        });
        self.frameworks.retain(|_, holdings| {
            holdings.tasks.retain(|_, count| *count != 0);
            *holdings != Holdings::default()
        });
    }
}
