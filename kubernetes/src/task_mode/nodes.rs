//! One Node for each agent, kept true: capacity, labels, conditions, and the Lease by which the control plane knows that it lives.
//!
//! While no master leads nothing is known anew: Leases of nodes that were ready are renewed all the same, so that the control plane
//! takes no pod away, and the condition `MesosMasterConnected` tells the truth.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::iter;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::{
    DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeStatus, NodeSystemInfo,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::reflector::Store;
use seams::{Peek, Seams};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use crate::agents::{Agent, Agents};
use crate::cluster::{Cluster, MANAGER, WriteError, limited};
use crate::config::Config;
use crate::listing::{give_up_dead, list_agents, operator};
use crate::names::{AGENT, NODE_LABEL};
use crate::quantity;
use crate::task_mode::conditions::{Condition, set};
use crate::task_mode::pod::status::whole_seconds;

/// Namespace in which the control plane looks for the Leases of nodes.
const LEASES: &str = "kube-node-lease";
/// As kubelets do: the control plane gives a node up after 40 s.
const LEASE_SECONDS: i32 = 40;
const RENEW_EVERY: Duration = Duration::from_secs(10);
/// Pods that a node says it takes; the agent's resources are the limit.
const PODS: &str = "1000";
/// Makes the API server pass exec on as it came, instead of translating it into a protocol that has died out elsewhere.
const WEBSOCKETS: &str = "ExtendWebSocketsToKubelet";
/// Nodes written at the same time.
const WRITES: usize = 16;

/// Keeps the nodes.
pub(crate) struct Nodes {
    pub(crate) cluster: Cluster,
    pub(crate) config: Config,
    pub(crate) seams: Seams,
    /// What the API server has.
    pub(crate) stored: Store<Node>,
    /// Where the agents are published.
    pub(crate) agents: watch::Sender<Arc<Agents>>,
}

/// What is written of a node.
#[derive(Clone, Debug, PartialEq)]
struct Written {
    agent_id: Option<String>,
    labels: BTreeMap<String, String>,
    status: NodeStatus,
}

impl Nodes {
    /// Runs until the task is dropped.
    pub(crate) async fn run(self) {
        let (alive, to_renew) = watch::channel(self.ready_before());
        tokio::join!(self.follow_agents(alive), self.renew_leases(to_renew));
    }

    /// Renews the Leases of the nodes that are alive, however long a list of agents takes to arrive.
    async fn renew_leases(&self, alive: watch::Receiver<BTreeSet<String>>) {
        let mut ticks = interval(RENEW_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let names = alive.peek().clone();
            self.renew(&names).await;
        }
    }

    async fn follow_agents(&self, alive: watch::Sender<BTreeSet<String>>) {
        let operator = operator(&self.config, self.seams.clone());
        let mut ticks = interval(self.config.agents_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut written: BTreeMap<String, Written> = BTreeMap::new();
        let mut given_up: BTreeSet<String> = BTreeSet::new();
        loop {
            ticks.tick().await;
            let is_connected = match list_agents(&operator).await {
                Ok(agents) => {
                    alive.send_replace(agents.iter().map(|agent| agent.host.node.clone()).collect());
                    self.agents.send_if_modified(|known| {
                        let is_other = **known != agents;
                        if is_other {
                            *known = Arc::new(agents);
                        }
                        is_other
                    });
                    true
                }
                Err(error) => {
                    tracing::info!(%error, "cannot refresh the agent list");
                    false
                }
            };
            self.write(is_connected, &mut written).await;
            if is_connected {
                let agents = Arc::clone(&self.agents.peek());
                give_up_dead(&self.stored, &agents, &operator, &mut given_up).await;
            }
        }
    }

    /// Nodes that an earlier process of ours left ready.
    fn ready_before(&self) -> BTreeSet<String> {
        let stored = self.stored.state();
        let ready = stored.iter().filter(|node| has_condition(node, "Ready"));
        ready.filter_map(|node| node.metadata.name.clone()).collect()
    }

    /// Writes every node that differs from what was written last, or that somebody removed.
    async fn write(&self, is_connected: bool, written: &mut BTreeMap<String, Written>) {
        let agents = Arc::clone(&self.agents.peek());
        let stored: BTreeMap<String, Arc<Node>> = self
            .stored
            .state()
            .into_iter()
            .filter_map(|node| Some((node.metadata.name.clone()?, node)))
            .collect();
        let now = whole_seconds(Timestamp::now());
        let mut wanted = BTreeMap::new();
        for agent in agents.active_last() {
            let node = stored.get(&agent.host.node);
            wanted.insert(agent.host.node.clone(), self.wanted(agent, node, is_connected, &now));
        }
        if is_connected {
            // Of agents that are away, readiness is all there is to say.
            for (name, node) in stored.iter().filter(|(name, _)| agents.of_node(name).is_none()) {
                wanted.insert(name.clone(), away(node, &now));
            }
        }
        let changed = wanted
            .into_iter()
            .filter(|(name, wanted)| written.get(name) != Some(wanted) || !stored.contains_key(name));
        let changed: Vec<(String, Written)> = changed.collect();
        let results: Vec<(String, Written, Result<(), WriteError>)> = iter(changed)
            .map(|(name, wanted)| {
                let cluster = self.cluster.clone();
                async move {
                    let result = apply(&cluster, &name, &wanted).await;
                    (name, wanted, result)
                }
            })
            .buffer_unordered(WRITES)
            .collect()
            .await;
        for (name, wanted, result) in results {
            match result {
                Ok(()) => drop(written.insert(name, wanted)),
                Err(error) => tracing::warn!(node = name, %error, "cannot write a Node"),
            }
        }
    }

    fn wanted(&self, agent: &Agent, stored: Option<&Arc<Node>>, is_connected: bool, now: &Time) -> Written {
        let mut labels = agent.labels.clone();
        let arch = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        for (key, value) in [
            ("kubernetes.io/hostname", agent.host.node.as_str()),
            ("kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", arch),
            (NODE_LABEL, "agent"),
        ] {
            labels.insert(key.to_owned(), value.to_owned());
        }
        let mut conditions = conditions_of(stored);
        let ready = match agent.is_active {
            true => Condition::yes("Ready").because("AgentActive", "the agent accepts tasks"),
            false => Condition::no(
                "Ready",
                "AgentInactive",
                "the agent is deactivated, draining or disconnected",
            ),
        };
        let master = match is_connected {
            true => Condition::yes("MesosMasterConnected").because("MasterAnswers", ""),
            false => Condition::no(
                "MesosMasterConnected",
                "NoMaster",
                "no Mesos master is reachable; pods keep running",
            ),
        };
        let fine = |kind| Condition::no(kind, "AgentLimits", "");
        for condition in [
            ready,
            master,
            fine("MemoryPressure"),
            fine("DiskPressure"),
            fine("PIDPressure"),
        ] {
            set(&mut conditions, &condition, now);
        }
        let amounts = [
            ("cpu", quantity::cpus(agent.total.cpus)),
            ("memory", quantity::megabytes(agent.total.mem)),
            ("ephemeral-storage", quantity::megabytes(agent.total.disk)),
            (
                "pods",
                k8s_openapi::apimachinery::pkg::api::resource::Quantity(PODS.to_owned()),
            ),
        ];
        let capacity: BTreeMap<_, _> = amounts
            .into_iter()
            .map(|(name, amount)| (name.to_owned(), amount))
            .collect();
        let version = concat!("v", env!("CARGO_PKG_VERSION"), "-mesoraft").to_owned();
        let status = NodeStatus {
            // Where logs and exec are asked for: at this process, not at the agent.
            addresses: Some(vec![NodeAddress {
                address: self.config.kubelet.ip().to_string(),
                type_: "InternalIP".to_owned(),
            }]),
            allocatable: Some(capacity.clone()),
            capacity: Some(capacity),
            conditions,
            daemon_endpoints: Some(NodeDaemonEndpoints {
                kubelet_endpoint: Some(DaemonEndpoint {
                    port: i32::from(self.config.kubelet.port()),
                }),
            }),
            node_info: Some(NodeSystemInfo {
                architecture: arch.to_owned(),
                container_runtime_version: "mesos://1.11".to_owned(),
                kubelet_version: version,
                operating_system: "linux".to_owned(),
                os_image: "Mesos agent".to_owned(),
                machine_id: agent.id.clone(),
                system_uuid: agent.id.clone(),
                ..NodeSystemInfo::default()
            }),
            declared_features: Some(vec![WEBSOCKETS.to_owned()]),
            ..NodeStatus::default()
        };
        Written {
            agent_id: Some(agent.id.clone()),
            labels,
            status,
        }
    }

    async fn renew(&self, alive: &BTreeSet<String>) {
        let renewed = iter(alive.clone()).map(|name| renew(self.cluster.clone(), name));
        renewed.buffer_unordered(WRITES).collect::<()>().await;
    }
}

/// Creates or changes the node; what others have written on it stays.
async fn apply(cluster: &Cluster, name: &str, wanted: &Written) -> Result<(), WriteError> {
    let api: Api<Node> = Api::all(cluster.client());
    let params = PatchParams::apply(MANAGER).force();
    if let Some(agent_id) = &wanted.agent_id {
        let node = Node {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                labels: Some(wanted.labels.clone()),
                annotations: Some([(AGENT.to_owned(), agent_id.clone())].into()),
                ..ObjectMeta::default()
            },
            ..Node::default()
        };
        limited(api.patch(name, &params, &Patch::Apply(&node))).await?;
    }
    let node = Node {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        },
        status: Some(wanted.status.clone()),
        ..Node::default()
    };
    limited(api.patch_status(name, &params, &Patch::Apply(&node)))
        .await
        .map(drop)
}

async fn renew(cluster: Cluster, name: String) {
    let api: Api<Lease> = cluster.in_namespace(LEASES);
    let lease = Lease {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec {
            holder_identity: Some(name.clone()),
            lease_duration_seconds: Some(LEASE_SECONDS),
            renew_time: Some(MicroTime(Timestamp::now())),
            ..LeaseSpec::default()
        }),
    };
    let params = PatchParams::apply(MANAGER).force();
    if let Err(error) = limited(api.patch(&name, &params, &Patch::Apply(&lease))).await {
        tracing::warn!(node = name, %error, "cannot renew the lease of a node");
    }
}

fn conditions_of(stored: Option<&Arc<Node>>) -> Option<Vec<NodeCondition>> {
    stored.and_then(|node| node.status.as_ref()?.conditions.clone())
}

fn has_condition(node: &Node, kind: &str) -> bool {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|it| it.type_ == kind && it.status == "True")
}

fn away(node: &Arc<Node>, now: &Time) -> Written {
    let mut conditions = conditions_of(Some(node));
    let ready = Condition::unknown("Ready", "AgentUnreachable", "the master has no connection to the agent");
    set(&mut conditions, &ready, now);
    Written {
        agent_id: None,
        labels: BTreeMap::new(),
        // All of it: what an apply leaves out is removed.
        status: NodeStatus {
            conditions,
            ..node.status.clone().unwrap_or_default()
        },
    }
}

#[cfg(test)]
mod tests {
    use client::{Encoding, Operator};

    use super::*;
    use crate::listing::OUT_OF_SERVICE;

    #[tokio::test]
    async fn an_agent_counts_as_given_up_only_while_its_node_has_the_taint() {
        let silent_master = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let masters = silent_master.local_addr().unwrap().to_string().parse().unwrap();
        let operator = Operator::new(&masters, Encoding::Protobuf, Seams::real());
        let (stored, mut writer) = kube::runtime::reflector::store();
        let node = serde_json::json!({
            "metadata": {"name": "n1", "annotations": {AGENT: "S1"}},
            "spec": {"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]},
        });
        let node: Node = serde_json::from_value(node).unwrap();
        writer.apply_watcher_event(&kube::runtime::watcher::Event::Apply(node));
        let mut given_up = ["S1".to_owned(), "S2".to_owned()].into();
        give_up_dead(&stored, &Agents::default(), &operator, &mut given_up).await;
        assert_eq!(given_up, ["S1".to_owned()].into());
    }
}
