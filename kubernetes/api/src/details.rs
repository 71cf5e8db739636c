//! What a cluster's status says about its operations, databases and backups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Status;

impl Status {
    /// `None` while the Nodes cannot be listed.
    pub fn node_counts(&self) -> Option<crate::NodeCounts> {
        Some(self.nodes).filter(|it| it.wanted > 0 && !self.details.are_nodes_unknown)
    }

    /// The phase, as it is shown to people.
    pub fn phase(&self) -> String {
        let activity = self.details.activity.clone();
        activity.unwrap_or_else(|| self.phase.to_string())
    }
}

/// More about a cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// `updating`, `rotating` or `verifying`. It is shown in place of the phase.
    pub activity: Option<String>,
    /// The current step of an operation, such as `joining the nodes: 2 of 3`.
    pub progress: Option<String>,
    /// What each member has, such as `1 CPU, 3072 MB of memory, 8192 MB of disk`.
    pub member_size: String,
    /// One for each etcd that responds.
    pub databases: Vec<Database>,
    /// The number of programs that were killed for memory within the last day.
    pub memory_kills: usize,
    /// `None` if the active manager has no `--backup_dir`.
    pub backups: Option<Backups>,
    /// Why the last update was rolled back.
    pub rollback: Option<String>,
    /// Problems that no step waits for, each with its remedy.
    pub warnings: Vec<String>,
    /// The Nodes cannot be listed, so only their wanted number is known.
    pub are_nodes_unknown: bool,
    /// The addresses of the machines that know the keys because they have run a member, by agent id.
    pub member_hosts: BTreeMap<String, String>,
}

/// The database of one member's etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Database {
    /// The member's agent.
    pub agent_id: String,
    /// The size of the file, to which the quota applies.
    pub size_mb: u64,
    /// The part that holds objects and their history.
    pub used_mb: u64,
    /// Beyond it, etcd rejects writes.
    pub quota_mb: u64,
    /// `NOSPACE` or `CORRUPT`.
    pub alarms: Vec<String>,
}

impl std::fmt::Display for Database {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "{} of {} MB, {} in use",
            self.size_mb, self.quota_mb, self.used_mb
        )?;
        self.alarms.iter().try_for_each(|it| write!(formatter, ", alarm {it}"))
    }
}

impl Details {
    /// The database of the member on this agent.
    pub fn database(&self, agent_id: &str) -> Option<&Database> {
        self.databases.iter().find(|it| it.agent_id == agent_id)
    }
}

/// The scheduled backups of a cluster. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    /// The time between two backups.
    pub interval_seconds: u64,
    /// When the newest one in the active manager's directory was taken.
    pub newest: Option<u64>,
    /// When that manager began to back the cluster up.
    pub scheduled_since: u64,
    /// Why the last attempt failed.
    pub error: Option<String>,
}
