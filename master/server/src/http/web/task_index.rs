//! All tasks, ended ones included, laid out for searching and sorting.
//!
//! A walk over the registry's tasks follows several pointers for each. Here what a query asks about lies side by side in two arrays,
//! so any combination of filter and order is one pass that touches no task but those it returns.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use master_core::Registry;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::registry::{Task, TaskPlace};
use memchr::memmem::Finder;
use pages::view::TaskOrder;
use proto::v1::TaskState;

use super::derived::Follow;
use super::query::{Search, Window};

/// Rows of removed tasks that are put up with, beyond as many as there are tasks.
const SLACK: usize = 256;

/// Which states are meant.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum States {
    #[default]
    All,
    Active,
    Ended,
    Only(TaskState),
}

/// Which tasks are meant.
#[derive(Debug, Default)]
pub(super) struct Filter<'a> {
    pub(super) search: Search,
    pub(super) framework: Option<&'a str>,
    pub(super) agent: Option<&'a str>,
    pub(super) states: States,
}

#[derive(Debug)]
struct Row {
    /// `None` once it is removed.
    task: Option<Arc<Task>>,
    text: Range<usize>,
    launched_at: u64,
    state: TaskState,
    owner: u32,
    agent: u32,
}

#[derive(Debug, Default)]
pub(super) struct TaskIndex {
    rows: Vec<Row>,
    /// Name and id of each row, in lower case.
    text: Vec<u8>,
    places: HashMap<(FrameworkId, TaskId, TaskPlace), usize>,
    /// Numbers for framework and user, which decide who may see a task.
    owners: HashMap<(FrameworkId, Option<String>), u32>,
    agents: HashMap<AgentId, u32>,
}

fn number_of<K: Eq + std::hash::Hash>(numbers: &mut HashMap<K, u32>, key: K) -> u32 {
    let next = numbers.len() as u32;
    *numbers.entry(key).or_insert(next)
}

impl TaskIndex {
    fn remove(&mut self, place: TaskPlace, task: &Task) {
        if let Some(at) = self.places.remove(&(task.framework_id.clone(), task.id.clone(), place)) {
            self.rows[at].task = None;
        }
    }

    fn insert(&mut self, place: TaskPlace, task: &Arc<Task>) {
        let start = self.text.len();
        for part in [&*task.name, task.id.as_str()]
            .into_iter()
            .filter(|part| !part.is_empty())
        {
            self.text.extend_from_slice(part.to_lowercase().as_bytes());
            self.text.push(0);
        }
        let user = task.user().name();
        self.places
            .insert((task.framework_id.clone(), task.id.clone(), place), self.rows.len());
        self.rows.push(Row {
            task: Some(task.clone()),
            text: start..self.text.len(),
            launched_at: task.launched_at.0,
            state: task.state,
            owner: number_of(&mut self.owners, (task.framework_id.clone(), user)),
            agent: number_of(&mut self.agents, task.agent_id.clone()),
        });
    }

    /// One search through all the text is several times faster than one for each row.
    fn containing(&self, search: &Search) -> Vec<(usize, &Row)> {
        let finder = Finder::new(&search.0);
        let (mut rows, mut from, mut found) = (self.rows.iter().enumerate(), 0, Vec::new());
        while let Some(hit) = finder.find(&self.text[from..]).map(|offset| from + offset)
            && let Some((at, row)) = rows.find(|(_, row)| hit < row.text.end)
        {
            from = row.text.end;
            found.extend((hit + finder.needle().len() <= from).then_some((at, row)));
        }
        found
    }

    /// How many tasks match, and those in `window`. `is_visible` is asked once for each framework and user.
    pub(super) fn find(
        &self,
        filter: &Filter<'_>,
        order: TaskOrder,
        window: Window,
        is_visible: impl Fn(&Task) -> bool,
    ) -> (usize, Vec<&Arc<Task>>) {
        let agent = filter.agent.map(|id| self.agents.get(id).copied());
        let mut owners = vec![None; self.owners.len()];
        let key = |(at, row): (usize, &Row)| {
            let task = row.task.as_ref()?;
            let text = &self.text[row.text.clone()];
            let is_owner_meant =
                || filter.framework.is_none_or(|id| id == task.framework_id.as_str()) && is_visible(task);
            let is_in_state = match filter.states {
                States::All => true,
                States::Active => !row.state.is_terminal(),
                States::Ended => row.state.is_terminal(),
                States::Only(state) => row.state == state,
            };
            let matches = is_in_state
                && agent.is_none_or(|agent| agent == Some(row.agent))
                && *owners[row.owner as usize].get_or_insert_with(is_owner_meant);
            let rank = match order {
                TaskOrder::Newest => u64::MAX - row.launched_at,
                TaskOrder::Oldest => row.launched_at,
                TaskOrder::Name => 0,
                TaskOrder::State => u64::from(row.state.is_terminal()) << 32 | row.state as u64,
            };
            matches.then_some((rank, text, at))
        };
        // Rows are roughly in the order of their launches, and selecting is fastest when the best come first.
        let (total, keys) = match order {
            _ if !filter.search.0.is_empty() => {
                let mut found = self.containing(&filter.search);
                if matches!(order, TaskOrder::Newest) {
                    found.reverse();
                }
                window.select(found.into_iter().filter_map(key))
            }
            TaskOrder::Newest => window.select(self.rows.iter().enumerate().rev().filter_map(key)),
            _ => window.select(self.rows.iter().enumerate().filter_map(key)),
        };
        (
            total,
            keys.into_iter()
                .filter_map(|(_, _, at)| self.rows[at].task.as_ref())
                .collect(),
        )
    }
}

impl Follow for TaskIndex {
    fn follow(&mut self, former: &Registry, present: &Registry) {
        if self.rows.len() > 2 * self.places.len() + SLACK {
            *self = TaskIndex::default();
            return self.follow(&Registry::default(), present);
        }
        self.places
            .reserve(present.task_count().saturating_sub(self.places.len()));
        present.tasks_changed_since(former, |place, old, new| {
            if let Some(old) = old {
                self.remove(place, old);
            }
            if let Some(new) = new {
                self.insert(place, new);
            }
        });
    }
}

#[cfg(test)]
mod tests;
