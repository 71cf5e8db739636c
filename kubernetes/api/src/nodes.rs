//! The settings that the manager passes to a cluster's framework and nodes, through a ConfigMap.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Version;

/// The content of the ConfigMap. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodesConfig {
    /// Nodes of another version are replaced.
    pub release: NodeRelease,
    /// Includes servers that are down or still joining.
    pub api_servers: Vec<SocketAddr>,
    /// The manager signs the kubelets' serving certificates.
    #[serde(default)]
    pub signs_kubelets: bool,
}

impl NodesConfig {
    /// The ConfigMap's namespace.
    pub const NAMESPACE: &str = "kube-system";
    /// The ConfigMap's name.
    pub const NAME: &str = "mesoraft-nodes";
    /// The key of this value's JSON.
    pub const KEY: &str = "nodes.json";
    /// The key of the nodes' generation, a number. Nodes of another generation are replaced. Without the key it is 0.
    pub const GENERATION_KEY: &str = "generation";
    /// The label in which the framework publishes a node's generation.
    pub const GENERATION_LABEL: &str = "mesoraft/generation";
    /// A Node's annotation with the ports that no Service may have at its address, such as `22/TCP,31000-32000`.
    pub const TAKEN_PORTS: &str = "mesoraft/taken-ports";
    /// How long an address that is withdrawn from a LoadBalancer Service keeps working.
    pub const WITHDRAWAL_GRACE: Duration = Duration::from_secs(30);
    /// The CPU that a node's own task needs, in thousandths.
    pub const NODE_MILLICORES: u64 = 100;
    /// Its memory.
    pub const NODE_MEGABYTES: u64 = 384;
}

/// The programs of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRelease {
    /// The version of kubelet and kube-proxy.
    pub version: Version,
    /// A file is served at `BASE_URL/SHA256/NAME`.
    pub base_url: String,
    /// The SHA-256 of each file in hex, by name.
    pub files: BTreeMap<String, String>,
}

impl NodeRelease {
    /// The names of the files.
    pub const FILES: [&str; 3] = ["kubelet", "kube-proxy", Self::CNI_PLUGINS];
    /// The only file that is not an executable.
    pub const CNI_PLUGINS: &str = "cni-plugins.tgz";
}

/// The exit of a node's kubelet or kube-proxy, until the program stays up again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramExit {
    /// `kubelet` or `kube-proxy`.
    pub program: String,
    /// `None` if a signal has ended it.
    pub code: Option<i32>,
}

impl ProgramExit {
    /// The Node's annotation with this value as JSON.
    pub const ANNOTATION: &str = "mesoraft/exit";

    /// An exit of this program.
    pub fn new(program: &str, code: Option<i32>) -> ProgramExit {
        ProgramExit {
            program: program.to_owned(),
            code,
        }
    }
}
