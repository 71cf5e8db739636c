//! Launches that are sent again, and task ids that are used again.
//!
//! Masters send a launch again when they cannot know whether it arrived, and then it must not start twice; a framework may use the
//! id of a task again once that has ended, and then it must start. Our masters say of each launch when they took it: a later
//! launch has a larger number, also after a failover. Apache Mesos says nothing and sends each launch once.

use proto::v1::FrameworkInfo;
use proto::v1::task_status::Reason;

use super::Book;
use super::model::{TaskEntry, Verdict};
use super::updates::{dropped_or_lost, gone_or_lost, last_micros, status_of};

/// The cause in the status of a task that was abandoned.
pub(super) const ABANDONED: &str = "The task was stopped because the agent restarted or was shut down";

/// What became of a launch that was here before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Repetition {
    /// Its updates were or will be delivered.
    Reported,
    /// It was stopped without an update, so a master that still asks about it needs one.
    Abandoned,
}

/// A task of a completed run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Past {
    /// `None`: the master did not say.
    launched_at: Option<u64>,
    /// Microseconds since 1970.
    ended_at: u64,
    is_acknowledged: bool,
}

impl Past {
    pub(super) fn of(entry: &TaskEntry) -> Self {
        Past {
            launched_at: entry.launched_at,
            ended_at: last_micros(&entry.task),
            is_acknowledged: entry.completed,
        }
    }

    /// Whether a launch that was taken at `launched_at` is another one than that of this task.
    fn is_before(self, launched_at: Option<u64>) -> bool {
        launched_at.is_none_or(|at| at > self.launched_at.unwrap_or(self.ended_at))
    }
}

impl Book {
    /// `None` if this launch of a task was not here before.
    pub(super) fn repetition(&self, framework: &str, task: &str, launched_at: Option<u64>) -> Option<Repetition> {
        let past = match self.task(framework, task) {
            Some((_, entry)) if entry.completed => Past::of(entry),
            // Also for a later launch: the id is in use until the process has exited.
            Some((run, _)) if run.is_abandoned => return Some(Repetition::Abandoned),
            Some((_, entry)) if entry.is_terminal() && is_superseded(entry, launched_at) => return None,
            Some(_) => return Some(Repetition::Reported),
            None => *self.completed_tasks.get(&(framework.to_owned(), task.to_owned()))?,
        };
        let repetition = match past.is_acknowledged {
            true => Repetition::Reported,
            false => Repetition::Abandoned,
        };
        (!past.is_before(launched_at)).then_some(repetition)
    }

    /// Answers a master that asks about, or kills, a task for which no update is pending.
    pub(super) fn report_unknown(
        &mut self,
        info: &FrameworkInfo,
        framework: &str,
        task: &str,
        launched_at: Option<u64>,
        (reason, text): (Reason, &str),
    ) {
        // `TASK_DROPPED` would promise that it never ran. An undated question is about the latest launch.
        let verdict = match self.repetition(framework, task, launched_at.or(Some(0))) {
            Some(Repetition::Abandoned) => Verdict::agent(gone_or_lost(info), Reason::AgentRestarted, ABANDONED),
            _ => Verdict::agent(dropped_or_lost(info), reason, text),
        };
        self.deny(framework, task, launched_at);
        self.update_unknown_task(framework, status_of(task, verdict));
    }

    /// A task is launched whose id was used before. Its master knows that the former task is over: what is still to be acknowledged of it
    /// was, and that was lost on its way here.
    pub(super) fn close_former(&mut self, framework: &str, task: &str) {
        let Some(entry) = self.task_mut(framework, task).filter(|entry| !entry.completed) else {
            return;
        };
        entry.stream = Default::default();
        entry.completed = true;
        self.save_task(framework, task);
        self.task_completed(framework, task);
    }

    /// Remembers the ended task that was launched last under its id.
    pub(super) fn remember(&mut self, framework: &str, task: &str, past: Past) {
        let known = self
            .completed_tasks
            .entry((framework.to_owned(), task.to_owned()))
            .or_insert(past);
        *known = past.max(*known);
    }

    /// The executor no longer answers for the task, which may have been launched again on another one.
    pub(super) fn leave_index(&mut self, framework: &str, executor: &str, task: &str) {
        let key = (framework.to_owned(), task.to_owned());
        if self.task_index.get(&key).is_some_and(|answers| answers == executor) {
            self.task_index.remove(&key);
        }
    }

    /// The record of an ended task goes.
    pub(super) fn forget(&mut self, framework: &str, task: &str, past: Past) {
        let key = (framework.to_owned(), task.to_owned());
        if self.completed_tasks.get(&key) == Some(&past) {
            self.completed_tasks.remove(&key);
        }
    }
}

fn is_superseded(entry: &TaskEntry, launched_at: Option<u64>) -> bool {
    matches!((entry.launched_at, launched_at), (Some(former), Some(at)) if at > former)
}
