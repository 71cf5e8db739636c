//! Reports conflicts and overlaps, with the kubelet's permissions: on the Node, and in events on the Services.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Event, Node};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use kubernetes_api::NodesConfig;
use seams::PeekAndUpdate;
use seams::Recurring;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::claims::{Claim, Claims};
use super::{Error, Port, RETRY, Ranges, connect};
use crate::cluster::{MANAGER, limited};

const CONDITION: &str = "MesosPortConflict";
const REMEDY: &str = "Give the Service a port outside the agents' ranges, and set kube-apiserver's \
                      --service-node-port-range so that it does not overlap them";
/// The condition names this many ports.
const LISTED_MAX: usize = 5;
/// etcd, masters, agents and API servers. These stay taken while their programs restart, because nothing could withdraw
/// a Service that has captured them.
const RESERVED: [&str; 6] = ["2379/TCP", "2380/TCP", "5050/TCP", "5051/TCP", "5150/TCP", "6443/TCP"];
/// With more listeners, all ports count as taken, so that the annotation stays small.
const LISTENERS_MAX: usize = 2000;

/// The value of [`NodesConfig::TAKEN_PORTS`].
pub(super) fn taken(ranges: &Ranges, listening: &BTreeSet<Port>) -> String {
    let outside = listening.iter().filter(|port| !ranges.contains(**port));
    let mut items = BTreeSet::from_iter(outside.map(|port| port.to_string().to_uppercase()));
    if items.len() > LISTENERS_MAX {
        return "1-65535".to_owned();
    }
    items.extend(RESERVED.map(str::to_owned));
    items.extend(ranges.0.iter().map(|(first, last)| format!("{first}-{last}")));
    Vec::from_iter(items).join(",")
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Status {
    /// See [`taken`]; `None` before the first scan.
    pub(super) taken: Option<String>,
    /// A process listens on these ports.
    pub(super) conflicts: Claims,
    /// Mesos may give these to a task.
    pub(super) overlaps: Claims,
    /// Whether the rules are in force; `None` before the first attempt.
    pub(super) rules: Option<Result<(), String>>,
}

impl Status {
    /// Status, reason and message.
    fn condition(&self) -> (&'static str, &'static str, String) {
        if let Some(Err(problem)) = &self.rules {
            (
                "Unknown",
                "Unprotected",
                format!("a Service on one of the agent's ports can take a Mesos task's traffic: {problem}"),
            )
        } else if !self.conflicts.is_empty() {
            (
                "True",
                "PortInUse",
                format!(
                    "processes on this node get the traffic for {}. {REMEDY}",
                    list(&self.conflicts)
                ),
            )
        } else if !self.overlaps.is_empty() {
            (
                "False",
                "RangesOverlap",
                format!("Mesos may give a task {}. {REMEDY}", list(&self.overlaps)),
            )
        } else {
            (
                "False",
                "NoOverlap",
                "no Service uses a port of the Mesos agent".to_owned(),
            )
        }
    }
}

fn list(claims: &Claims) -> String {
    let describe = |it: &Claim| format!("port {} of the Service {}/{}", it.port, it.namespace, it.name);
    let more = (claims.len() > LISTED_MAX).then(|| "and others".to_owned());
    claims
        .iter()
        .take(LISTED_MAX)
        .map(describe)
        .chain(more)
        .collect::<Vec<_>>()
        .join(", ")
}

pub(super) async fn publish(node: String, mut status: watch::Receiver<Status>) {
    let (mut reporter, mut trouble) = (
        Reporter {
            node,
            ..Reporter::default()
        },
        Recurring::default(),
    );
    while status.changed().await.is_ok() {
        let current = status.peek_and_update().clone();
        if let Err(error) = reporter.report(&current).await {
            if trouble.is_due(Instant::now()) {
                tracing::warn!(%error, condition = current.condition().2, "cannot report on port conflicts; retrying");
            }
            sleep(RETRY).await;
            status.mark_changed();
        }
    }
}

#[derive(Default)]
struct Reporter {
    node: String,
    /// The message of the stored condition.
    message: String,
    taken: Option<String>,
    /// The claims that have their event, and whether it is about a conflict.
    announced: BTreeSet<(Claim, bool)>,
}

impl Reporter {
    async fn report(&mut self, current: &Status) -> Result<(), Error> {
        let client = connect().await?;
        let (status, reason, message) = current.condition();
        if message != self.message {
            let now = Time(Timestamp::now());
            let patch = Patch::Strategic(json!({"status": {"conditions": [{
                "type": CONDITION, "status": status, "reason": reason, "message": message,
                "lastTransitionTime": now, "lastHeartbeatTime": now,
            }]}}));
            limited(Api::<Node>::all(client.clone()).patch_status(&self.node, &PatchParams::default(), &patch)).await?;
            tracing::info!(reason, "{message}");
            self.message = message;
        }
        if current.taken != self.taken {
            let patch = Patch::Merge(json!({"metadata": {"annotations": {NodesConfig::TAKEN_PORTS: current.taken}}}));
            limited(Api::<Node>::all(client.clone()).patch(&self.node, &PatchParams::default(), &patch)).await?;
            self.taken.clone_from(&current.taken);
        }
        let conflicts = current.conflicts.iter().map(|claim| (claim.clone(), true));
        let due: BTreeSet<_> = conflicts
            .chain(current.overlaps.iter().map(|claim| (claim.clone(), false)))
            .collect();
        self.announced.retain(|it| due.contains(it));
        for (claim, is_conflict) in &due - &self.announced {
            self.announce(client.clone(), &claim, is_conflict).await?;
            self.announced.insert((claim, is_conflict));
        }
        Ok(())
    }

    async fn announce(&self, client: Client, claim: &Claim, is_conflict: bool) -> Result<(), Error> {
        let Claim {
            port,
            namespace,
            name,
            uid,
            ..
        } = claim;
        let (user, remedy) = match claim.is_outside {
            true => ("program", "Give the Service another port"),
            false => ("Mesos task", REMEDY),
        };
        let (reason, metadata, message) = if is_conflict {
            let message = format!("a {user} on the node {} uses port {port}", self.node);
            (CONDITION, json!({"generateName": format!("{name}-")}), message)
        } else {
            // All nodes choose the same name, so only one event is stored.
            let metadata = json!({"name": format!("{uid}.{}.{}", port.number, port.protocol.name())});
            (
                "MesosPortOverlap",
                metadata,
                format!("Mesos agents offer port {port} to tasks"),
            )
        };
        let now = Time(Timestamp::now());
        let event: Event = serde_json::from_value(json!({
            "metadata": metadata,
            "involvedObject": {"apiVersion": "v1", "kind": "Service", "namespace": namespace, "name": name, "uid": uid},
            "type": "Warning", "reason": reason, "message": format!("{message}. {remedy}"),
            "source": {"component": MANAGER, "host": self.node},
            "count": 1, "firstTimestamp": now, "lastTimestamp": now,
        }))?;
        let create = async {
            match Api::namespaced(client, namespace)
                .create(&PostParams::default(), &event)
                .await
            {
                Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
                created => created.map(drop),
            }
        };
        Ok(limited(create).await?)
    }
}
