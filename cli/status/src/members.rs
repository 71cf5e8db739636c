//! The replicas as input of the verdict that all surfaces share, and its findings as lines of `status`.

use master_server::health::{Finding, FindingKind, Member};

use super::quorum::{is_down, membership};
use super::replica::Replica;

/// Every member. One that was asked speaks for itself; for the others `relayed` has what another master has collected.
pub(super) fn of(leader: Option<&Replica>, replicas: &[Replica], relayed: &[Member]) -> Vec<Member> {
    let Some(newest) = membership(leader, replicas) else {
        return Vec::new();
    };
    let member = |(&node_id, raft_address): (&u64, &String)| {
        let row = replicas.iter().find(|replica| replica.node_id == node_id);
        let name = row.map_or_else(|| format!("{raft_address} (raft)"), |row| row.address.clone());
        let mut member = Member::new(node_id, format!("master {name}"), newest.voters.contains_key(&node_id));
        member.lag = row.and_then(|row| row.lag);
        let is_down = is_down(node_id, leader, replicas);
        if let Some(own) = row.filter(|row| row.state_hash.is_some()) {
            let failure = own.error.as_ref().filter(|_| !own.disk_full);
            member.failure = failure.map(|error| format!("is not participating: {error}"));
            member.disk_full = own.disk_full;
            // It runs, so its own report says best why the leader gets no response.
            member.leaderless = own.leader_id.is_none() || is_down;
            member.health = own.health.clone();
            return member;
        }
        if let Some(relayed) = relayed.iter().find(|relayed| relayed.node_id == node_id) {
            member.failure = relayed.failure.clone();
            member.disk_full = relayed.disk_full;
            member.leaderless = relayed.leaderless;
            member.health = relayed.health.clone();
        }
        if is_down {
            member.failure = Some("does not respond to the leader".to_owned());
        }
        member
    };
    newest.voters.iter().chain(&newest.learners).map(member).collect()
}

/// Whether the error of a replica already says the same, with the address at which it was asked.
pub(super) fn is_repeated(finding: &Finding, replicas: &[Replica]) -> bool {
    let row = replicas.iter().find(|replica| Some(replica.node_id) == finding.node_id);
    let has_error = match row {
        Some(row) => row.error.is_some(),
        // One that gave no response has no node id.
        None => replicas.iter().any(|replica| replica.node_id == 0),
    };
    has_error && matches!(finding.kind, FindingKind::Down | FindingKind::DiskFull)
}
