//! Whether the masters that respond are one cluster, with one history and one leader. They may not know of each other.

use master_server::health::{Finding, FindingKind};
use pages::terminal::time;
use replicated_log::History;

use super::replica::Replica;

/// For each master, its first conflict with an earlier one.
pub(super) fn problems(replicas: &[Replica]) -> Vec<Finding> {
    let first = |(index, replica)| replicas[..index].iter().find_map(|other| conflict(other, replica));
    let problems = replicas.iter().enumerate().filter_map(first);
    problems
        .filter(|_| !planted::Bug::StatusIgnoresSplit.is_injected())
        .collect()
}

fn conflict(one: &Replica, other: &Replica) -> Option<Finding> {
    let found = [
        (FindingKind::TwoClusters, clusters(one, other)),
        (FindingKind::StateDisputed, histories(one, other)),
        (FindingKind::NoLeaderContact, leaders(one, other)),
        (FindingKind::StateDisputed, states(one, other)),
    ];
    let (topic, text) = found.into_iter().find_map(|(topic, text)| Some((topic, text?)))?;
    Some(Finding::problem(
        topic,
        format!("masters {} and {} {text}", one.address, other.address),
    ))
}

/// Removes the masters of all clusters but one, and returns them. That one has a leader if any has, and is the latest restore.
pub(super) fn separate(replicas: &mut Vec<Replica>) -> Vec<Replica> {
    let rank = |it: &&Replica| {
        (
            it.leads(),
            it.began_with.as_ref().map(|it| it.restored_at),
            it.last_log_index,
        )
    };
    let chosen = replicas.iter().filter(|it| it.cluster_id.is_some()).max_by_key(rank);
    let chosen = chosen.and_then(|it| it.cluster_id.clone());
    let mut others = Vec::from_iter(replicas.extract_if(.., |it| it.cluster_id.is_some() && it.cluster_id != chosen));
    others.iter_mut().for_each(|it| it.other_cluster = true);
    others
}

fn clusters(one: &Replica, other: &Replica) -> Option<String> {
    let describe = |replica: &Replica| {
        let restore = replica.began_with.as_ref().map(|it| {
            format!(
                "restored at {} from a snapshot as of {}, ",
                time(it.restored_at),
                time(it.taken_at)
            )
        });
        let (id, entries) = (replica.cluster_id.as_ref()?, replica.last_log_index);
        Some(format!("{id} ({}{entries} log entries)", restore.unwrap_or_default()))
    };
    let (first, second) = describe(one)
        .zip(describe(other))
        .filter(|_| one.cluster_id != other.cluster_id)?;
    Some(format!(
        "belong to different clusters, {first} and {second}. Each may have data that the other lacks: save both before you choose"
    ))
}

fn histories(one: &Replica, other: &Replica) -> Option<String> {
    let divergence = one
        .history
        .as_ref()?
        .divergence(one.node_id, other.history.as_ref()?, other.node_id)?;
    Some(format!("disagree: {divergence}. {}", History::REMEDY))
}

/// One master may be listed under two addresses.
fn leaders(one: &Replica, other: &Replica) -> Option<String> {
    (one.leads() && other.leads() && one.node_id != other.node_id).then(|| {
        format!(
            "both claim to lead, in terms {} and {}: check the network between them",
            one.term, other.term
        )
    })
}

fn states(one: &Replica, other: &Replica) -> Option<String> {
    let (first, second) = one.state_hash.as_ref().zip(other.state_hash.as_ref())?;
    let index = first.applied_index;
    (index == second.applied_index && first.hash != second.hash)
        .then(|| format!("have diverged: their state differs at index {index}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::report::{Fleet, Report};
    use super::*;

    /// The only voter of its cluster, by its own account.
    fn master(node_id: u64, role: &str, cluster_id: &str, origin: u64) -> Replica {
        let spans = [json!({"term": 2, "origin": origin, "first": 3, "last": 8})];
        let status = json!({
            "node_id": node_id, "role": role, "term": 2, "leader": node_id, "cluster_id": cluster_id,
            "voters": {node_id.to_string(): "raft"}, "history": {"start": 0, "committed": 9, "end": 9, "spans": spans},
        });
        Replica::read(format!("m{node_id}"), serde_json::from_value(status).unwrap())
    }

    #[test]
    fn no_master_is_dismissed_that_the_leader_has_not_removed() {
        for cluster_id in ["a", "b"] {
            let mut leader = master(1, "leader", "a", 7);
            leader.removed = [2].into();
            let replicas = vec![leader, master(3, "follower", cluster_id, 7)];
            let report = Report::new(replicas, Ok(Fleet::default()), None, Ok(Vec::new()));
            let findings = report.findings().join("\n");
            assert!(
                findings.contains(" lacks: ") && !findings.contains("stop"),
                "{findings}"
            );
            assert_eq!((report.voters, &*report.replicas[1].role), (1, "follower"));
        }
    }

    #[test]
    fn status_fails_on_two_clusters_histories_or_leaders_even_if_the_leader_knows_no_other_member() {
        for (other, problem) in [
            (master(2, "follower", "a", 7), None),
            (master(1, "leader", "a", 7), None),
            (master(2, "follower", "b", 7), Some("belong to different clusters")),
            (
                master(2, "follower", "a", 8),
                Some("node 2 has its own writes in entries 3 to 8"),
            ),
            (master(2, "leader", "a", 7), Some("both claim to lead")),
        ] {
            let report = Report::new(
                vec![master(1, "leader", "a", 7), other],
                Ok(Fleet::default()),
                None,
                Ok(Vec::new()),
            );
            assert_eq!(report.exit_code(), u8::from(problem.is_some()), "{:?}", report.problems);
            assert!(
                problem.is_none_or(|text| report.problems[0].contains(text)),
                "{:?}",
                report.problems
            );
        }
    }
}
