//! Unhealthy and failed tasks, kept apart so that the overview needs no pass over all tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use master_core::Timestamp;
use master_core::ids::{FrameworkId, TaskId};
use master_core::registry::{Task, TaskPlace};
use proto::v1::TaskState;

use super::condition::is_unhealthy;

/// Tasks of each kind that the overview lists.
const LISTED: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Unhealthy,
    Failed,
}

/// Ordered by the time of the latest status. The number of a completed task tells the runs of one id apart.
type Timeline = BTreeMap<(u64, TaskId, Option<u64>), Arc<Task>>;

/// Split by framework and user, which decide who may see a task.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ProblemTasks(BTreeMap<(Kind, FrameworkId, Option<String>), Timeline>);

impl ProblemTasks {
    /// Adds the task if it has a problem, or removes it again.
    pub(super) fn set(&mut self, place: TaskPlace, task: &Arc<Task>, is_present: bool) {
        let (kind, number) = match (place, task.state) {
            (TaskPlace::Completed(number), TaskState::TaskFailed) => (Kind::Failed, Some(number)),
            (TaskPlace::Live, TaskState::TaskFailed) => (Kind::Failed, None),
            (TaskPlace::Live, _) if is_unhealthy(task) => (Kind::Unhealthy, None),
            _ => return,
        };
        let reported = task.latest_status().and_then(|status| status.timestamp);
        let at = reported
            .map_or(task.launched_at, Timestamp::from_seconds_f64)
            .max(task.launched_at);
        let (owner, key) = (
            (kind, task.framework_id.clone(), task.user().name()),
            (at.0, task.id.clone(), number),
        );
        let timeline = self.0.entry(owner.clone()).or_default();
        if is_present {
            timeline.insert(key, task.clone());
        } else {
            timeline.remove(&key);
        }
        if timeline.is_empty() {
            self.0.remove(&owner);
        }
    }

    /// The number of visible tasks that have had the problem reported at `since` or later, and the latest of them.
    pub(super) fn find(&self, kind: Kind, since: u64, is_visible: impl Fn(&Task) -> bool) -> (u64, Vec<&Arc<Task>>) {
        let (mut count, mut latest) = (0, Vec::new());
        for ((own_kind, ..), timeline) in &self.0 {
            if *own_kind == kind && timeline.values().next().is_some_and(|task| is_visible(task)) {
                let recent = timeline.iter().rev().take_while(|((at, ..), _)| *at >= since);
                count += if since == 0 {
                    timeline.len()
                } else {
                    recent.clone().count()
                };
                latest.extend(recent.take(LISTED));
            }
        }
        latest.sort_by_key(|(key, _)| std::cmp::Reverse(*key));
        (
            count as u64,
            latest.into_iter().take(LISTED).map(|(_, task)| task).collect(),
        )
    }
}
