//! What is known of one pod.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::jiff::Timestamp;
use proto::v1::TaskStatus;
use tokio::time::Instant;

use crate::names::ContainerTask;
use crate::task_mode::pod::environment::Host;
use crate::task_mode::pod::status::{Known, Outlook, judge};
use crate::task_mode::pod::{Intent, intent, unfinished};

/// How often a kill is repeated until the container has ended.
const KILL_AGAIN: Duration = Duration::from_secs(10);

/// Least time between two launches of a pod, and the longest when none of them works.
const LAUNCH_PAUSE_MIN: Duration = Duration::from_secs(1);
const LAUNCH_PAUSE_MAX: Duration = Duration::from_secs(300);

/// A pod, its last attempt and what is under way about it.
#[derive(Debug)]
pub(super) struct Entry {
    /// As the API server had it last.
    pub(super) pod: Pod,
    /// The last attempt: written on the pod, or being written.
    pub(super) intent: Option<Intent>,
    /// The newest status of each container of that attempt.
    pub(super) reports: BTreeMap<String, TaskStatus>,
    /// Statuses whose content is not stored yet: the agent repeats them until they are acknowledged.
    pub(super) unacknowledged: Vec<TaskStatus>,
    /// Why it has no place: one word, and a sentence.
    pub(super) unplaced: Option<(String, String)>,
    /// Why it is to be started no more.
    pub(super) rejected: Option<(String, String)>,
    /// A request about it is under way.
    pub(super) is_busy: bool,
    /// It waits for an offer since then.
    pub(super) waits_since: Option<Instant>,
    /// Since then it could run, but waits for the offer of a better node.
    pub(super) held_back_since: Option<Instant>,
    /// Its last launch by this process.
    pub(super) launched_at: Option<Instant>,
    /// Launches since a container of it last ran.
    pub(super) in_vain: u32,
    /// To be looked at again at that time.
    pub(super) look_at: Option<Instant>,
    /// Last kill of its containers.
    pub(super) killed_at: Option<Instant>,
    /// The API server has it no more; what may still run is ended.
    pub(super) is_gone: bool,
}

impl Entry {
    pub(super) fn new(pod: Pod) -> Self {
        Entry {
            intent: intent(&pod),
            pod,
            reports: BTreeMap::new(),
            unacknowledged: Vec::new(),
            unplaced: None,
            rejected: None,
            is_busy: false,
            waits_since: None,
            held_back_since: None,
            launched_at: None,
            in_vain: 0,
            look_at: None,
            killed_at: None,
            is_gone: false,
        }
    }

    /// A newer version of the pod.
    pub(super) fn update(&mut self, pod: Pod) {
        let written = intent(&pod);
        let number = |intent: &Option<Intent>| intent.as_ref().map_or(0, |intent| intent.attempt.number);
        if number(&written) > number(&self.intent) {
            self.intent = written;
            self.reports.clear();
        }
        self.pod = pod;
    }

    /// The answer to a write of this process. Somebody else may have changed the pod since, and the watch may have told of that
    /// before: taken for the newest, the answer would have every later write refused, and nothing would tell of the change again.
    pub(super) fn written(&mut self, pod: Pod) {
        if version(&pod) >= version(&self.pod) {
            self.update(pod);
        }
    }

    /// What its status should be, and what follows.
    pub(super) fn judge(&self, host: &Host) -> (PodStatus, Outlook) {
        let known = Known {
            intent: self.intent.as_ref(),
            reports: &self.reports,
            host,
            unplaced: self.unplaced.as_ref(),
            rejected: self.rejected.as_ref(),
            now: Timestamp::now(),
        };
        judge(&self.pod, &known)
    }

    /// The tasks of the last attempt, each with its agent.
    pub(super) fn tasks(&self) -> Vec<(ContainerTask, String)> {
        let Some(intent) = &self.intent else { return Vec::new() };
        let task = |container: &str| ContainerTask {
            attempt: intent.attempt.clone(),
            container: container.to_owned(),
        };
        unfinished(&self.pod)
            .map(|container| (task(&container.name), intent.agent_id.clone()))
            .collect()
    }

    /// Tasks that have not reported their end.
    pub(super) fn open_tasks(&self) -> Vec<(ContainerTask, String)> {
        let has_ended = |task: &ContainerTask| {
            let report = self.reports.get(&task.container);
            report.is_some_and(|report| report.state().is_terminal())
        };
        self.tasks().into_iter().filter(|(task, _)| !has_ended(task)).collect()
    }

    /// Tasks that have not reported at all.
    pub(super) fn silent_tasks(&self) -> Vec<(ContainerTask, String)> {
        let mut tasks = self.tasks();
        tasks.retain(|(task, _)| !self.reports.contains_key(&task.container));
        tasks
    }

    pub(super) fn is_due(&self) -> bool {
        !self.is_busy && self.look_at.is_some_and(|at| at <= Instant::now())
    }

    pub(super) fn look_in(&mut self, pause: Duration) {
        self.look_at = Some(Instant::now() + pause);
    }

    /// How long to wait until it may be launched again: longer each time that nothing came of it.
    pub(super) fn launch_pause(&self) -> Duration {
        let pause = LAUNCH_PAUSE_MIN.saturating_mul(1 << self.in_vain.saturating_sub(1).min(16));
        let since = self.launched_at.map_or(Duration::MAX, |at| at.elapsed());
        pause.min(LAUNCH_PAUSE_MAX).saturating_sub(since)
    }

    /// Whether its containers should be told to end, for the first time or again.
    pub(super) fn kill_is_due(&self) -> bool {
        self.killed_at.is_none_or(|at| at.elapsed() >= KILL_AGAIN)
    }

    pub(super) fn kill_sent(&mut self) {
        self.killed_at = Some(Instant::now());
        self.look_for_end();
    }

    /// Looks again when the kill is to be repeated.
    pub(super) fn look_for_end(&mut self) {
        self.look_at = self.killed_at.map(|at| at + KILL_AGAIN);
    }
}

/// Versions of objects of one kind are numbers that rise.
fn version(pod: &Pod) -> Option<u64> {
    pod.metadata.resource_version.as_deref()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(version: &str) -> Pod {
        let mut pod = Pod::default();
        pod.metadata.resource_version = Some(version.to_owned());
        pod
    }

    #[test]
    fn an_answer_that_comes_late_does_not_replace_what_the_watch_has_told() {
        let mut entry = Entry::new(pod("99"));
        entry.written(pod("100"));
        assert_eq!(entry.pod, pod("100"));
        entry.update(pod("102"));
        entry.written(pod("101"));
        assert_eq!(entry.pod, pod("102"));
    }
}
