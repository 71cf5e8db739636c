//! The cluster as a whole: overview, masters, failovers, events.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Named, Time, Usage};

/// The cluster's resources at one time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub at: Time,
    pub resources: Vec<Usage>,
}

words! {
    /// How urgent a problem is.
    Severity {
        Critical = "critical",
        Warning = "warning",
    }
}

/// Something that needs an operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Problem {
    pub severity: Severity,
    pub text: String,
    /// What to do about it.
    pub advice: String,
    /// The path of the page with the details.
    pub page: String,
}

/// The leading master.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Leader {
    pub node_id: u64,
    /// `host:port` of its HTTP port.
    pub address: String,
    pub term: u64,
    pub since: Time,
}

/// The voting masters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Quorum {
    pub voters: usize,
    pub healthy: usize,
    pub needed: usize,
    /// How many more may fail without an outage.
    pub failure_tolerance: usize,
}

/// The masters as one of them sees them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Masters {
    /// The master that answered.
    pub node_id: u64,
    pub term: u64,
    pub cluster_version: u32,
    pub leader: Option<Leader>,
    pub quorum: Quorum,
    /// The most urgent first.
    pub problems: Vec<Problem>,
    pub masters: Vec<Master>,
    /// Newest first.
    pub leaderships: Vec<Failover>,
    /// Of the masters that respond.
    pub health: Vec<MasterHealth>,
    pub autopilot: Autopilot,
}

/// What `mesoraft autopilot` shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Autopilot {
    pub paused: bool,
    /// The next actions, or why there are none despite a fault.
    pub plan: Vec<String>,
    /// Oldest first.
    pub events: Vec<AutopilotEvent>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AutopilotEvent {
    pub at: Time,
    /// `None` for an operator.
    pub node_id: Option<u64>,
    pub action: String,
    pub reason: String,
}

/// One master's own measurements.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MasterHealth {
    pub node_id: u64,
    /// Recent time of one sync of its log.
    pub sync_micros: Option<u64>,
    /// To each other master that responds, by node id.
    pub round_trip_micros: BTreeMap<u64, u64>,
    /// The other masters, with the reason.
    pub unreachable: BTreeMap<u64, String>,
    /// When the first of its certificates and authorities expires.
    pub certificates_expire_at: Option<Time>,
}

words! {
    /// What a master does.
    MasterRole {
        Leader = "leader",
        Follower = "follower",
        Learner = "learner",
        /// It runs and knows no leader.
        Leaderless = "leaderless",
        Unreachable = "unreachable",
    }
}

/// One master. What it did not say is `None`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Master {
    pub node_id: u64,
    pub role: MasterRole,
    pub votes: bool,
    /// `host:port` of its HTTP port.
    pub address: Option<String>,
    pub raft_address: String,
    pub term: Option<u64>,
    pub last_log_index: Option<u64>,
    /// Entries behind the longest log.
    pub lag: Option<u64>,
    pub disk_full: Option<bool>,
    pub version: Option<String>,
}

/// The changes of the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failovers {
    /// Newest first.
    pub failovers: Vec<Failover>,
}

/// The changes of the leader, with their reasons.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FailoverHistory {
    /// Newest first.
    pub failovers: Vec<ExplainedFailover>,
}

/// The beginning of one leadership, and why the one before it ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExplainedFailover {
    #[serde(flatten)]
    pub failover: Failover,
    /// Of the former leader; `None` if that is not known.
    pub reason: Option<String>,
}

impl FailoverHistory {
    /// `ending` says why the leadership of a term ended.
    pub fn new(Failovers { failovers }: Failovers, mut ending: impl FnMut(u64) -> Option<String>) -> Self {
        let reasons: Vec<_> = failovers.iter().skip(1).map(|former| ending(former.term)).collect();
        let reasons = reasons.into_iter().chain([None]);
        let explained = failovers.into_iter().zip(reasons);
        FailoverHistory {
            failovers: explained
                .map(|(failover, reason)| ExplainedFailover { failover, reason })
                .collect(),
        }
    }
}

/// The beginning of one leadership.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failover {
    pub term: u64,
    pub node_id: u64,
    pub former_node_id: Option<u64>,
    pub elected_at: Time,
    /// For how long nobody led, if that is known.
    pub leaderless_micros: Option<u64>,
    /// `None` if that is not known.
    pub frameworks: Option<Recovery>,
    pub agents: Option<Recovery>,
}

/// How frameworks or agents came back to a new leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Recovery {
    pub back: u64,
    pub expected: u64,
    /// From the election until the last of them was back.
    pub after_micros: u64,
}

/// What happened lately.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Events {
    /// How many of the latest events were searched.
    pub searched: usize,
    /// Newest first.
    pub events: Vec<Event>,
}

words! {
    /// What an event is about.
    EventKind {
        Task = "task",
        Agent = "agent",
        Framework = "framework",
    }
}

/// One event of the operator API's stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// In the log, as `mesoraft events` prints it.
    pub position: String,
    pub at: Time,
    pub kind: EventKind,
    pub subject: Named,
    /// Of a task.
    pub framework: Option<Named>,
    /// Such as `added`, `removed` or the state of a task.
    pub change: String,
    pub message: String,
}
