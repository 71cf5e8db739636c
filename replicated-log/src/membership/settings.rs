//! Settings that all members should share, because any of them may lead. What they stand for is the matter of whoever owns the state
//! machine: here they are words, and a member has set some of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;

/// A setting that some have and others do not.
#[derive(Debug, PartialEq, Eq)]
struct Difference<'a> {
    setting: &'a str,
    set_on: Vec<NodeId>,
    missing_on: Vec<NodeId>,
}

impl std::fmt::Display for Difference<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Difference {
            setting,
            set_on,
            missing_on,
        } = self;
        write!(
            formatter,
            "{setting} is set on {} and not on {}",
            nodes(set_on),
            nodes(missing_on)
        )
    }
}

fn nodes(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", ids.join(", "))
}

fn differences<'a>(members: &BTreeMap<NodeId, &'a str>) -> Vec<Difference<'a>> {
    let has = |member: &str, setting: &str| member.split_whitespace().any(|word| word == setting);
    let settings: BTreeSet<&str> = members.values().flat_map(|member| member.split_whitespace()).collect();
    let differences = settings.into_iter().map(|setting| {
        let (set_on, missing_on) = members.keys().partition(|node_id| has(members[node_id], setting));
        Difference {
            setting,
            set_on,
            missing_on,
        }
    });
    differences
        .filter(|difference| !difference.missing_on.is_empty())
        .collect()
}

fn sentence(differences: &[Difference<'_>]) -> Option<String> {
    let texts: Vec<String> = differences.iter().map(Difference::to_string).collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}

/// In what the members differ, if they do.
pub(crate) fn differ(members: &BTreeMap<NodeId, &str>) -> Option<String> {
    sentence(&differences(members))
}

/// What the members have set and a newcomer has not, if there is anything. It may have set more than they have.
pub(crate) fn lacks(newcomer: (NodeId, &str), members: &BTreeMap<NodeId, &str>) -> Option<String> {
    let (node_id, settings) = newcomer;
    let mut all = members.clone();
    all.insert(node_id, settings);
    let mut differences = differences(&all);
    differences.retain(|difference| difference.missing_on.contains(&node_id));
    sentence(&differences)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_some_have_set_and_others_have_not_is_named() {
        let same = BTreeMap::from([(1, "--a --b"), (2, "--b  --a")]);
        assert_eq!(differ(&same), None);
        assert_eq!(differ(&BTreeMap::from([(1, "--a")])), None);
        assert_eq!(differ(&BTreeMap::new()), None);
        let different = BTreeMap::from([(1, "--a --b"), (2, "--b"), (3, "")]);
        assert_eq!(
            differ(&different).unwrap(),
            "--a is set on node 1 and not on nodes 2, 3; --b is set on nodes 1, 2 and not on node 3"
        );
    }

    #[test]
    fn a_newcomer_may_have_more_but_not_less_than_any_member() {
        let members = BTreeMap::from([(1, "--a"), (2, "")]);
        assert_eq!(lacks((4, "--a --b"), &members), None);
        assert_eq!(
            lacks((4, "--b"), &members).unwrap(),
            "--a is set on node 1 and not on nodes 2, 4"
        );
        assert_eq!(lacks((4, ""), &BTreeMap::new()), None);
    }
}
