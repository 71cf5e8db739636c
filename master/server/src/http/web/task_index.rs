//! All tasks, ended ones included, laid out for searching and sorting.
//!
//! A walk over the registry's tasks follows several pointers for each. Here what a query asks about lies side by side in arrays. A page
//! is read off the front of an order, and its total from counts; only a search, or the tasks of one agent, take a pass over all rows.

mod names;

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use master_core::Registry;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::registry::{Task, TaskPlace};
use memchr::memmem::Finder;
use pages::view::TaskOrder;
use proto::v1::TaskState;

use super::condition::is_unhealthy;
use super::derived::Follow;
use super::query::{Search, Window};

/// Rows of removed tasks that are put up with, beyond as many as there are tasks.
const SLACK: usize = 256;

/// An order is brought up to date when it lacks one row in so many. Until then every page looks at those.
const UNSORTED_SHARE: usize = 16;

/// Which states are meant.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum States {
    #[default]
    All,
    Active,
    Ended,
    Unhealthy,
    Only(TaskState),
}

impl States {
    fn include(self, state: TaskState, is_unhealthy: bool) -> bool {
        match self {
            States::All => true,
            States::Active => !state.is_terminal(),
            States::Ended => state.is_terminal(),
            States::Unhealthy => is_unhealthy,
            States::Only(only) => only == state,
        }
    }
}

/// Which tasks are meant.
#[derive(Debug, Default)]
pub(super) struct Filter<'a> {
    pub(super) search: Search,
    pub(super) framework: Option<&'a str>,
    pub(super) agent: Option<&'a str>,
    /// A whole name.
    pub(super) name: Option<&'a str>,
    pub(super) states: States,
}

/// A task as it was at one time; a change removes it and adds another.
#[derive(Debug)]
struct Row {
    /// `None` once it is removed.
    task: Option<Arc<Task>>,
    launched_at: u64,
    state: TaskState,
    is_unhealthy: bool,
    owner: u32,
    agent: u32,
}

/// What rows are ordered by; the last part is the row's number.
type Key<'a> = (u64, &'a [u8], usize);

#[derive(Debug, Default)]
pub(super) struct TaskIndex {
    rows: Vec<Row>,
    /// Name and id of each row, in lower case.
    text: Vec<u8>,
    /// Where that of each row ends.
    text_ends: Vec<usize>,
    places: HashMap<(FrameworkId, TaskId, TaskPlace), usize>,
    /// Numbers for framework and user, which decide who may see a task.
    owners: HashMap<(FrameworkId, Option<String>), u32>,
    /// A task that each of them has had.
    examples: Vec<Arc<Task>>,
    agents: HashMap<AgentId, u32>,
    /// Tasks by owner, state and whether they are unhealthy.
    counts: BTreeMap<(u32, TaskState, bool), usize>,
    names: RefCell<names::Names>,
    /// The numbers of the first so many rows, in each order that was asked for.
    orders: RefCell<BTreeMap<TaskOrder, Vec<u32>>>,
}

fn number_of<K: Eq + std::hash::Hash>(numbers: &mut HashMap<K, u32>, key: K) -> u32 {
    let next = numbers.len() as u32;
    *numbers.entry(key).or_insert(next)
}

impl TaskIndex {
    fn remove(&mut self, place: TaskPlace, task: &Task) {
        if let Some(at) = self.places.remove(&(task.framework_id.clone(), task.id.clone(), place)) {
            let row = &mut self.rows[at];
            row.task = None;
            self.counts
                .entry((row.owner, row.state, row.is_unhealthy))
                .and_modify(|count| *count -= 1);
        }
    }

    fn insert(&mut self, place: TaskPlace, task: &Arc<Task>) {
        for part in [&*task.name, task.id.as_str()]
            .into_iter()
            .filter(|part| !part.is_empty())
        {
            self.text.extend_from_slice(part.to_lowercase().as_bytes());
            self.text.push(0);
        }
        self.text_ends.push(self.text.len());
        let owner = number_of(&mut self.owners, (task.framework_id.clone(), task.user().name()));
        if owner as usize == self.examples.len() {
            self.examples.push(task.clone());
        }
        let is_unhealthy = is_unhealthy(task);
        *self.counts.entry((owner, task.state, is_unhealthy)).or_default() += 1;
        self.places
            .insert((task.framework_id.clone(), task.id.clone(), place), self.rows.len());
        self.rows.push(Row {
            task: Some(task.clone()),
            launched_at: task.launched_at.0,
            state: task.state,
            is_unhealthy,
            owner,
            agent: number_of(&mut self.agents, task.agent_id.clone()),
        });
    }

    fn key(&self, order: TaskOrder, at: usize) -> Key<'_> {
        let row = &self.rows[at];
        let rank = match order {
            TaskOrder::Newest => u64::MAX - row.launched_at,
            TaskOrder::Oldest => row.launched_at,
            TaskOrder::Name => 0,
            TaskOrder::State => u64::from(row.state.is_terminal()) << 32 | row.state as u64,
        };
        let start = at.checked_sub(1).map_or(0, |before| self.text_ends[before]);
        (rank, &self.text[start..self.text_ends[at]], at)
    }

    /// All rows but perhaps some of the last.
    fn sorted(&self, order: TaskOrder) -> Ref<'_, [u32]> {
        let mut orders = self.orders.borrow_mut();
        let sorted = orders.entry(order).or_default();
        if (self.rows.len() - sorted.len()) * UNSORTED_SHARE > self.rows.len() {
            let all = sorted
                .iter()
                .map(|at| *at as usize)
                .chain(sorted.len()..self.rows.len());
            let mut keys: Vec<Key<'_>> = all.map(|at| self.key(order, at)).collect();
            // The stable sort merges what is new into what is sorted already.
            keys.sort();
            *sorted = keys.iter().map(|(.., at)| *at as u32).collect();
        }
        drop(orders);
        Ref::map(self.orders.borrow(), |orders| &orders[&order][..])
    }

    /// One search through all the text is several times faster than one for each row.
    fn containing(&self, search: &Search) -> Vec<usize> {
        let finder = Finder::new(&search.0);
        let (mut ends, mut from, mut found) = (self.text_ends.iter().enumerate(), 0, Vec::new());
        while let Some(hit) = finder.find(&self.text[from..]).map(|offset| from + offset)
            && let Some((at, end)) = ends.find(|(_, end)| hit < **end)
        {
            from = *end;
            found.extend((hit + finder.needle().len() <= from).then_some(at));
        }
        found
    }

    /// For each owner, whether its tasks are meant and visible.
    fn owners(&self, filter: &Filter<'_>, is_visible: impl Fn(&Task) -> bool) -> Vec<bool> {
        let is_meant =
            |task: &Arc<Task>| filter.framework.is_none_or(|id| id == task.framework_id.as_str()) && is_visible(task);
        self.examples.iter().map(is_meant).collect()
    }

    /// Tests a row against everything in the filter except its search.
    fn matcher(&self, filter: &Filter<'_>, owners: &[bool]) -> impl Fn(&usize) -> bool {
        let agent = filter.agent.map(|id| self.agents.get(id).copied());
        let named = filter.name.map(|name| self.rows_named(name));
        let states = filter.states;
        move |at| {
            let row = &self.rows[*at];
            agent.is_none_or(|agent| agent == Some(row.agent))
                && named.as_ref().is_none_or(|named| named[*at])
                && row.task.is_some()
                && owners[row.owner as usize]
                && states.include(row.state, row.is_unhealthy)
        }
    }

    /// How many tasks match, and those in `window`. `is_visible` is asked once for each framework and user.
    pub(super) fn find(
        &self,
        filter: &Filter<'_>,
        order: TaskOrder,
        window: Window,
        is_visible: impl Fn(&Task) -> bool,
    ) -> (usize, Vec<&Arc<Task>>) {
        let owners = self.owners(filter, is_visible);
        let matches = &self.matcher(filter, &owners);
        let key = |at| self.key(order, at);
        let (total, keys) = if !filter.search.0.is_empty() {
            let mut found = self.containing(&filter.search);
            // Rows are roughly in the order of their launches, and selecting is fastest when the best come first.
            if order == TaskOrder::Newest {
                found.reverse();
            }
            window.select(found.into_iter().filter(matches).map(key))
        } else if filter.agent.or(filter.name).is_some() {
            let rows = (0..self.rows.len()).filter(matches).map(key);
            if order == TaskOrder::Newest {
                window.select(rows.rev())
            } else {
                window.select(rows)
            }
        } else {
            let counted = self.counts.iter().filter(|((owner, state, is_unhealthy), _)| {
                owners[*owner as usize] && filter.states.include(*state, *is_unhealthy)
            });
            let total: usize = counted.map(|(_, count)| count).sum();
            let sorted = self.sorted(order);
            let unsorted: Vec<usize> = (sorted.len()..self.rows.len()).filter(matches).collect();
            let needed = window.offset.saturating_add(window.limit).min(total - unsorted.len());
            let first = sorted.iter().map(|at| *at as usize).filter(matches).take(needed);
            (total, window.select(first.chain(unsorted).map(key)).1)
        };
        let tasks = keys.into_iter().filter_map(|(.., at)| self.rows[at].task.as_ref());
        (total, tasks.collect())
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
