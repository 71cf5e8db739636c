//! The tasks of pods: the memory that they guarantee, and when and how they end. Part of the executor's checkpoint; no I/O.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use proto::v1::TaskStatus;
use serde::{Deserialize, Serialize};

use super::pod_state::{Phase, PodState};
use super::pod_watch::PodWatch;
use super::protocol::Share;
use super::status;

/// What the kubelet gets beyond a pod's grace period, before the pod is killed for it.
const KUBELET_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a released task waits to learn how its pod ended. The framework's watch may be ahead of ours.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a shrinking pod keeps its guarantee without a new task.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(15);
/// Shortest time between two updates of an active task. Each is a write to the masters' log.
const UPDATE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PodTasks {
    /// By id.
    tasks: BTreeMap<String, Task>,
    /// Ended tasks, until the agent has acknowledged that.
    finished: BTreeSet<String>,
    /// How the pods of those ended.
    outcomes: BTreeMap<String, PodState>,
    /// Tasks that Mesos wants back, including the node's: when their pods are stopped, and with what grace period.
    pub(super) kills: BTreeMap<String, (SystemTime, Duration)>,
    /// Pods whose tasks have ended, while they have a group: a kubelet that is cut off would start them again.
    pub(super) ended_pods: BTreeSet<String>,
    /// The former guarantees of shrinking pods, and when they expire.
    shrinking: BTreeMap<String, (Share, SystemTime)>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Task {
    share: Share,
    released_at: Option<SystemTime>,
    /// `None` until the pod is seen on this node.
    pod: Option<PodState>,
    /// When the last update was made, and what it said.
    reported: Option<(SystemTime, Option<PodState>)>,
    /// The executor stops the pod, because it was not evicted in time.
    #[serde(default)]
    is_forced: bool,
}

/// What has to happen to a pod before its task ends.
#[derive(Debug, PartialEq)]
pub(super) enum Ending {
    /// The pod has another task.
    Nothing,
    Exit,
    Kill,
}

impl PodTasks {
    pub(super) fn ids(&self) -> impl Iterator<Item = &String> {
        self.tasks.keys()
    }

    pub(super) fn launch(&mut self, id: &str, share: Share, now: SystemTime) {
        self.ended_pods.remove(&share.pod);
        self.shrinking.remove(&share.pod);
        self.tasks.entry(id.to_owned()).or_insert(Task {
            share,
            released_at: None,
            pod: None,
            reported: Some((now, None)),
            is_forced: false,
        });
    }

    /// The status of a task that has not ended, which may be the node's.
    pub(super) fn status(&self, id: &str) -> TaskStatus {
        let pod = self.tasks.get(id).and_then(|task| task.pod.as_ref());
        status::active(id, self.kills.contains_key(id), pod)
    }

    pub(super) fn unacknowledged(&self) -> impl Iterator<Item = TaskStatus> {
        self.finished
            .iter()
            .map(|id| status::terminal(id, self.outcomes.get(id)))
    }

    pub(super) fn acknowledged(&mut self) {
        self.finished.clear();
        self.outcomes.clear();
    }

    pub(super) fn release(&mut self, ids: &[String], now: SystemTime) {
        for (_, task) in self.tasks.iter_mut().filter(|(id, _)| ids.contains(id)) {
            task.released_at.get_or_insert(now);
        }
    }

    /// Ends the tasks at once, and leaves their pod alone.
    pub(super) fn shrink(&mut self, ids: &[String], now: SystemTime) -> Vec<TaskStatus> {
        let (before, mut updates) = (self.guarantees(&[]), Vec::new());
        for id in ids {
            // A new task would undo the kill.
            if let Some(task) = self.tasks.get(id).filter(|_| !self.kills.contains_key(id)) {
                let pod = &task.share.pod;
                self.shrinking
                    .insert(pod.clone(), (before[pod].clone(), now + SHRINK_TIMEOUT));
                let outcome = PodState::new(Phase::Active, "Resized", "it continues with a smaller task");
                updates.push(self.remove(id, Some(outcome)));
            }
        }
        updates
    }

    /// What Mesos guarantees each pod once the tasks `without` have ended, by the kubelet's uid.
    pub(super) fn guarantees(&self, without: &[String]) -> BTreeMap<String, Share> {
        let mut pods = BTreeMap::<String, Share>::new();
        for (_, Task { share, .. }) in self.tasks.iter().filter(|(id, _)| !without.contains(id)) {
            pods.entry(share.pod.clone())
                .and_modify(|sum| sum.megabytes += share.megabytes)
                .or_insert_with(|| share.clone());
        }
        pods.extend(
            self.shrinking
                .iter()
                .map(|(pod, (share, _))| (pod.clone(), share.clone())),
        );
        pods
    }

    /// Takes in the pods' states and the time, and returns the updates that are due.
    pub(super) fn observe(&mut self, watch: &PodWatch, now: SystemTime) -> Vec<TaskStatus> {
        self.shrinking.retain(|_, (_, until)| now < *until);
        let mut updates = Vec::new();
        for (id, task) in &mut self.tasks {
            // The id has the API server's uid, which is not the kubelet's for a static pod.
            match id.split('.').nth(1).and_then(|uid| watch.get(uid)) {
                _ if task.pod.as_ref().is_some_and(PodState::has_ended) => {}
                // Tasks that release 0.2.0 has launched lack the priority.
                Some((state, priority)) => (task.pod, task.share.priority) = (Some(state.clone()), *priority),
                None if task.pod.is_some() && watch.has_listed() => task.pod = Some(PodState::deleted()),
                None => {}
            }
            let is_due = task
                .reported
                .as_ref()
                .is_none_or(|(at, said)| *said != task.pod && !(*at..*at + UPDATE_INTERVAL).contains(&now));
            if is_due && task.released_at.is_none() {
                task.reported = Some((now, task.pod.clone()));
                updates.push(status::active(id, self.kills.contains_key(id), task.pod.as_ref()));
            }
        }
        updates
    }

    /// The pods that have to be stopped now because a kill has expired, each once, with their grace periods in seconds.
    pub(super) fn force_expired(&mut self, now: SystemTime) -> BTreeMap<String, u64> {
        let expired = self.kills.iter().filter(|(_, (at, _))| *at <= now);
        let pods: BTreeMap<String, u64> = expired
            .filter_map(|(id, (_, grace))| {
                let Task { share, .. } = self.tasks.get(id).filter(|task| !task.is_forced)?;
                Some((share.pod.clone(), share.grace_seconds.min(grace.as_secs())))
            })
            .collect();
        for task in self
            .tasks
            .values_mut()
            .filter(|task| pods.contains_key(&task.share.pod))
        {
            task.is_forced = true;
            if !task.pod.as_ref().is_some_and(PodState::has_ended) {
                let why = "its task was killed, and the pod was not evicted within the grace period";
                task.pod = Some(PodState::new(Phase::Deleted, "Killed", why));
            }
        }
        pods
    }

    fn is_wanted(&self, pod: &str) -> bool {
        let mut tasks = self.tasks.values().filter(|task| task.share.pod == pod);
        self.shrinking.contains_key(pod) || tasks.any(|task| task.released_at.is_none() && !task.is_forced)
    }

    /// The tasks that may end, with their pods. `stopping` are the pods that the runtime is still stopping.
    pub(super) fn ending(&self, stopping: &BTreeSet<String>, now: SystemTime) -> Vec<(&String, &String, Ending)> {
        let ending = |task: &Task| {
            if task.is_forced {
                return (!stopping.contains(&task.share.pod)).then_some(Ending::Kill);
            }
            let waited = now.duration_since(task.released_at?).unwrap_or_default();
            if self.is_wanted(&task.share.pod) {
                Some(Ending::Nothing)
            } else if waited.saturating_sub(KUBELET_TIMEOUT) > Duration::from_secs(task.share.grace_seconds) {
                Some(Ending::Kill)
            } else {
                (waited >= OUTCOME_TIMEOUT || task.pod.as_ref().is_none_or(PodState::has_ended)).then_some(Ending::Exit)
            }
        };
        self.tasks
            .iter()
            .filter_map(|(id, task)| Some((id, &task.share.pod, ending(task)?)))
            .collect()
    }

    /// Ends a task whose [`Ending`] has happened.
    pub(super) fn end(&mut self, id: &str) -> TaskStatus {
        let last = self
            .tasks
            .get(id)
            .filter(|task| task.is_forced || !self.is_wanted(&task.share.pod));
        self.ended_pods.extend(last.map(|task| task.share.pod.clone()));
        let outcome = last.and_then(|task| task.pod.clone()).filter(PodState::has_ended);
        self.remove(id, outcome)
    }

    fn remove(&mut self, id: &str, outcome: Option<PodState>) -> TaskStatus {
        self.tasks.remove(id);
        self.kills.remove(id);
        self.finished.insert(id.to_owned());
        self.outcomes.extend(outcome.map(|outcome| (id.to_owned(), outcome)));
        status::terminal(id, self.outcomes.get(id))
    }
}
