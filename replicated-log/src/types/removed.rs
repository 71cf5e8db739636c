//! The ids of removed members, so that none of them comes back: whoever returns with an empty directory has forgotten what
//! it had promised under its id.
//!
//! They are kept in the membership itself, as the address of a learner with an id that no replica can have. So they change
//! in the very entry that removes the member, are in every snapshot, and releases that know nothing of them hand them on.
//! The address is none, so that nobody ever connects to it.
//! Voters that a spare has replaced are listed there too, and so are the members' incarnations.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;

use crate::NodeId;
use crate::types::Incarnation;
use crate::types::type_config::{Membership, Node};

/// Ids of replicas begin with 1.
pub(crate) const REMOVED: NodeId = 0;

/// Before the ids; the space keeps the text from being an address.
const PREFIX: &str = "removed ";

/// Before the id of a replaced voter.
const SPARE: &str = "spare=";

/// Before `ID:TERM.INDEX`.
const INCARNATION: &str = "incarnation=";

fn parse_incarnation(word: &str) -> Option<(NodeId, Incarnation)> {
    let (node_id, position) = word.strip_prefix(INCARNATION)?.split_once(':')?;
    let (term, index) = position.split_once('.')?;
    let (term, index) = (term.parse().ok()?, index.parse().ok()?);
    Some((node_id.parse().ok()?, Incarnation { term, index }))
}

fn words(membership: &Membership) -> impl Iterator<Item = &str> {
    let list = membership.get_node(&REMOVED).map_or("", |node| node.addr.as_str());
    list.strip_prefix(PREFIX).unwrap_or_default().split(' ')
}

/// Every request names it, so this allocates nothing.
pub(crate) fn incarnation_of(membership: &Membership, node_id: NodeId) -> Option<Incarnation> {
    words(membership)
        .filter_map(parse_incarnation)
        .find_map(|(id, it)| (id == node_id).then_some(it))
}

/// What the membership records besides its members.
#[derive(PartialEq)]
pub(crate) struct Annotations {
    removed: BTreeSet<NodeId>,
    pub(crate) spares: BTreeSet<NodeId>,
    pub(crate) incarnations: BTreeMap<NodeId, Incarnation>,
}

impl Annotations {
    pub(crate) fn of(membership: &Membership) -> Self {
        Annotations {
            removed: words(membership)
                .filter_map(|id| id.parse().ok())
                .filter(|id| membership.get_node(id).is_none())
                .collect(),
            incarnations: words(membership).filter_map(parse_incarnation).collect(),
            spares: words(membership)
                .filter_map(|word| word.strip_prefix(SPARE)?.parse().ok())
                .collect(),
        }
    }

    pub(crate) fn to_change(&self) -> ChangeMembers<NodeId, Node> {
        let spares = self.spares.iter().map(|id| format!("{SPARE}{id}"));
        let incarnations = self
            .incarnations
            .iter()
            .map(|(id, it)| format!("{INCARNATION}{id}:{it}"));
        let words = Vec::from_iter(
            self.removed
                .iter()
                .map(NodeId::to_string)
                .chain(spares)
                .chain(incarnations),
        );
        let node = Node::new(format!("{PREFIX}{}", words.join(" ")));
        ChangeMembers::SetNodes(BTreeMap::from([(REMOVED, node)]))
    }
}

/// The ids that were removed and are not members.
pub(crate) fn removed_ids(membership: &Membership) -> BTreeSet<NodeId> {
    Annotations::of(membership).removed
}

/// The members with their addresses.
pub(crate) fn members(membership: &Membership) -> impl Iterator<Item = (NodeId, &str)> {
    let nodes = membership.nodes().filter(|(id, _)| **id != REMOVED);
    nodes.map(|(id, node)| (*id, node.addr.as_str()))
}

/// Remembers one more id.
pub(crate) fn remember(membership: &Membership, node_id: NodeId) -> ChangeMembers<NodeId, Node> {
    let mut annotations = Annotations::of(membership);
    annotations.removed.insert(node_id);
    annotations.incarnations.remove(&node_id);
    // The removal of a voter takes the place of a pending demotion.
    let votes = |id| membership.voter_ids().any(|voter| voter == id);
    annotations
        .spares
        .retain(|id| *id != node_id && !(votes(node_id) && votes(*id)));
    annotations.to_change()
}

/// Why a removed member does not come back.
pub(crate) fn refusal(node_id: NodeId) -> String {
    format!(
        "node {node_id} was removed from this cluster, and its id cannot be reused: give the replica an id that was \
         never used, and an empty directory"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership(nodes: &[(NodeId, &str)]) -> Membership {
        let nodes = nodes.iter().map(|(id, address)| (*id, Node::new(address)));
        Membership::new(vec![BTreeSet::from([1])], nodes.collect::<BTreeMap<_, _>>()).unwrap()
    }

    #[test]
    fn removed_ids_are_no_members_and_add_up() {
        let before = membership(&[(1, "a:1"), (3, "c:1")]);
        assert!(removed_ids(&before).is_empty());
        let ChangeMembers::SetNodes(nodes) = remember(&before, 7) else {
            panic!("not a change of nodes")
        };
        let list = nodes[&REMOVED].addr.as_str();
        let after = membership(&[(REMOVED, list), (1, "a:1"), (3, "c:1")]);
        assert_eq!(removed_ids(&after), BTreeSet::from([7]));
        assert_eq!(members(&after).collect::<Vec<_>>(), [(1, "a:1"), (3, "c:1")]);
        let ChangeMembers::SetNodes(nodes) = remember(&after, 12) else {
            panic!("not a change of nodes")
        };
        assert_eq!(nodes[&REMOVED].addr, "removed 7 12");
        assert!(
            format!("http://{}", nodes[&REMOVED].addr)
                .parse::<tonic::transport::Uri>()
                .is_err()
        );
    }

    #[test]
    fn a_member_that_is_being_removed_still_is_one() {
        let joint = membership(&[(REMOVED, "removed 3"), (1, "a:1"), (3, "c:1")]);
        assert!(removed_ids(&joint).is_empty());
    }
}
