//! The snapshot with which a cluster began: what is younger may have been lost.

use pages::terminal::time;
use serde::{Deserialize, Serialize};

use super::replica::Replica;

/// Times are microseconds since the Unix epoch.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct BeganWith {
    pub(super) taken_at: u64,
    term: u64,
    index: u64,
    #[serde(skip_serializing)]
    pub(super) restored_at: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    incomplete: bool,
    younger_frameworks: u64,
    younger_agents: u64,
    younger_tasks: u64,
}

/// Of when the snapshot is, and how much has come back that it does not know; `None` for most clusters.
pub(super) fn line(replicas: &[Replica], leader: Option<&str>) -> Option<String> {
    let leader = replicas
        .iter()
        .find(|replica| Some(replica.address.as_str()) == leader)?;
    let began_with = leader.began_with.as_ref()?;
    if began_with.incomplete {
        let taken_at = time(began_with.taken_at);
        return Some(format!(
            "restore   incomplete: parts of the snapshot as of {taken_at} are missing"
        ));
    }
    Some(format!(
        "restored  from a snapshot as of {} (term {} index {}); {} frameworks, {} agents and {} tasks that are not in \
         it have reregistered",
        time(began_with.taken_at),
        began_with.term,
        began_with.index,
        began_with.younger_frameworks,
        began_with.younger_agents,
        began_with.younger_tasks
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_says_with_what_the_cluster_began() {
        let replica = |address: &str, taken_at| Replica {
            address: address.to_owned(),
            began_with: Some(BeganWith {
                taken_at,
                younger_tasks: 4,
                ..BeganWith::default()
            }),
            ..Replica::default()
        };
        let replicas = [replica("a:1", 0), replica("b:1", 1_800_000_000_000_000)];
        let text = line(&replicas, Some("b:1")).unwrap();
        assert!(
            text.contains("2027-01-15 08:00:00 UTC") && text.contains("4 tasks"),
            "{text}"
        );
        assert_eq!(line(&replicas, None), None);
        assert_eq!(line(&[Replica::default()], Some("")), None);
    }
}
