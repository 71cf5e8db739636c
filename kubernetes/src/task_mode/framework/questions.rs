//! Reconciliation: tasks whose state is asked for until it is known.
//!
//! After each subscription every task that may run is asked for by name, with its agent; then, once, all tasks that the master knows.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Framework;
use crate::names::ContainerTask;

/// First pause before the same is asked again, and the longest.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A task that was launched says something within this time, or is asked for.
const SILENCE: Duration = Duration::from_secs(15);
/// Tasks in one call.
const CALL_MAX: usize = 1_000;

#[derive(Debug)]
struct Question {
    agent_id: String,
    since: Instant,
    ask_at: Instant,
    pause: Duration,
}

/// What is asked for.
#[derive(Debug, Default)]
pub(super) struct Questions {
    open: BTreeMap<ContainerTask, Question>,
    /// All tasks of the framework are to be listed.
    lists_all: bool,
}

impl Questions {
    /// Asks for these at once.
    pub(super) fn add(&mut self, tasks: Vec<(ContainerTask, String)>) {
        self.add_in(tasks, Duration::ZERO);
    }

    /// Asks at once for those of these that are not asked for yet.
    pub(super) fn keep_asking(&mut self, mut tasks: Vec<(ContainerTask, String)>) {
        tasks.retain(|(task, _)| !self.open.contains_key(task));
        self.add(tasks);
    }

    /// Asks for these if they stay silent.
    pub(super) fn add_late(&mut self, tasks: Vec<(ContainerTask, String)>) {
        self.add_in(tasks, SILENCE);
    }

    fn add_in(&mut self, tasks: Vec<(ContainerTask, String)>, pause: Duration) {
        let now = Instant::now();
        for (task, agent_id) in tasks {
            let question = Question {
                agent_id,
                since: now,
                ask_at: now + pause,
                pause: PAUSE_MIN,
            };
            self.open.insert(task, question);
        }
    }

    /// Lists all tasks of the framework once.
    pub(super) fn everything(&mut self) {
        self.lists_all = true;
    }

    pub(super) fn answered(&mut self, task: &ContainerTask) {
        self.open.remove(task);
    }

    /// The master does not know the task: whether that has been so for long enough to believe it. If it has, it is not asked
    /// for any more.
    pub(super) fn is_given_up(&mut self, task: &ContainerTask, limit: Duration) -> bool {
        let is_over = self
            .open
            .get(task)
            .is_some_and(|question| question.since.elapsed() >= limit);
        if is_over {
            self.open.remove(task);
        }
        is_over
    }

    /// A new subscription asks anew.
    pub(super) fn forget(&mut self) {
        self.open.clear();
    }

    /// What to ask now; each is due again after a longer pause.
    fn due(&mut self) -> Vec<(ContainerTask, String)> {
        let now = Instant::now();
        let due = self.open.iter_mut().filter(|(_, question)| question.ask_at <= now);
        due.take(CALL_MAX)
            .map(|(task, question)| {
                question.ask_at = now + question.pause;
                question.pause = (question.pause * 2).min(PAUSE_MAX);
                (task.clone(), question.agent_id.clone())
            })
            .collect()
    }
}

impl Framework {
    pub(super) fn ask(&mut self) {
        if !self.is_subscribed {
            return;
        }
        let due = self.questions.due();
        let lists_all = std::mem::take(&mut self.questions.lists_all);
        if due.is_empty() && !lists_all {
            return;
        }
        let scheduler = self.scheduler.clone();
        seams::spawn(async move {
            let tasks: Vec<_> = due
                .iter()
                .map(|(task, agent_id)| (task.to_string().into(), Some(agent_id.as_str().into())))
                .collect();
            if !tasks.is_empty() {
                let outcome = scheduler.reconcile(tasks).await;
                tracing::debug!(%outcome, tasks = due.len(), "reconcile");
            }
            if lists_all {
                let outcome = scheduler.reconcile(Vec::new()).await;
                tracing::debug!(%outcome, "reconcile everything");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_question_is_repeated_with_growing_pauses_until_it_is_answered() {
        let task = ContainerTask::parse("u.1.a").unwrap();
        let mut questions = Questions::default();
        questions.add(vec![(task.clone(), "S1".to_owned())]);
        let mut asked = 0;
        for _ in 0..70 {
            questions.keep_asking(vec![(task.clone(), "S1".to_owned())]);
            asked += questions.due().len();
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        // At 0, 1, 3, 7, 15, 31 and 61 s.
        assert_eq!(asked, 7);
        assert!(!questions.is_given_up(&task, Duration::from_secs(71)));
        assert!(questions.is_given_up(&task, Duration::from_secs(70)));
        assert!(questions.due().is_empty());
    }
}
