//! What framework and node executor tell each other, as JSON. They may be of different releases: a new field needs a default.
//!
//! Mesos may lose messages, so each one states a fact that can be repeated.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use bytes::Bytes;
use kubernetes_api::{NodesConfig, ProgramExit};
use serde::{Deserialize, Serialize};

/// Megabytes of the node's task that pods cannot use: they are for executor, kubelet and kube-proxy. Without this gap one greedy
/// pod would take the whole container over its limit, and the agent would end the node.
pub(crate) const DAEMONS_MEGABYTES: u64 = 256;
/// Megabytes of the node's task. The rest is for the pause containers, and for pods whose task is still on its way.
pub(crate) const NODE_MEGABYTES: u64 = NodesConfig::NODE_MEGABYTES;
/// Thousandths of a core of the node's task.
pub(crate) const NODE_MILLICORES: u64 = NodesConfig::NODE_MILLICORES;

/// The programs of a node, as its machine has them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePrograms {
    /// A path, or a name in `PATH`.
    pub kubelet: String,
    /// The same; `None` where the pod network implements Services itself.
    pub kube_proxy: Option<String>,
    /// Socket of the container runtime.
    pub runtime_socket: PathBuf,
}

/// The data of a task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Assignment {
    Node(Box<NodeSettings>),
    Pod(Share),
}

/// What a node is started with. It is stored in the masters' log, so it holds no secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeSettings {
    pub(crate) name: String,
    pub(crate) ip: String,
    /// How this executor was started. Every further task has to repeat it, even after the framework's flags have changed.
    pub(crate) command: String,
    pub(crate) programs: NodePrograms,
    pub(crate) cluster_dns: Vec<IpAddr>,
    /// The operator's KubeletConfiguration.
    pub(crate) kubelet_config: Option<String>,
    #[serde(default)]
    pub(crate) kubelet_flags: Vec<String>,
    pub(crate) kube_proxy_flags: Vec<String>,
    /// All that the agent has.
    pub(crate) agent_millicores: u64,
    pub(crate) agent_megabytes: u64,
    /// Intervals, both ends included. [`Order::Ports`] replaces them.
    #[serde(default)]
    pub(crate) agent_ports: Vec<(u64, u64)>,
    pub(crate) drain_seconds: u64,
    /// Every further task has to repeat its downloads, like the command.
    #[serde(default)]
    pub(crate) managed: Option<NodesConfig>,
}

/// What a task adds to the node for one pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Share {
    /// The uid by which the kubelet knows the pod.
    pub(crate) pod: String,
    /// Mesos guarantees the pod the sum over its tasks. That is less than its request while a resize is deferred.
    pub(crate) megabytes: u64,
    pub(crate) grace_seconds: u64,
    /// The pod's `spec.priority`.
    #[serde(default)]
    pub(crate) priority: i32,
}

/// From the framework.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Send a [`Report`].
    Report,
    /// No pod of an earlier node of this name is left, so the kubelet may start, and join with this kubeconfig.
    Join(String),
    /// The pods of these tasks are over.
    Release(Vec<String>),
    /// The pods of these tasks shrink: the tasks end at once, and a pod keeps its guarantee until its next task arrives.
    Shrink(Vec<String>),
    /// Whether pods may use free memory beyond their tasks. Otherwise they share one hard limit.
    Burst(bool),
    /// [`NodeSettings::agent_ports`].
    Ports(Vec<(u64, u64)>),
    /// Replaces the list in [`NodeSettings::managed`].
    ApiServers(Vec<SocketAddr>),
    /// End the node.
    Stop,
}

/// From the executor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// [`NodeSettings::command`].
    pub(crate) command: String,
    /// The kubelet was started at some time, so pods may run.
    pub(crate) is_started: bool,
    /// The kubelet runs and has its certificate.
    pub(crate) has_joined: bool,
    /// Why no pod can run, one sentence for each thing.
    pub(crate) problems: Vec<String>,
    #[serde(default)]
    pub(crate) exit: Option<ProgramExit>,
    /// Why only pods with `hostNetwork` can. That is how most pod networks are installed.
    pub(crate) network_problem: Option<String>,
    /// The mode in force. `None` from an executor that knows neither [`Order::Burst`], [`Order::Ports`] nor [`Order::Shrink`].
    #[serde(default)]
    pub(crate) bursts: Option<bool>,
    /// [`NodeSettings::agent_ports`].
    #[serde(default)]
    pub(crate) ports: Vec<(u64, u64)>,
    /// [`NodeSettings::managed`].
    #[serde(default)]
    pub(crate) managed: Option<NodesConfig>,
    /// A Service has the node's address.
    #[serde(default)]
    pub(crate) is_published: bool,
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value)
        .expect("keys are strings, and paths were checked at the start")
        .into()
}
