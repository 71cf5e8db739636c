//! What the API server says of pods, and what to do next about each.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Scheduler;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use seams::Peek;
use tokio::time::Instant;

use super::entry::Entry;
use super::{Done, Framework};
use crate::cluster::WriteError;
use crate::task_mode::pod::environment::Host;
use crate::task_mode::pod::status::{DRAINED, Outlook, TIME_UP};
use crate::task_mode::pod::support::problems;
use crate::task_mode::pod::{is_deleted, is_gated, node, task_group, time_left, title, uid};

/// Pause before a request to an API server that does not answer is repeated.
const RETRY: Duration = Duration::from_secs(1);
/// Pause before something refused is tried again: only people can change that.
const RETRY_REFUSED: Duration = Duration::from_secs(30);

impl Framework {
    pub(super) fn pod_event(&mut self, event: watcher::Event<Pod>) {
        match event {
            watcher::Event::Init => self.listed = Some(BTreeSet::new()),
            watcher::Event::InitApply(pod) => {
                if let Some(listed) = &mut self.listed {
                    listed.insert(uid(&pod).to_owned());
                }
                self.applied(pod);
            }
            watcher::Event::InitDone => {
                let listed = self.listed.take().unwrap_or_default();
                let missing = self.entries.keys().filter(|uid| !listed.contains(*uid));
                for uid in missing.cloned().collect::<Vec<_>>() {
                    self.deleted(&uid);
                }
            }
            watcher::Event::Apply(pod) => self.applied(pod),
            watcher::Event::Delete(pod) => self.deleted(uid(&pod)),
        }
    }

    fn applied(&mut self, pod: Pod) {
        let uid = uid(&pod).to_owned();
        match self.entries.get_mut(&uid) {
            Some(entry) => entry.update(pod),
            None => {
                self.entries.insert(uid.clone(), Entry::new(pod));
            }
        }
        self.consider(&uid);
    }

    /// The pod is no more, whoever removed it: nothing of it may run on.
    fn deleted(&mut self, uid: &str) {
        let Some(entry) = self.entries.get_mut(uid) else {
            return;
        };
        entry.is_gone = true;
        entry.waits_since = None;
        self.consider(uid);
    }

    /// Whether the pod is this framework's business.
    fn is_ours(&self, entry: &Entry) -> bool {
        if entry.intent.is_some() {
            return true;
        }
        match node(&entry.pod) {
            // Also while its agent is away: nothing would look at the pod again when the agent returns.
            Some(name) => {
                self.copies.nodes.get(&ObjectRef::new(name)).is_some() || self.agents.peek().of_node(name).is_some()
            }
            None => {
                let scheduler = entry.pod.spec.as_ref().and_then(|spec| spec.scheduler_name.as_deref());
                scheduler.unwrap_or("default-scheduler") == self.config.scheduler_name
            }
        }
    }

    /// Looks at a pod from the beginning and takes the next step, if one is due.
    pub(super) fn consider(&mut self, uid: &str) {
        let Some(entry) = self.entries.get(uid) else { return };
        if entry.is_busy {
            return;
        }
        if entry.is_gone {
            self.end_gone(uid);
            return;
        }
        if !self.is_ours(entry) {
            return;
        }
        let host = self.host_of(entry);
        let (status, outlook) = entry.judge(&host);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.look_at = None;
        if outlook == Outlook::Active {
            // An intent may be written after its request was given up. Then nothing was launched, and no task would ever report.
            entry.waits_since = None;
            self.questions.keep_asking(entry.silent_tasks());
        }
        if entry.pod.status.as_ref() != Some(&status) {
            entry.is_busy = true;
            let mut changed = entry.pod.clone();
            changed.status = Some(status);
            let (cluster, uid) = (self.cluster.clone(), uid.to_owned());
            self.spawn(async move { Done::Stored(uid, Box::new(cluster.store_status(&changed).await)) });
            return;
        }
        // Everything heard so far is stored: only now the agent may forget it.
        acknowledge(&self.scheduler, std::mem::take(&mut entry.unacknowledged));
        let is_deleted = is_deleted(&entry.pod);
        match outlook {
            Outlook::Over | Outlook::Launch(_) if is_deleted => {
                entry.is_busy = true;
                entry.waits_since = None;
                let (cluster, uid, pod) = (self.cluster.clone(), uid.to_owned(), entry.pod.clone());
                self.spawn(async move { Done::Removed(uid, cluster.remove(&pod).await) });
            }
            Outlook::Over => entry.waits_since = None,
            Outlook::Active if is_deleted => {
                if entry.kill_is_due() {
                    entry.kill_sent();
                    kill(&self.scheduler, entry);
                } else {
                    entry.look_for_end();
                }
            }
            Outlook::Active => self.watch_deadline(uid),
            Outlook::Launch(not_before) => self.wants_launch(uid, not_before),
        }
    }

    /// Ends the containers of a pod whose time is up.
    fn watch_deadline(&mut self, uid: &str) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let Some(left) = time_left(&entry.pod, Timestamp::now()) else {
            return;
        };
        match u64::try_from(left) {
            Ok(left @ 1..) => entry.look_in(Duration::from_secs(left)),
            _ if entry.kill_is_due() => {
                entry.rejected = Some((
                    TIME_UP.to_owned(),
                    "it ran for longer than activeDeadlineSeconds".to_owned(),
                ));
                entry.kill_sent();
                kill(&self.scheduler, entry);
            }
            _ => entry.look_for_end(),
        }
    }

    /// The pod is to be launched: at its time, with the next offer that suits.
    fn wants_launch(&mut self, uid: &str, not_before: Option<Timestamp>) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        if is_gated(&entry.pod) {
            // Whoever set the gate removes it; the API server has written the condition.
            return;
        }
        if let Some(at) = not_before {
            let left = at.duration_since(Timestamp::now());
            if let Ok(left) = Duration::try_from(left)
                && !left.is_zero()
            {
                entry.look_in(left);
                return;
            }
        }
        let pause = entry.launch_pause();
        if !pause.is_zero() {
            entry.look_in(pause);
            return;
        }
        let is_emptied = |name: &str| self.agents.peek().of_node(name).is_some_and(|agent| agent.is_draining);
        if node(&entry.pod).is_some_and(is_emptied) {
            // Pods stay on their node for life, and this one takes no more: whoever made the pod makes another one elsewhere.
            entry.rejected = Some((
                DRAINED.to_owned(),
                "its agent is being drained and accepts no new tasks".to_owned(),
            ));
            self.consider(uid);
            return;
        }
        let problems = problems(&entry.pod, self.config.ignores_security);
        if !problems.is_empty() {
            self.cannot_place(uid, "NotSupported", &problems.join("; "));
            return;
        }
        if entry.waits_since.is_none() {
            entry.waits_since = Some(Instant::now());
            entry.held_back_since = None;
            self.wants_offers();
        }
    }

    /// The pod cannot run as it is: says so on the pod, and looks again after a while.
    pub(super) fn cannot_place(&mut self, uid: &str, reason: &str, message: &str) {
        self.say_why_unplaced(uid, reason, message);
        if let Some(entry) = self.entries.get_mut(uid) {
            entry.look_in(RETRY_REFUSED);
        }
    }

    /// Writes on the pod why it does not run, if that is new.
    pub(super) fn say_why_unplaced(&mut self, uid: &str, reason: &str, message: &str) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let unplaced = Some((reason.to_owned(), message.to_owned()));
        if entry.unplaced == unplaced {
            return;
        }
        entry.unplaced = unplaced;
        self.cluster
            .tell(&entry.pod, true, "FailedScheduling", message.to_owned());
        if entry.intent.is_none() {
            self.consider(uid);
        }
    }

    /// Ends what is left of a pod that does not exist any more, then forgets it.
    fn end_gone(&mut self, uid: &str) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        acknowledge(&self.scheduler, std::mem::take(&mut entry.unacknowledged));
        let (_, outlook) = entry.judge(&Host::default());
        if outlook != Outlook::Active || entry.open_tasks().is_empty() {
            self.entries.remove(uid);
            return;
        }
        if entry.kill_is_due() {
            tracing::info!(pod = title(&entry.pod), "killing the containers of a removed pod");
            entry.kill_sent();
            kill(&self.scheduler, entry);
            // Not `add`, which would restart the time after which an unknown task counts as gone.
            self.questions.keep_asking(entry.open_tasks());
        }
    }

    pub(super) fn host_of(&self, entry: &Entry) -> Host {
        let agents = self.agents.peek();
        let by_id = entry.intent.as_ref().and_then(|intent| agents.get(&intent.agent_id));
        by_id.map(|agent| agent.host.clone()).unwrap_or_default()
    }

    pub(super) fn status_stored(&mut self, uid: &str, result: Result<Pod, WriteError>) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.is_busy = false;
        self.metrics.status_written(match &result {
            Ok(_) => "stored",
            Err(WriteError::Gone | WriteError::Outdated) => "outdated",
            Err(WriteError::Refused(_)) => "refused",
            Err(WriteError::Unavailable(_)) => "unavailable",
        });
        match result {
            Ok(pod) => entry.written(pod),
            // The watch tells of the change.
            Err(WriteError::Gone | WriteError::Outdated) => {
                entry.look_in(RETRY);
                return;
            }
            Err(error) => {
                tracing::warn!(pod = title(&entry.pod), %error, "cannot write the status of a pod");
                let is_refused = matches!(error, WriteError::Refused(_));
                entry.look_in(if is_refused { RETRY_REFUSED } else { RETRY });
                return;
            }
        }
        self.consider(uid);
    }

    pub(super) fn removed(&mut self, uid: &str, result: Result<(), WriteError>) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.is_busy = false;
        match result {
            // The watch tells that it is gone; if not, somebody's finalizer keeps it.
            Ok(()) => entry.look_in(RETRY_REFUSED),
            Err(error) => {
                tracing::warn!(pod = title(&entry.pod), %error, "cannot remove a deleted pod");
                entry.look_in(RETRY);
            }
        }
        if entry.is_gone {
            self.consider(uid);
        }
    }
}

/// Asks the containers of a pod to end, with the time it has for that.
fn kill(scheduler: &Scheduler, entry: &Entry) {
    let policy = task_group::grace(&entry.pod);
    for (task, agent_id) in entry.open_tasks() {
        let scheduler = scheduler.clone();
        seams::spawn(async move {
            let task_id = task.to_string();
            let outcome = scheduler
                .kill(task_id.as_str().into(), Some(agent_id.into()), Some(policy))
                .await;
            if !outcome.is_accepted() {
                tracing::info!(task_id, %outcome, "a kill was not accepted; will retry");
            }
        });
    }
}

/// Lets the agents forget updates. One that is lost comes again.
pub(super) fn acknowledge(scheduler: &Scheduler, statuses: Vec<proto::v1::TaskStatus>) {
    if statuses.is_empty() {
        return;
    }
    let scheduler = scheduler.clone();
    seams::spawn(async move {
        for status in statuses {
            let outcome = scheduler.acknowledge(&status).await;
            if !outcome.is_accepted() {
                tracing::debug!(task_id = status.task_id.value, %outcome, "an acknowledgement was not accepted");
            }
        }
    });
}
