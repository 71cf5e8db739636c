//! Tasks grouped by framework and name. Groups are numbered on first use, so that a page only passes over arrays of numbers.

use std::cell::Ref;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use master_core::ids::{AgentId, FrameworkId};
use master_core::registry::{Framework, Task};
use pages::view::{List, TasksByName};
use proto::v1::TaskState;

use super::{Filter, Row, TaskIndex, number_of};
use crate::http::web::query::Window;
use crate::http::web::scene::framework_name;

#[derive(Debug, Default)]
pub(super) struct Names {
    groups: HashMap<(FrameworkId, Arc<str>), u32>,
    /// The group of each row that has been numbered; meaningless for a removed row.
    of_row: Vec<u32>,
}

#[derive(Clone, Copy, PartialEq)]
enum Category {
    Unconfirmed,
    Unhealthy,
    State(TaskState),
}

impl Category {
    fn of(row: &Row, is_absent: &[bool]) -> Category {
        if is_absent[row.agent as usize] && !row.state.is_terminal() {
            Category::Unconfirmed
        } else if row.is_unhealthy {
            Category::Unhealthy
        } else {
            Category::State(row.state)
        }
    }

    fn is_problem(self) -> bool {
        !matches!(self, Category::State(state) if state != TaskState::TaskFailed)
    }

    fn key(self) -> &'static str {
        match self {
            Category::Unconfirmed => TasksByName::UNCONFIRMED,
            Category::Unhealthy => TasksByName::UNHEALTHY,
            Category::State(state) => state.as_str_name(),
        }
    }
}

/// The tasks of one group.
#[derive(Clone, Default)]
struct Tally<'a> {
    newest: Option<&'a Row>,
    counts: Vec<(Category, u64)>,
}

impl<'a> Tally<'a> {
    fn add(&mut self, row: &'a Row, category: Category) {
        self.newest = self
            .newest
            .filter(|newest| newest.launched_at > row.launched_at)
            .or(Some(row));
        match self.counts.iter_mut().find(|(own, _)| *own == category) {
            Some((_, count)) => *count += 1,
            None => self.counts.push((category, 1)),
        }
    }
}

fn name_of(task: &Task) -> Arc<str> {
    if task.name.trim().is_empty() {
        task.id.as_str().into()
    } else {
        task.name.clone()
    }
}

impl TaskIndex {
    fn names(&self) -> Ref<'_, Names> {
        {
            let Names { groups, of_row } = &mut *self.names.borrow_mut();
            for row in &self.rows[of_row.len()..] {
                let key = row.task.as_ref().map(|task| (task.framework_id.clone(), name_of(task)));
                of_row.push(key.map_or(u32::MAX, |key| number_of(groups, key)));
            }
        }
        self.names.borrow()
    }

    /// For each row, whether its task has this name.
    pub(super) fn rows_named(&self, name: &str) -> Vec<bool> {
        let (names, name) = (self.names(), Arc::<str>::from(name));
        let mut is_meant = vec![false; names.groups.len()];
        for task in &self.examples {
            if let Some(group) = names.groups.get(&(task.framework_id.clone(), name.clone())) {
                is_meant[*group as usize] = true;
            }
        }
        names
            .of_row
            .iter()
            .map(|group| is_meant.get(*group as usize) == Some(&true))
            .collect()
    }

    /// Groups with problems first, then the largest. `owner` returns the framework of a task that the reader may see.
    pub(in crate::http::web) fn by_name<'a>(
        &self,
        filter: &Filter<'_>,
        window: Window,
        absent: impl Iterator<Item = &'a AgentId>,
        owner: impl Fn(&Task) -> Option<&'a Framework>,
    ) -> List<TasksByName> {
        let mut is_absent = vec![false; self.agents.len()];
        absent
            .filter_map(|id| self.agents.get(id))
            .for_each(|agent| is_absent[*agent as usize] = true);
        let mut found = if filter.search.0.is_empty() {
            (0..self.rows.len()).collect()
        } else {
            self.containing(&filter.search)
        };
        found.retain(self.matcher(filter, &self.owners(filter, |task| owner(task).is_some())));

        let names = self.names();
        let mut ranks = vec![(false, 0_u32); names.groups.len()];
        for at in &found {
            let (has_problem, size) = &mut ranks[names.of_row[*at] as usize];
            *has_problem |= Category::of(&self.rows[*at], &is_absent).is_problem();
            *size += 1;
        }
        let ranked = ranks.iter().map(Reverse).zip(0_usize..);
        let (total, shown) = window.select(ranked.filter(|(Reverse((_, size)), _)| *size > 0));

        let (mut positions, mut tallies) = (vec![u32::MAX; ranks.len()], vec![Tally::default(); shown.len()]);
        for ((_, group), position) in shown.into_iter().zip(0..) {
            positions[group] = position;
        }
        for at in found {
            if let Some(tally) = tallies.get_mut(positions[names.of_row[at] as usize] as usize) {
                tally.add(&self.rows[at], Category::of(&self.rows[at], &is_absent));
            }
        }
        let groups = tallies.into_iter().filter_map(|tally| {
            let (task, mut group) = (tally.newest?.task.as_ref()?, TasksByName::default());
            group.name = name_of(task).to_string();
            group.framework = framework_name(owner(task)?);
            group.tasks = tally
                .counts
                .into_iter()
                .map(|(category, count)| (category.key().to_owned(), count))
                .collect();
            group.last_launched_at = task.launched_at.0;
            Some(group)
        });
        window.list(total, groups)
    }
}
