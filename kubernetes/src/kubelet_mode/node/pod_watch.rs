//! Watches the pods of this node with the kubelet's credentials. Pods start and end without it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::runtime::watcher::{self, Event};
use seams::Recurring;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::HOME;
use super::pod_state::PodState;
use crate::pod::uid;

const RETRY_MIN: Duration = Duration::from_secs(1);
/// Thousands of nodes must not keep a recovering API server busy.
const RETRY_MAX: Duration = Duration::from_secs(30);
const EVENTS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct PodWatch {
    worker: JoinSet<()>,
    events: Option<mpsc::Receiver<Event<Pod>>>,
    /// State and priority, by the API server's uid.
    pods: BTreeMap<String, (PodState, i32)>,
    /// The uids of the list that is being received.
    listed: BTreeSet<String>,
    has_listed: bool,
}

impl PodWatch {
    /// Starts to watch, once.
    pub(super) fn start(&mut self, node: &str) {
        if self.events.is_none() {
            let (sender, events) = mpsc::channel(EVENTS_MAX);
            self.worker.spawn(keep_watching(node.to_owned(), sender));
            self.events = Some(events);
        }
    }

    /// Waits for one change. Cancel safe.
    pub(super) async fn changed(&mut self) -> Option<()> {
        let event = self.events.as_mut()?.recv().await?;
        self.apply(event);
        Some(())
    }

    pub(super) fn apply(&mut self, event: Event<Pod>) {
        match event {
            Event::Init => self.listed.clear(),
            Event::InitApply(pod) => {
                self.listed.insert(uid(&pod).to_owned());
                self.apply(Event::Apply(pod));
            }
            Event::InitDone => {
                self.pods.retain(|uid, _| self.listed.contains(uid));
                self.has_listed = true;
            }
            Event::Apply(pod) => {
                let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
                self.pods.insert(uid(&pod).to_owned(), (PodState::of(&pod), priority));
            }
            Event::Delete(pod) => drop(self.pods.remove(uid(&pod))),
        }
    }

    pub(super) fn get(&self, uid: &str) -> Option<&(PodState, i32)> {
        self.pods.get(uid)
    }

    /// Whether a pod that [`Self::get`] lacks is known not to be on this node.
    pub(super) fn has_listed(&self) -> bool {
        self.has_listed
    }
}

async fn keep_watching(node: String, events: mpsc::Sender<Event<Pod>>) {
    let (mut pause, mut trouble) = (RETRY_MIN, Recurring::default());
    loop {
        let started = Instant::now();
        if let Err(error) = watch(&node, &events).await
            && trouble.is_due(Instant::now())
        {
            tracing::warn!(%error, "cannot watch pods; their tasks show the last known state");
        }
        pause = if started.elapsed() > RETRY_MAX {
            RETRY_MIN
        } else {
            RETRY_MAX.min(pause * 2)
        };
        sleep(pause).await;
    }
}

/// Ends at the first error, so that the next attempt reads the certificate again, which the kubelet rotates.
async fn watch(node: &str, events: &mpsc::Sender<Event<Pod>>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let cluster = crate::connect(Some(&Path::new(HOME).join("kubeconfig")), false).await?;
    let here = crate::copies::watch_config().fields(&format!("spec.nodeName={node}"));
    let mut stream = watcher::watcher(Api::<Pod>::all(cluster.client()), here).boxed();
    while let Some(event) = stream.try_next().await? {
        events.send(event).await?;
    }
    Ok(())
}
