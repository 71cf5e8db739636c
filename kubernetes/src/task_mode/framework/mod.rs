//! The loop that joins pods and Mesos.
//!
//! Everything is one value, [`Framework`], changed by one task. Each pod has an [`Entry`](entry::Entry) and at most one request
//! under way; when that ends, or anything is heard, the pod is looked at again from the beginning ([`Framework::consider`]).
//! What follows is always a function of what is stored, so there is no state to lose.
//!
//! ```text
//! pods, nodes ─ watch ─┐               ┌─► status, binding, removal (API server)
//! tasks, offers ─ v1 ──┤► Framework ───┤
//! requests' results ───┘  consider(pod)└─► accept, kill, acknowledge, reconcile (master)
//! ```
//!
//! | file | about |
//! | --- | --- |
//! | `entry.rs` | what is known of one pod |
//! | `pods.rs` | what the watch says, and what to do next about a pod |
//! | `offers.rs` | placing pods on offers, wanting offers or not |
//! | `launch.rs` | intent, binding, ACCEPT |
//! | `endpoints.rs` | Services for pods that were given their ports |
//! | `updates.rs` | what tasks say |
//! | `questions.rs` | reconciliation: tasks whose state has to be asked for |

mod endpoints;
mod entry;
mod launch;
mod offers;
mod pods;
mod questions;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::{CallOutcome, Notice, Notices, Scheduler};
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::watcher;
use proto::v1::scheduler::event;
use proto::v1::{FrameworkId, TaskState};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use crate::RunError;
use crate::agents::Agents;
use crate::cluster::{Cluster, WriteError};
use crate::config::Config;
use crate::metrics::Metrics;
use crate::task_mode::copies::Copies;
use crate::task_mode::kubelet_api::Running;
use crate::task_mode::pod::is_over;
use entry::Entry;
use launch::Launched;
use questions::Questions;

use crate::identity::Identity;

/// How often things are looked at that wait for their time.
const TICK: Duration = Duration::from_millis(200);

/// What a request that was under way came to.
#[derive(Debug)]
enum Done {
    /// A status was stored: the pod as it is now.
    Stored(String, Box<Result<Pod, WriteError>>),
    /// A deleted pod was removed.
    Removed(String, Result<(), WriteError>),
    /// Pods were launched on offers of one agent.
    Launched(Vec<(String, Launched)>),
    /// EndpointSlices were written, or not.
    Endpoints,
    /// Offers have been collected for long enough.
    Collected,
    /// Offers were asked for, or no more of them.
    Appetite(bool, CallOutcome),
}

/// Everything the framework knows.
pub(crate) struct Framework {
    config: Config,
    cluster: Cluster,
    scheduler: Scheduler,
    framework_id: FrameworkId,
    /// By uid.
    entries: BTreeMap<String, Entry>,
    /// Uids seen since the watch of pods started anew, until it is complete.
    listed: Option<BTreeSet<String>>,
    copies: Copies,
    agents: watch::Receiver<Arc<Agents>>,
    questions: Questions,
    /// Containers by their tasks.
    running: Running,
    /// Tasks of pods that nobody knows, and when they were first seen.
    strangers: BTreeMap<String, updates::Stranger>,
    offers: offers::Appetite,
    endpoints: endpoints::Endpoints,
    metrics: Metrics,
    done: mpsc::UnboundedSender<Done>,
    is_subscribed: bool,
}

/// What a [`Framework`] is made of.
pub(crate) struct Parts {
    pub(crate) config: Config,
    pub(crate) cluster: Cluster,
    pub(crate) copies: Copies,
    pub(crate) metrics: Metrics,
    pub(crate) agents: watch::Receiver<Arc<Agents>>,
    /// Told to whoever needs it.
    pub(crate) framework_id: watch::Sender<Option<FrameworkId>>,
    pub(crate) running: Running,
}

/// Runs until the master ends the framework for good.
///
/// `pods` is the watch of all pods. Nothing is said to the master before every pod is known: otherwise their tasks would
/// look like strangers.
///
/// # Errors
/// The framework was refused, removed or taken over, with what to do about it.
pub(crate) async fn run(
    parts: Parts,
    mut identity: Identity,
    mut pods: impl futures_util::Stream<Item = watcher::Result<watcher::Event<Pod>>> + Unpin,
    start: impl FnOnce(Option<FrameworkId>) -> Result<(Scheduler, Notices), RunError>,
) -> Result<(), RunError> {
    let mut early = Vec::new();
    loop {
        match pods.next().await {
            Some(Ok(event)) => {
                let is_complete = matches!(event, watcher::Event::InitDone);
                early.push(event);
                if is_complete {
                    break;
                }
            }
            Some(Err(error)) => tracing::warn!(%error, "cannot list the pods"),
            None => return Err(RunError::Watch),
        }
    }
    let (scheduler, mut notices) = start(identity.framework_id())?;
    #[expect(
        clippy::disallowed_methods,
        reason = "requests report here, and there is at most one for each pod"
    )]
    let (done, mut results) = mpsc::unbounded_channel();
    let mut framework = Framework {
        config: parts.config,
        cluster: parts.cluster,
        scheduler,
        framework_id: identity.framework_id().unwrap_or_default(),
        entries: BTreeMap::new(),
        listed: None,
        copies: parts.copies,
        agents: parts.agents,
        questions: Questions::default(),
        running: parts.running,
        strangers: BTreeMap::new(),
        offers: offers::Appetite::default(),
        endpoints: endpoints::Endpoints::default(),
        metrics: parts.metrics,
        done,
        is_subscribed: false,
    };
    for event in early {
        framework.pod_event(event);
    }
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let progress = seams::stalls::event_loop("the framework's event loop");
    loop {
        progress.renew();
        tokio::select! {
            event = pods.next() => match event {
                Some(Ok(event)) => framework.pod_event(event),
                Some(Err(error)) => tracing::warn!(%error, "the pod watch failed; restarting it"),
                None => return Err(RunError::Watch),
            },
            notice = notices.next() => match notice {
                Some(Notice::Subscribed { framework_id, master, again, .. }) => {
                    identity.keep(&framework_id).await?;
                    parts.framework_id.send_replace(Some(framework_id.clone()));
                    tracing::info!(%framework_id, master, again, "subscribed");
                    framework.subscribed(framework_id);
                }
                Some(Notice::Disconnected { master, reason }) => {
                    tracing::info!(master, reason, "disconnected from the master; pods keep running");
                    framework.is_subscribed = false;
                    framework.metrics.subscribed.set(0);
                    framework.drop_offers();
                }
                Some(Notice::Event(event)) => framework.mesos_event(*event),
                Some(Notice::Ended { reason }) => return Err(identity.ended(reason)),
                None => return Err(identity.ended("the subscription ended".to_owned())),
            },
            Some(result) = results.recv() => framework.finished(result),
            _ = ticks.tick() => framework.tick(),
        }
    }
}

impl Framework {
    fn mesos_event(&mut self, mut event: proto::v1::scheduler::Event) {
        match event.r#type() {
            event::Type::Offers => self.offered(event.offers.take().unwrap_or_default().offers),
            event::Type::Update => {
                if let Some(update) = event.update.take() {
                    self.updated(update.status);
                }
            }
            event::Type::Rescind => {
                if let Some(rescind) = event.rescind {
                    self.rescinded(&rescind.offer_id);
                }
            }
            event::Type::InverseOffers => {
                // A drain tells the same to the nodes; nothing is promised here.
                tracing::info!("a machine is going down for maintenance");
            }
            kind => tracing::debug!(event = kind.as_str_name(), "nothing to do"),
        }
    }

    fn finished(&mut self, done: Done) {
        match done {
            Done::Stored(uid, result) => self.status_stored(&uid, *result),
            Done::Removed(uid, result) => self.removed(&uid, result),
            Done::Launched(results) => {
                for (uid, launched) in results {
                    self.launched(&uid, launched);
                }
            }
            Done::Endpoints => self.endpoints_written(),
            Done::Collected => self.place_all(),
            Done::Appetite(is_hungry, outcome) => self.appetite_told(is_hungry, &outcome),
        }
    }

    fn tick(&mut self) {
        let due: Vec<String> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.is_due())
            .map(|(uid, _)| uid.clone())
            .collect();
        for uid in due {
            self.consider(&uid);
        }
        self.ask();
        self.end_strangers();
        self.explain_waiting();
        self.keep_endpoints();
        self.count_pods();
    }

    fn count_pods(&self) {
        let (mut waiting, mut launching, mut running, mut over) = (0, 0, 0, 0);
        for entry in self.entries.values().filter(|entry| !entry.is_gone) {
            let is_running = entry
                .reports
                .values()
                .any(|report| report.state() == TaskState::TaskRunning);
            *match () {
                () if is_over(&entry.pod) => &mut over,
                () if is_running => &mut running,
                () if entry.waits_since.is_some() || entry.intent.is_none() => &mut waiting,
                () => &mut launching,
            } += 1;
        }
        for (state, count) in [
            ("waiting", waiting),
            ("launching", launching),
            ("running", running),
            ("over", over),
        ] {
            self.metrics.set_pods(state, count);
        }
    }

    /// Runs a request and reports what it came to.
    fn spawn(&self, request: impl Future<Output = Done> + Send + 'static) {
        let done = self.done.clone();
        seams::spawn(async move {
            tokio::select! {
                biased;
                // A process that has lost the Lease must not continue to write.
                () = done.closed() => {}
                result = request => drop(done.send(result)),
            }
        });
    }
}
