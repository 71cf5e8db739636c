//! How far an upgrade of the masters is, while there is one.

use std::collections::BTreeMap;

use super::replica::{Replica, Support};

/// A member and what its program supports; `None`: it does not say.
struct Member {
    name: String,
    support: Option<Support>,
}

/// Which version the cluster has and for whom the next one waits; `None` when nobody supports more than the cluster has.
pub(super) fn line(replicas: &[Replica], leader: Option<&str>) -> Option<String> {
    let leader = replicas
        .iter()
        .find(|replica| Some(replica.address.as_str()) == leader)?;
    let cluster = leader.versions.as_ref().map_or(0, |versions| versions.cluster);
    let members = members(replicas, leader);
    let supported = members
        .iter()
        .filter_map(|member| Some(member.support.as_ref()?.supported));
    let next = supported.max().filter(|next| *next > cluster)?;
    let late = members.iter().filter_map(|Member { name, support }| match support {
        None => Some(format!("{name}, which does not respond")),
        Some(support) if support.supported >= next => None,
        Some(support) if support.program.is_empty() => Some(name.clone()),
        Some(support) => Some(format!("{name} (mesoraft {})", support.program)),
    });
    let late = late.collect::<Vec<_>>().join(", ");
    let holders = Vec::from_iter(
        leader
            .versions
            .iter()
            .flat_map(|it| &it.held_by)
            .map(|id| format!("node {id}")),
    );
    let waits = if late.is_empty() && !holders.is_empty() {
        format!(
            "is held: to finalize it, restart {} without --hold_cluster_version",
            holders.join(", ")
        )
    } else if late.is_empty() && leader.versions.as_ref().is_some_and(|it| it.held_until_released) {
        "is held: to finalize it, run `mesoraft members release-version`".to_owned()
    } else if late.is_empty() {
        "is being committed".to_owned()
    } else {
        format!("waits for the upgrade of {late}")
    };
    Some(format!(
        "upgrade   the cluster has version {cluster}; version {next} {waits}"
    ))
}

/// Those that were asked here, then those of whom only the leader knows.
fn members(replicas: &[Replica], leader: &Replica) -> Vec<Member> {
    let answered: BTreeMap<_, _> = leader.versions.iter().flat_map(|versions| &versions.members).collect();
    let asked = replicas.iter().map(|replica| Member {
        name: replica.address.clone(),
        support: match &replica.versions {
            Some(versions) => Some(Support {
                supported: versions.supported,
                program: versions.program.clone(),
            }),
            None => answered.get(&replica.node_id).copied().cloned().flatten(),
        },
    });
    // One that was asked and is absent has no node id: it may be any of the silent ones.
    let has_absent = replicas.iter().any(|replica| replica.node_id == 0);
    let is_new = |node_id: u64| replicas.iter().all(|replica| replica.node_id != node_id);
    let others = answered
        .iter()
        .filter(|(node_id, support)| is_new(***node_id) && (support.is_some() || !has_absent));
    let others = others.map(|(node_id, support)| Member {
        name: format!("node {node_id}"),
        support: Option::clone(support),
    });
    asked.chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicas(cluster: u32, members: &serde_json::Value) -> [Replica; 2] {
        let replica = |address: &str, node_id: u64, versions: serde_json::Value| {
            let status = serde_json::json!({"node_id": node_id, "role": "leader", "versions": versions});
            Replica::read(address.to_owned(), serde_json::from_value(status).unwrap())
        };
        let leading = serde_json::json!({"cluster": cluster, "supported": 2, "program": "0.3.0", "members": members});
        // As a program that knows nothing of versions.
        [
            replica("a:5050", 1, leading),
            replica("b:5050", 2, serde_json::json!({})),
        ]
    }

    #[test]
    fn whoever_holds_the_next_version_back_is_named() {
        let members = serde_json::json!({
            "1": {"supported": 2, "program": "0.3.0"}, "2": {"supported": 0, "program": ""},
            "3": {"supported": 1, "program": "0.2.0"}, "4": null,
        });
        assert_eq!(
            line(&replicas(0, &members), Some("a:5050")).unwrap(),
            "upgrade   the cluster has version 0; version 2 waits for the upgrade of b:5050, node 3 (mesoraft 0.2.0), \
             node 4, which does not respond"
        );
    }

    #[test]
    fn nothing_is_said_when_nobody_supports_more_than_the_cluster_has() {
        let members = serde_json::json!({"1": {"supported": 2, "program": "0.3.0"}, "2": null});
        assert_eq!(line(&replicas(2, &members), Some("a:5050")), None);
        assert_eq!(line(&replicas(2, &members), None), None);
    }

    #[test]
    fn a_leader_that_knows_nothing_of_versions_waits_for_its_own_upgrade() {
        let text = line(&replicas(0, &serde_json::json!({})), Some("b:5050")).unwrap();
        assert!(text.ends_with("version 2 waits for the upgrade of b:5050"), "{text}");
    }
}
