//! What differs between two states of the registry, for readers that keep sums and indexes of their own.
//!
//! Parts that both states share are skipped, so this costs what has changed, not what there is.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::registry::{Agent, History, Registry, Task};

/// Where a task is kept. With its framework and id this names one record: an id may be used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TaskPlace {
    /// On an admitted agent.
    Live,
    /// Among the unreachable tasks of its framework, under this number.
    Unreachable(u64),
    /// Among the completed ones, under this number.
    Completed(u64),
}

fn compare<K: Ord + Clone, V: PartialEq + Clone>(
    former: &OrdMap<K, V>,
    present: &OrdMap<K, V>,
    mut visit: impl FnMut(&K, Option<&V>, Option<&V>),
) {
    for item in former.diff(present) {
        match item {
            DiffItem::Add(key, new) => visit(key, None, Some(new)),
            DiffItem::Update { old, new } => visit(new.0, Some(old.1), Some(new.1)),
            DiffItem::Remove(key, old) => visit(key, Some(old), None),
        }
    }
}

impl Registry {
    /// Visits each admitted agent that differs, as it was in `former` and as it is.
    pub fn agents_changed_since(
        &self,
        former: &Registry,
        mut visit: impl FnMut(Option<&Arc<Agent>>, Option<&Arc<Agent>>),
    ) {
        compare(&former.agents, &self.agents, |_, old, new| visit(old, new));
    }

    /// Visits each task that differs, as it was in `former` and as it is. One that has moved is visited in both places.
    pub fn tasks_changed_since(
        &self,
        former: &Registry,
        mut visit: impl FnMut(TaskPlace, Option<&Arc<Task>>, Option<&Arc<Task>>),
    ) {
        let (was, is, none) = (former.tasks.frameworks(), self.tasks.frameworks(), OrdMap::new());
        for id in was.keys().chain(is.keys()).collect::<BTreeSet<_>>() {
            let [was, is] = [was, is].map(|frameworks| frameworks.get(id).unwrap_or(&none));
            compare(was, is, |_, old, new| visit(TaskPlace::Live, old, new));
        }
        let none = History::default();
        let frameworks: BTreeSet<_> = former.histories.keys().chain(self.histories.keys()).collect();
        for id in frameworks {
            let [was, is] = [former, self].map(|registry| registry.history(id).map_or(&none, |history| &**history));
            if std::ptr::eq(was, is) {
                continue;
            }
            compare(&was.completed, &is.completed, |number, old, new| {
                visit(TaskPlace::Completed(*number), old, new)
            });
            compare(&was.unreachable.entries, &is.unreachable.entries, |number, old, new| {
                visit(
                    TaskPlace::Unreachable(*number),
                    old.map(|(_, task)| task),
                    new.map(|(_, task)| task),
                );
            });
        }
    }
}
