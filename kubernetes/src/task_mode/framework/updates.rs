//! What tasks say, through the master.

use std::time::Duration;

use proto::v1::{TaskState, TaskStatus};
use tokio::time::Instant;

use super::Framework;
use super::pods::acknowledge;
use crate::names::ContainerTask;

/// How long a task may run whose pod nobody knows, before it is ended. Longer than any delay of the watch.
const STRANGER_GRACE: Duration = Duration::from_secs(60);

/// A task of this framework without a pod.
#[derive(Debug)]
pub(super) struct Stranger {
    since: Instant,
    agent_id: Option<proto::v1::AgentId>,
}

impl Framework {
    pub(super) fn subscribed(&mut self, framework_id: proto::v1::FrameworkId) {
        self.framework_id = framework_id;
        self.is_subscribed = true;
        self.metrics.subscribed.set(1);
        self.metrics.subscriptions.inc();
        self.forget_appetite();
        self.questions.forget();
        let mut open = Vec::new();
        for entry in self.entries.values_mut() {
            // A kill may have been lost with the old leader, if that was an unmodified one.
            entry.killed_at = None;
            if entry.judge(&crate::task_mode::pod::environment::Host::default()).1
                == crate::task_mode::pod::status::Outlook::Active
            {
                open.extend(entry.open_tasks());
            }
        }
        tracing::info!(tasks = open.len(), "reconciling every task that may be running");
        self.questions.add(open);
        self.questions.everything();
        self.ask();
        for uid in self.entries.keys().cloned().collect::<Vec<_>>() {
            self.consider(&uid);
        }
        if self.entries.values().any(|entry| entry.waits_since.is_some()) {
            self.wants_offers();
        }
    }

    pub(super) fn updated(&mut self, mut status: TaskStatus) {
        self.metrics.updates.inc();
        let task_id = status.task_id.value.clone();
        tracing::debug!(
            task_id,
            state = status.state().as_str_name(),
            message = status.message(),
            "update"
        );
        let Some(task) = ContainerTask::parse(&task_id) else {
            tracing::warn!(task_id, "received an update for a task that is not a pod's");
            acknowledge(&self.scheduler, vec![status]);
            return;
        };
        if status.state() == TaskState::TaskUnknown {
            // The agent may come back and know it.
            if !self.questions.is_given_up(&task, self.config.unknown_limit) {
                // The response to a kill may be the first to say so.
                let question = status.agent_id.map(|agent_id| (task, agent_id.value));
                self.questions.keep_asking(question.into_iter().collect());
                return;
            }
            status.state = TaskState::TaskGone as i32;
        } else {
            self.questions.answered(&task);
        }
        let container = status.container_status.as_ref().and_then(|it| it.container_id.clone());
        if status.state().is_terminal() {
            self.running.set(&task_id, None);
        } else if container.is_some() {
            self.running.set(&task_id, container);
        }
        let uid = task.attempt.pod.clone();
        let Some(entry) = self.entries.get_mut(&uid) else {
            self.stranger(&task_id, status);
            return;
        };
        let is_current = entry
            .intent
            .as_ref()
            .is_some_and(|intent| intent.attempt == task.attempt);
        if !is_current {
            // An attempt that was given up: its end was stored before the next one began.
            if !status.state().is_terminal() {
                self.stranger(&task_id, status);
            } else {
                acknowledge(&self.scheduler, vec![status]);
            }
            return;
        }
        let runs = |report: &TaskStatus| report.state() == TaskState::TaskRunning;
        // Launched by this process, and nothing of it ran before.
        let is_first = task.attempt.number == 1 && entry.launched_at.is_some() && !entry.reports.values().any(runs);
        if is_first && runs(&status) {
            self.metrics.started(&entry.pod);
        }
        let has_ended = |report: &TaskStatus| report.state().is_terminal();
        // Terminal stays terminal, whatever comes late.
        if !entry.reports.get(&task.container).is_some_and(has_ended) {
            entry.reports.insert(task.container.clone(), status.clone());
        }
        if status.state() == TaskState::TaskRunning {
            entry.in_vain = 0;
        }
        if status.uuid.is_some() {
            entry.unacknowledged.push(status);
        }
        self.consider(&uid);
    }

    /// A task whose pod is not known: it is ended if that stays so.
    fn stranger(&mut self, task_id: &str, status: TaskStatus) {
        if status.state().is_terminal() {
            self.strangers.remove(task_id);
        } else {
            let stranger = Stranger {
                since: Instant::now(),
                agent_id: status.agent_id.clone(),
            };
            self.strangers.entry(task_id.to_owned()).or_insert(stranger);
        }
        acknowledge(&self.scheduler, vec![status]);
    }

    pub(super) fn end_strangers(&mut self) {
        let is_due = |stranger: &Stranger| stranger.since.elapsed() >= STRANGER_GRACE;
        let due: Vec<String> = self
            .strangers
            .iter()
            .filter(|(_, stranger)| is_due(stranger))
            .map(|(task_id, _)| task_id.clone())
            .collect();
        for task_id in due {
            let Some(stranger) = self.strangers.get_mut(&task_id) else {
                continue;
            };
            // Again after the same time if it is still there.
            stranger.since = Instant::now();
            let agent_id = stranger.agent_id.clone();
            let task = ContainerTask::parse(&task_id);
            let is_known = task.is_some_and(|task| {
                let entry = self.entries.get(&task.attempt.pod);
                entry.is_some_and(|entry| entry.intent.as_ref().is_some_and(|it| it.attempt == task.attempt))
            });
            if is_known {
                self.strangers.remove(&task_id);
                continue;
            }
            tracing::warn!(task_id, "killing a task that has no pod");
            let scheduler = self.scheduler.clone();
            seams::spawn(async move {
                let outcome = scheduler.kill(task_id.as_str().into(), agent_id, None).await;
                tracing::debug!(task_id, %outcome, "kill");
            });
        }
    }
}
