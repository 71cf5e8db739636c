//! What the managers publish about themselves and their clusters. It contains no secrets.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};

use crate::Version;

/// A running manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manager {
    /// The IP address or name at which commands, agents and kubectl reach it.
    pub host: String,
    /// The port of its API.
    pub port: u16,
}

/// The summary of a cluster's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Until the control plane and the nodes have first been ready.
    Creating,
    /// The control plane is at full strength, and pods can start. Some nodes and add-ons can still be waited for.
    Ready,
    /// The API is served, but a member or a component is being repaired, or no pod can start.
    Degraded,
    /// etcd has no quorum, or no API server is ready.
    Unavailable,
    /// Until the control plane and the nodes have the new version, settings or keys.
    Upgrading,
    /// Until the control plane is at full strength again.
    Restoring,
    /// Until all reservations are released.
    Deleting,
}

impl Display for Phase {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.pad(&format!("{self:?}").to_lowercase())
    }
}

/// The state of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// The cluster's name.
    pub name: String,
    /// The summary.
    pub phase: Phase,
    /// During an upgrade, the new version.
    pub version: Version,
    /// The Mesos roles of its pods.
    pub roles: Vec<String>,
    /// The attributes that select its agents.
    pub attributes: BTreeMap<String, String>,
    /// The port on which every manager forwards to the API servers.
    pub api_port: u16,
    /// The framework of the control plane's tasks.
    pub control_plane_framework: String,
    /// The framework of the nodes and pods.
    pub nodes_framework: String,
    /// The number of members at full strength.
    pub wanted_members: usize,
    /// Includes members that join or leave.
    pub members: Vec<MemberStatus>,
    /// See [`Status::node_counts`].
    pub nodes: NodeCounts,
    /// When the current certificates expire, in seconds since the Unix epoch.
    pub certificates_expire: u64,
    /// The unfinished steps.
    pub waits: Vec<Wait>,
    /// Empty in the records of release 0.3.0.
    #[serde(default)]
    pub details: crate::Details,
}

/// One control plane machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The id of its agent.
    pub agent_id: String,
    /// The agent's hostname.
    pub hostname: String,
    /// The agent's address.
    pub ip: String,
    /// `joining`, `voter` or `retired`.
    pub role: String,
    /// Empty for a retired member.
    pub components: Vec<ComponentStatus>,
}

/// One program of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentStatus {
    /// Such as `etcd`.
    pub name: String,
    /// Its task, if it has one.
    pub task_id: Option<String>,
    /// Whether it passes its health check.
    pub healthy: bool,
}

/// The nodes of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCounts {
    /// The agents that should be nodes, including unreachable ones.
    pub wanted: usize,
    /// Those that accept pods, or lack only the operator's own pod network.
    pub ready: usize,
    /// Those whose kubelet has the cluster's version.
    pub current: usize,
}

/// An unfinished step. It reads as "waiting for `subject`: `reason`".
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// Such as `etcd on host1`.
    pub subject: String,
    /// The cause, and the remedy if an operator has to act.
    pub reason: String,
}

impl Wait {
    /// A wait for `subject`.
    pub fn new(subject: impl Into<String>, reason: impl Into<String>) -> Wait {
        Wait {
            subject: subject.into(),
            reason: reason.into(),
        }
    }
}
