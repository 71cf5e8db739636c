//! RECONCILE: answered from the registry at once, also for agents that have not come back yet.
//!
//! A framework may ask about all its tasks, which can be more than it reads in a while: the rest is answered as it reads on, from
//! the registry of that time, so that no answer is older than an update before it.

pub(crate) mod questions;

use std::time::Duration;

use libprocess::HttpResponse;
use master_core::Timestamp;
use master_core::decide::{self, Awaited};
use master_core::ids::{AgentId, FrameworkId, TaskId};
use proto::v1::scheduler::{Event, call, event};
use proto::v1::{TaskState, TaskStatus};

use self::questions::Question;
use super::stream::event;
use crate::actor::reply::Reply;
use crate::leadership::handlers::FrameworkHandler;

/// Answers after which other clients get their turn.
const ANSWERS_PER_TURN: usize = 256;

impl FrameworkHandler<'_> {
    /// The lead is confirmed: begins to send one UPDATE per task, and answers the call.
    pub(crate) fn reconcile(&mut self, framework_id: &FrameworkId, tasks: &[call::reconcile::Task], reply: Reply) {
        let named = tasks.iter().map(|task| Question {
            task_id: TaskId::from(&task.task_id),
            agent_id: task.agent_id.as_ref().map(AgentId::from),
            is_implicit: false,
        });
        if let Some(questions) = self.frameworks.questions(framework_id) {
            if tasks.is_empty() {
                questions.ask_about_all();
            } else if !questions.ask(named) {
                tracing::warn!(%framework_id, "dropping reconciliation requests: too many wait for their responses");
            }
        }
        self.answer_questions(framework_id);
        reply.send(HttpResponse::new(202));
    }

    pub(crate) fn resume_reconciliation(&mut self, framework_id: &FrameworkId) {
        let questions = self.frameworks.questions(framework_id);
        if questions.is_some_and(|it| std::mem::take(&mut it.is_deferred)) {
            self.answer_questions(framework_id);
        }
    }

    /// Answers what the framework has asked, as far as it reads and its turn lasts.
    pub(super) fn answer_questions(&mut self, framework_id: &FrameworkId) {
        // Looks at all agents, and is seldom needed.
        let mut awaited = None;
        for _ in 0..ANSWERS_PER_TURN {
            let Some(question) = self.frameworks.next_question(self.registry, framework_id) else {
                return;
            };
            let Some(mut status) = self.answer_question(framework_id, &question, &mut awaited) else {
                continue;
            };
            status.timestamp.get_or_insert(self.context.wall_seconds());
            let update = Event {
                update: Some(event::Update { status }),
                ..event(event::Type::Update)
            };
            self.events().send_event(framework_id, &update);
        }
        self.frameworks.defer_questions(framework_id);
    }

    pub(super) fn answer_question(
        &self,
        framework_id: &FrameworkId,
        question: &Question,
        awaited: &mut Option<Awaited>,
    ) -> Option<TaskStatus> {
        let Question {
            task_id,
            agent_id,
            is_implicit,
        } = question;
        if *is_implicit {
            return decide::reconcile_implicit(self.registry, framework_id, task_id);
        }
        // A driver asks right behind its launch, without an answer in between; others when their launch was answered
        // "unknown". What is on its way through the log is neither known nor unknown: an update will tell, or the
        // framework asks again. "Unknown" would make it launch the same work a second time.
        if self.launches.has_task(framework_id, task_id) {
            return None;
        }
        let is_known = |agent_id: &AgentId| self.registry.agent(agent_id).is_some();
        let awaited = match agent_id {
            Some(agent_id) if is_known(agent_id) => Awaited::Known,
            _ => *awaited.get_or_insert_with(|| self.awaited()),
        };
        let mut status = decide::reconcile_explicit(self.registry, framework_id, task_id, agent_id.as_ref(), awaited)?;
        if status.state() == TaskState::TaskGone && self.may_return(framework_id, task_id) {
            status.set_state(TaskState::TaskLost);
        }
        Some(status)
    }

    /// Whether the task was lost with its agent's connection. The agent may still report it, so nothing is promised.
    fn may_return(&self, framework_id: &FrameworkId, task_id: &TaskId) -> bool {
        let ended = self.registry.completed_task(framework_id, task_id);
        ended.is_some_and(|task| task.state == TaskState::TaskLost && !self.agents.is_connected(&task.agent_id))
    }

    fn awaited(&self) -> Awaited {
        let patience = self.context.config.agent_reregister_timeout;
        // A restore is dated by a clock that may have been ahead, but it precedes every leadership.
        let passed = |since: Timestamp| {
            let by_clock = self.context.seams.clock.now_micros().saturating_sub(since.0);
            by_clock.max(self.tenure.age_micros())
        };
        let restoration = self.registry.restoration();
        // Agents that were admitted after the snapshot was taken have as long as those that are in it.
        if restoration.is_some_and(|restoration| Duration::from_micros(passed(restoration.restored_at)) < patience) {
            Awaited::Anybody
        } else if self.registry.awaits_agents() {
            Awaited::Known
        } else {
            Awaited::Nobody
        }
    }
}
