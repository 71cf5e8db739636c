//! One replica as it describes itself, or as the leader knows it.

use std::collections::{BTreeMap, BTreeSet};

use client::{Operator, OperatorError};
use master_server::health::{self, Finding, Member, Reported};
use replicated_log::History;
use seams::Seams;
use serde::{Deserialize, Serialize};

use super::began_with::BeganWith;
use crate::ports::{self, Found, Port};

/// What a replica answers to `/raft/status`; fields this command does not need are left out.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RaftStatus {
    node_id: u64,
    cluster_id: Option<String>,
    history: Option<History>,
    term: u64,
    role: String,
    leader: Option<u64>,
    last_log: Option<u64>,
    applied: Option<Position>,
    voters: BTreeMap<u64, String>,
    learners: BTreeMap<u64, String>,
    matched: BTreeMap<u64, Option<u64>>,
    removed: BTreeSet<u64>,
    silent: BTreeSet<u64>,
    disk_full: bool,
    awaits_restore: bool,
    fatal: Option<String>,
    #[serde(flatten)]
    reported: Reported,
    state_hash: StateHash,
    versions: Versions,
    began_with: Option<BeganWith>,
    health: Option<health::Report>,
    members: Vec<Member>,
    region: Option<String>,
    zone: Option<String>,
    local_region: Option<String>,
}

/// Programs that know nothing of cluster versions leave this out; they support version 0.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Versions {
    /// Of the cluster, as far as this replica has applied the log.
    pub(super) cluster: u32,
    /// Up to which version of the cluster this replica supports everything.
    pub(super) supported: u32,
    /// Version of its program; empty when it does not say.
    pub(super) program: String,
    /// On the leader: what each member has answered.
    #[serde(skip_serializing)]
    pub(super) members: BTreeMap<u64, Option<Support>>,
    /// The members with `--hold_cluster_version`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) held_by: Vec<u64>,
    /// Whether the command or a former member holds the version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) held_until_released: bool,
}

/// What one member has answered to the leader.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Support {
    pub(super) supported: u32,
    pub(super) program: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct Position {
    index: u64,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
pub(super) struct StateHash {
    pub(super) applied_index: u64,
    pub(super) hash: String,
}

/// One replica.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Replica {
    /// Where it was asked, `host:port`; for one that was not asked its Raft address.
    pub(super) address: String,
    /// Raft node id; 0 when unknown.
    pub(super) node_id: u64,
    /// `leader`, `follower`, `candidate`, `learner`; `removed` when it is no member any more; `refuses` when it demands another
    /// credential or certificate; `absent` when it does not answer; `not asked` when its HTTP address is not known.
    pub(super) role: String,
    /// The node it follows.
    pub(super) leader_id: Option<u64>,
    /// Raft term.
    pub(super) term: u64,
    /// Index of its last log entry.
    pub(super) last_log_index: u64,
    /// Index of the last entry it applied.
    pub(super) applied_index: u64,
    /// Entries it is behind the leader.
    pub(super) lag: Option<u64>,
    /// Hash of what it has applied; equal on all replicas at equal index.
    pub(super) state_hash: Option<StateHash>,
    /// What it says of its program; `None` when it was not asked or does not answer.
    pub(super) versions: Option<Versions>,
    /// Why it did not answer, or why it does not take part.
    pub(super) error: Option<String>,
    /// The snapshot with which its cluster began, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) began_with: Option<BeganWith>,
    /// What else it has to say, a sentence each.
    pub(super) notices: Vec<String>,
    /// Its open ports and certificates that need attention, a sentence each.
    pub(super) warnings: Vec<String>,
    /// Its sync time, round trips and certificates; `None` when it does not respond.
    pub(super) health: Option<health::Report>,
    /// From its `--domain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) zone: Option<String>,
    /// The region whose agents are offered to every framework.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) local_region: Option<String>,
    #[serde(skip)]
    pub(super) findings: Vec<Finding>,
    #[serde(skip)]
    pub(super) cluster_id: Option<String>,
    #[serde(skip)]
    pub(super) history: Option<History>,
    #[serde(skip)]
    pub(super) disk_full: bool,
    /// It waits for the rest of a restore or an import. Until then, a request for its state only times out.
    #[serde(skip)]
    pub(super) awaits_restore: bool,
    #[serde(skip)]
    pub(super) voters: BTreeMap<u64, String>,
    #[serde(skip)]
    pub(super) learners: BTreeMap<u64, String>,
    #[serde(skip)]
    pub(super) matched: BTreeMap<u64, Option<u64>>,
    /// Members that do not answer this replica, if it leads.
    #[serde(skip)]
    pub(super) silent: BTreeSet<u64>,
    /// Former members.
    #[serde(skip)]
    pub(super) removed: BTreeSet<u64>,
    /// It belongs to another cluster than the one that the report is about.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) other_cluster: bool,
}

impl Replica {
    pub(super) async fn ask(operator: &Operator, seams: &Seams, address: String) -> Replica {
        let (role, error) = match operator.get_from(&address, "/raft/status").await {
            Ok(body) => match serde_json::from_slice::<RaftStatus>(&body) {
                Ok(status) => return Replica::read(address, status),
                Err(error) => ("absent", error.to_string()),
            },
            Err(OperatorError::Refused { status: 401, .. }) => (
                "refuses",
                "it requires a credential with read access, see --credential".to_owned(),
            ),
            Err(OperatorError::Refused { status: 403, .. }) => {
                ("refuses", "the principal of --credential has no read access".to_owned())
            }
            Err(error) => match ports::recognize(&address, seams).await {
                Found::Port(Port::Raft) => ("absent", Port::Raft.instead_of("--master")),
                Found::TlsMismatch(problem) => ("refuses", problem),
                Found::Port(Port::Http) | Found::Nothing => ("absent", error.to_string()),
            },
        };
        Replica {
            address,
            role: role.to_owned(),
            error: Some(error),
            ..Replica::default()
        }
    }

    pub(super) fn read(address: String, status: RaftStatus) -> Replica {
        let disk_full = status.disk_full.then(|| "its disk is full".to_owned());
        Replica {
            address,
            node_id: status.node_id,
            cluster_id: status.cluster_id,
            history: status.history,
            role: status.role,
            leader_id: status.leader,
            term: status.term,
            last_log_index: status.last_log.unwrap_or(0),
            applied_index: status.applied.map_or(0, |position| position.index),
            lag: None,
            state_hash: Some(status.state_hash),
            versions: Some(status.versions),
            error: status.fatal.or(disk_full),
            began_with: status.began_with,
            findings: status.reported.findings.clone(),
            notices: status.reported.notices,
            warnings: status.reported.warnings,
            health: status.health,
            region: status.region,
            zone: status.zone,
            local_region: status.local_region,
            disk_full: status.disk_full,
            awaits_restore: status.awaits_restore,
            voters: status.voters,
            learners: status.learners,
            matched: status.matched,
            silent: status.silent,
            removed: status.removed,
            other_cluster: false,
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.role == "leader" && self.error.is_none()
    }

    /// Whether it was asked and gave no answer.
    pub(super) fn is_absent(&self) -> bool {
        self.role == "absent" && self.node_id == 0
    }

    pub(super) fn refuses(&self) -> bool {
        self.role == "refuses"
    }

    /// Asks it for the health of all members.
    pub(super) async fn relay(&self, operator: &Operator) -> anyhow::Result<Vec<Member>> {
        let body = operator.get_from(&self.address, "/raft/status?members=true").await?;
        Ok(serde_json::from_slice::<RaftStatus>(&body)?.members)
    }
}

/// Members whose HTTP address is not known, with what the leader knows of them.
pub(super) fn not_asked(leader: &Replica, asked: &[Replica]) -> Vec<Replica> {
    let is_new = |node_id: &u64| asked.iter().all(|replica| replica.node_id != *node_id);
    let members = leader.voters.iter().filter(|(node_id, _)| is_new(node_id));
    let is_silent = |node_id: &u64| leader.silent.contains(node_id);
    // Which of them did not answer when it was asked is not known: it would show up twice.
    let unknown = asked.iter().filter(|replica| replica.node_id == 0).count();
    if unknown > 0 && unknown >= members.clone().count() {
        return Vec::new();
    }
    // Of those the leader knows more than that they were not asked.
    let members = members.filter(|(node_id, _)| unknown == 0 || is_silent(node_id));
    members
        .map(|(&node_id, address)| {
            let matched = leader.matched.get(&node_id).copied().flatten().unwrap_or(0);
            let silent = is_silent(&node_id);
            Replica {
                address: format!("{address} (raft)"),
                node_id,
                role: if silent { "absent" } else { "not asked" }.to_owned(),
                last_log_index: matched,
                lag: Some(leader.last_log_index.saturating_sub(matched)),
                error: silent.then(|| "the leader has no contact with it".to_owned()),
                ..Replica::default()
            }
        })
        .collect()
}
