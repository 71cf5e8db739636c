//! The configuration of one replica, and the rules its values must keep.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::NodeId;
use crate::error::ConfigError;
use crate::status::repair::Repair;
use crate::storage::log_store::{MemoryStore, NodeRecord};

/// How fast the replicas notice that the leader is silent, at best.
///
/// A leader is replaced when a majority has not heard from it for `election_max + election_min`. Measured round trips, jitter and
/// sync times are added to that, so the defaults suit any network and disk; longer timers make the replicas tolerate longer pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timers {
    /// Interval at which a follower checks on the leader. Default: 15 ms.
    pub heartbeat: Duration,
    /// The part of the silence that only the follower that asks for an election waits for. Default: 50 ms.
    pub election_min: Duration,
    /// The part that a majority waits for; no leader is replaced for a shorter silence. Default: 100 ms.
    pub election_max: Duration,
}

impl Timers {
    /// The defaults.
    pub const LAN: Timers = Timers {
        heartbeat: Duration::from_millis(15),
        election_min: Duration::from_millis(50),
        election_max: Duration::from_millis(100),
    };
}

impl Default for Timers {
    fn default() -> Self {
        Self::LAN
    }
}

/// What a replica says of its program.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Support {
    /// The version up to which it understands everything.
    pub version: u32,
    /// The program's own version, for people; empty if it does not say.
    pub program: String,
    /// Which of the settings that all members should share are set, as words in any order; `None` if it does not say. Whoever
    /// lacks one that a member has cannot join, and the leader tells of members that differ.
    pub settings: Option<String>,
}

/// The configuration of one replica.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// This replica's id; must be a key of `initial_members` unless `join` names somebody.
    pub node_id: NodeId,
    /// The cluster's name. Replicas and data directories of another name are refused.
    pub cluster_name: String,
    /// Where log and snapshots are kept; `None` keeps them in memory, which is for tests and simulation only.
    pub data_dir: Option<PathBuf>,
    /// With `data_dir: None`, what stands in for the disk: a replica started again with the same store finds its log.
    pub memory_store: Option<MemoryStore>,
    /// Where peers connect to. Port 0 takes a free port.
    pub listen: SocketAddr,
    /// The `host:port` under which the others reach this replica.
    pub advertise: String,
    /// The members of a new cluster, id to `host:port`; the same on each. Not looked at once the cluster exists.
    pub initial_members: BTreeMap<NodeId, String>,
    /// What the members of a new cluster have to agree on besides themselves, in any words: a cluster is not founded while one
    /// of them says something else. Not looked at once the cluster exists.
    pub founding_terms: String,
    /// `host:port` of members of an existing cluster, which this replica joins; one that answers is enough. With it, this
    /// replica never bootstraps a cluster, and `initial_members` are only further addresses.
    pub join: Vec<String>,
    /// What this replica's program supports, for the others. Default: version 0.
    pub support: Support,
    /// Where the program around this replica serves its clients, as the others are told in a roll call. Default: nowhere.
    pub client_address: Option<String>,
    /// Heartbeat and election timers.
    pub timers: Timers,
    /// Entries between two snapshots. Default: 50,000.
    pub snapshot_every: u64,
    /// The most bytes of commands between two snapshots, whatever the number of entries. Default: 256 MiB. The log is also
    /// in memory, so this bounds both. A small state gets fewer, and while little is written, an eighth counts.
    pub snapshot_every_bytes: u64,
    /// The most bytes of commands kept behind a snapshot, for a large state or a member that lags. Default: 64 MiB.
    pub bytes_kept: u64,
    /// Entries kept behind a snapshot for followers that lag a little. Default: 10,000.
    pub entries_kept: u64,
    /// For how long a proposal may be on its way before its proposer is told `Unknown`. Default: 5 s.
    pub propose_timeout: Duration,
    /// For how long a linearizable read may wait. Default: 5 s.
    pub read_timeout: Duration,
    /// Whether a broken connection to the leader starts an election at once. Default: true.
    pub takeover_on_disconnect: bool,
    /// Joins without asking for a vote.
    pub is_learner: bool,
    /// Joins as a learner that may replace a dead voter.
    pub is_spare: bool,
    /// The fault domain. A spare in the dead voter's is preferred.
    pub zone: String,
    /// While this replica leads: how long a voter may be dead before a spare replaces it.
    pub replace_voter_after: Duration,
    /// The first [description](crate::ReplicatedLog::describe), so that no survey misses it.
    pub description: Option<String>,
    /// Without it, a damaged or lost data directory is a [`crate::StartError`].
    pub repair: Option<Repair>,
    /// Makes this member one of the [holders of the version](crate::ReplicatedLog::version_holders), until it starts without.
    pub holds_version: bool,
}

impl ReplicaConfig {
    /// The hosts behind [`ReplicaConfig::join`], where one name may stand for all members.
    pub(crate) async fn join_endpoints(&self, seams: &seams::Seams) -> Vec<String> {
        seams::address::expand(&*seams.network, &self.join).await
    }

    pub(crate) fn is_join_endpoint(&self, address: &str) -> bool {
        self.join
            .iter()
            .any(|it| it == address || *it == seams::address::authority(address))
    }

    /// The default of `replace_voter_after`.
    pub const REPLACE_VOTER_AFTER: Duration = Duration::from_secs(600);

    pub(crate) fn node(&self) -> NodeRecord {
        NodeRecord {
            node_id: self.node_id,
            cluster_name: self.cluster_name.clone(),
        }
    }

    /// A replica of a new or existing cluster with the default values.
    pub fn new(node_id: NodeId, cluster_name: impl Into<String>, listen: SocketAddr) -> Self {
        ReplicaConfig {
            node_id,
            cluster_name: cluster_name.into(),
            data_dir: None,
            memory_store: None,
            listen,
            advertise: listen.to_string(),
            initial_members: BTreeMap::new(),
            founding_terms: String::new(),
            join: Vec::new(),
            support: Support::default(),
            client_address: None,
            timers: Timers::default(),
            snapshot_every: 50_000,
            snapshot_every_bytes: 256 << 20,
            bytes_kept: 64 << 20,
            entries_kept: 10_000,
            propose_timeout: Duration::from_secs(5),
            read_timeout: Duration::from_secs(5),
            takeover_on_disconnect: true,
            is_learner: false,
            is_spare: false,
            zone: String::new(),
            replace_voter_after: Self::REPLACE_VOTER_AFTER,
            description: None,
            repair: None,
            holds_version: false,
        }
    }

    /// Checks each value and how they relate; the error names the value and why it is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let timers = &self.timers;
        if self.cluster_name.is_empty() {
            return Err(ConfigError("cluster_name is empty".into()));
        }
        if self.advertise.is_empty() {
            return Err(ConfigError(
                "advertise is empty: the other members need an address".into(),
            ));
        }
        if self.join.is_empty() && !self.initial_members.contains_key(&self.node_id) {
            return Err(ConfigError(format!(
                "node_id {} is not among initial_members {:?}",
                self.node_id,
                self.initial_members.keys().collect::<Vec<_>>()
            )));
        }
        if timers.heartbeat < Duration::from_millis(1) {
            return Err(ConfigError(format!("heartbeat {:?} is below 1ms", timers.heartbeat)));
        }
        if timers.heartbeat >= timers.election_min {
            return Err(ConfigError(format!(
                "heartbeat {:?} is not below election_min {:?}",
                timers.heartbeat, timers.election_min
            )));
        }
        if timers.election_min >= timers.election_max {
            return Err(ConfigError(format!(
                "election_min {:?} is not below election_max {:?}",
                timers.election_min, timers.election_max
            )));
        }
        if self.snapshot_every == 0 || self.snapshot_every_bytes == 0 {
            return Err(ConfigError(
                "snapshot_every and snapshot_every_bytes must be above 0".into(),
            ));
        }
        if self.propose_timeout.is_zero() || self.read_timeout.is_zero() {
            return Err(ConfigError("propose_timeout and read_timeout must be above 0".into()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> ReplicaConfig {
        let mut config = ReplicaConfig::new(1, "c", "127.0.0.1:1".parse().unwrap());
        config.initial_members = BTreeMap::from([(1, "127.0.0.1:1".to_owned())]);
        config
    }

    #[test]
    fn the_defaults_are_valid() {
        valid().validate().unwrap();
    }

    #[test]
    fn a_wrong_value_is_refused_by_name() {
        type Break = fn(&mut ReplicaConfig);
        let cases: [(Break, &str); 5] = [
            (|c| c.cluster_name.clear(), "cluster_name"),
            (|c| c.node_id = 9, "node_id 9"),
            (|c| c.timers.election_min = c.timers.election_max, "election_min"),
            (|c| c.timers.heartbeat = c.timers.election_min, "heartbeat"),
            (|c| c.snapshot_every = 0, "snapshot_every"),
        ];
        for (break_it, name) in cases {
            let mut config = valid();
            break_it(&mut config);
            let error = config.validate().unwrap_err().to_string();
            assert!(error.contains(name), "{error} does not name {name}");
        }
    }
}
