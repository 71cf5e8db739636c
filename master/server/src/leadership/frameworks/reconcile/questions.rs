//! The tasks that a scheduler has asked about and not heard of yet.

use std::collections::VecDeque;

use master_core::Registry;
use master_core::ids::{AgentId, FrameworkId, TaskId};

/// Named tasks that may wait for one framework: as many as the largest has. It asks again what was not answered.
const NAMED_MAX: usize = 1_000_000;

#[derive(Debug)]
pub(crate) struct Question {
    pub(crate) task_id: TaskId,
    /// Where the framework believes the task to be.
    pub(crate) agent_id: Option<AgentId>,
    /// It asked about all its tasks.
    pub(crate) is_implicit: bool,
}

/// A walk over all tasks in the order of their ids. A repeated request extends it by what it has passed: starting again would
/// never reach the last task for a framework that asks in a loop.
#[derive(Debug, Default)]
struct Sweep {
    position: Option<TaskId>,
    /// `None`: the last task.
    end: Option<TaskId>,
    /// The end of the pass after this one.
    next_end: Option<TaskId>,
}

#[derive(Debug, Default)]
pub(crate) struct Questions {
    named: VecDeque<Question>,
    sweep: Option<Sweep>,
    /// The next answers wait for the framework's turn in the actor's queue.
    pub(crate) is_deferred: bool,
}

impl Questions {
    pub(crate) fn ask_about_all(&mut self) {
        let sweep = self.sweep.get_or_insert_default();
        (sweep.end, sweep.next_end) = (None, sweep.position.clone());
    }

    /// Returns whether there was room for all of them.
    pub(crate) fn ask(&mut self, mut questions: impl Iterator<Item = Question>) -> bool {
        self.named.extend(questions.by_ref().take(NAMED_MAX - self.named.len()));
        questions.next().is_none()
    }

    pub(crate) fn next(&mut self, registry: &Registry, framework_id: &FrameworkId) -> Option<Question> {
        if let Some(question) = self.named.pop_front() {
            return Some(question);
        }
        // Releases the capacity.
        self.named = VecDeque::new();
        loop {
            let sweep = self.sweep.as_mut()?;
            let task = registry.next_task(framework_id, sweep.position.as_ref());
            if let Some(task) = task.filter(|task| sweep.end.as_ref().is_none_or(|end| task.id <= *end)) {
                sweep.position = Some(task.id.clone());
                return Some(Question {
                    task_id: task.id.clone(),
                    agent_id: None,
                    is_implicit: true,
                });
            }
            self.sweep = sweep.next_end.take().map(|end| Sweep {
                end: Some(end),
                ..Sweep::default()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use master_core::fixture::Fixture;

    use super::*;

    #[test]
    fn a_framework_that_asks_in_a_loop_hears_of_every_task_after_each_request() {
        let (mut log, mut questions) = (Fixture::new(), Questions::default());
        let framework = log.framework(&[]);
        for (number, name) in (0..).zip(["a", "b", "c", "d", "e"]) {
            let agent = log.agent(number);
            log.launch(&framework, &agent, name);
        }
        let mut answers = |count| {
            questions.ask_about_all();
            let all = std::iter::from_fn(|| questions.next(&log.registry, &framework));
            String::from_iter(all.take(count).map(|question| question.task_id.to_string()))
        };
        assert_eq!(
            [2, 2, 2, 0, 99, 99].map(&mut answers),
            ["ab", "cd", "ea", "", "bcdea", "abcde"]
        );
    }
}
