//! What is served: the root, the directories on the way, and in the last one the node of the leading master. A pure value.
//!
//! ```text
//! /
//! └─ mesos                          the directory; agents watch its children
//!    └─ json.info_0000001203        term 12, node 3; holds its MasterInfo as JSON
//! ```
//!
//! Everything in it follows from the announcement of the leader in the replicated log, so that all replicas serve the same. Clients
//! take the node with the smallest number for the leader and a new number for a new leader. Only the leader has a node: what the others
//! would say of themselves is not in the log, and one client takes the first child there is.

use std::fmt;

use bytes::Bytes;
use zookeeper_tree::Announce;

use crate::ZnodePath;

/// Numbers of one term: one for each node id, of which a cluster has few at a time.
const NUMBERS_PER_TERM: u64 = 100;

/// Terms whose numbers fit into the ten digits of a name, which clients read as a signed 32-bit integer. Numbers then begin anew, which
/// does no harm: there is never more than one node, and its number is another than the last.
const TERMS_MAX: u64 = i32::MAX as u64 / NUMBERS_PER_TERM;

/// 2020-01-01, from which the epochs of restored clusters count seconds.
const EPOCH_ORIGIN_SECONDS: u64 = 1_577_836_800;

/// Who leads, as the replicated log has it. Two announcements are in the order of term and node id: of two that lead in one term, in
/// turn, the later has the greater id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// Raft term.
    pub term: u64,
    /// Raft node id of the leader.
    pub node_id: u64,
    /// When it was announced, in milliseconds since 1970.
    pub announced_ms: i64,
    /// The data of its node.
    pub data: Bytes,
}

/// The tree while one master leads.
#[derive(Clone, PartialEq, Eq)]
pub struct Tree {
    directory: ZnodePath,
    /// Path of the leader's node.
    node: String,
    /// The state of the tree as clients compare it. Grows with each leader; 32 bits are enough for it, while every real ensemble has the
    /// number of its own epoch above them. So a client that comes from one is told apart from one that is ahead of us.
    /// A restored cluster has an epoch too.
    zxid: i64,
    announced_ms: i64,
    data: Bytes,
}

impl Tree {
    /// The tree for a leader.
    pub fn new(directory: &ZnodePath, leader: Announcement) -> Tree {
        Tree::numbered(directory, leader, 0, 0)
    }

    /// The tree for a leader of a cluster that was restored at this time, in milliseconds since 1970.
    ///
    /// Terms restart with a restore, while clients remember the former cluster's node and zxid. They would ignore a node
    /// with the same name and be rejected for a higher zxid, so the time goes into both.
    pub fn after_restore(directory: &ZnodePath, leader: Announcement, restored_ms: u64) -> Tree {
        // The upper half of the numbers, which a cluster that was never restored does not reach.
        let first_term = TERMS_MAX / 2 + restored_ms % (TERMS_MAX / 2);
        let epoch = (restored_ms / 1_000).saturating_sub(EPOCH_ORIGIN_SECONDS);
        Tree::numbered(directory, leader, first_term, epoch.clamp(1, i32::MAX as u64))
    }

    fn numbered(directory: &ZnodePath, leader: Announcement, first_term: u64, epoch: u64) -> Tree {
        let within_term = leader.node_id % NUMBERS_PER_TERM;
        let number = (leader.term.wrapping_add(first_term) % TERMS_MAX) * NUMBERS_PER_TERM + within_term;
        let zxid = leader
            .term
            .saturating_mul(NUMBERS_PER_TERM)
            .saturating_add((epoch << 32) + within_term);
        Tree {
            directory: directory.clone(),
            node: format!("{directory}/json.info_{number:010}"),
            zxid: i64::try_from(zxid).unwrap_or(i64::MAX),
            announced_ms: leader.announced_ms,
            data: leader.data,
        }
    }

    /// The state of the tree as clients compare it.
    pub fn zxid(&self) -> i64 {
        self.zxid
    }

    /// Path of the directory.
    pub(crate) fn directory(&self) -> &str {
        self.directory.as_str()
    }

    /// Path of the leader's node.
    pub fn leader_path(&self) -> &str {
        &self.node
    }

    /// Data of the leader's node.
    pub fn leader_data(&self) -> &Bytes {
        &self.data
    }

    /// The leader's node, and all nodes as the server reads them.
    pub(crate) fn nodes(&self) -> (Announce, zookeeper_tree::Tree) {
        let leader = Announce {
            rank: self.zxid,
            path: self.node.clone(),
            data: self.data.clone(),
        };
        let nodes = zookeeper_tree::Tree::of_leader(&leader, self.announced_ms);
        (leader, nodes)
    }

    /// Whether a client that has seen the state `seen` is ahead of this tree, and would go back in time with it. One that comes from
    /// a real ensemble (its epoch stands in the upper half) is not.
    pub(crate) fn is_behind(&self, seen: i64) -> bool {
        seen > self.zxid && seen >> 32 == self.zxid >> 32
    }
}

impl fmt::Debug for Tree {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Tree({} at {})", self.node, self.zxid)
    }
}

#[cfg(test)]
pub(crate) fn tree(term: u64, node_id: u64) -> Tree {
    let leader = Announcement {
        term,
        node_id,
        announced_ms: 1_000,
        data: Bytes::from(format!("{{\"id\":\"{term}\"}}")),
    };
    Tree::new(&"/prod/mesos".parse().unwrap(), leader)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn every_directory_on_the_way_has_one_child_and_the_last_has_the_leader() {
        let tree = tree(12, 3);
        assert_eq!(tree.leader_path(), "/prod/mesos/json.info_0000001203");
        let (_, tree) = tree.nodes();
        for (path, child) in [
            ("/", Some("prod")),
            // As in ZooKeeper.
            ("", Some("prod")),
            ("/prod", Some("mesos")),
            ("/prod/mesos", Some("json.info_0000001203")),
            ("/prod/mesos/json.info_0000001203", None),
        ] {
            assert!(tree.children(path).map(|(name, _)| name).eq(child), "{path}");
            let stat = tree.node(path).unwrap().stat();
            assert_eq!(stat.num_children, i32::from(child.is_some()), "{path}");
            assert_eq!(stat.data_length > 0, child.is_none());
        }
        for path in [
            "/pro",
            "/prod/",
            "/mesos",
            "/zookeeper/config",
            "/prod/mesos/json.info_0000001202",
        ] {
            assert!(tree.node(path).is_none(), "{path}");
        }
        assert_eq!(tree.node_count(), 4);
    }

    #[test]
    fn only_a_client_that_is_ahead_of_us_is_ahead() {
        let tree = tree(5, 2);
        assert_eq!(tree.zxid(), 502);
        assert!(tree.is_behind(503));
        for seen in [0, -1, 502, 0x41_0000_0070] {
            assert!(!tree.is_behind(seen), "{seen}");
        }
    }

    #[test]
    fn each_restore_gives_the_same_leader_another_name_and_a_later_state() {
        let mut former = vec![tree(1, 1), tree(900, 3)];
        for restored_ms in [1_800_000_000_000, 1_800_000_002_000] {
            let leader = Announcement {
                term: 1,
                node_id: 1,
                announced_ms: 1_000,
                data: Bytes::new(),
            };
            let restored = Tree::after_restore(&"/prod/mesos".parse().unwrap(), leader, restored_ms);
            for former in &former {
                assert_ne!(restored.leader_path(), former.leader_path());
                assert!(restored.zxid() > former.zxid());
            }
            assert!(
                restored
                    .leader_path()
                    .rsplit('_')
                    .next()
                    .unwrap()
                    .parse::<i32>()
                    .is_ok()
            );
            former.push(restored);
        }
    }

    proptest! {
        #[test]
        fn a_later_leader_has_a_greater_state_and_another_name(
            term in 0u64..1 << 40, later in 0u64..3, node_id in 1u64..50, other in 1u64..50,
        ) {
            // Within one term the later leader has the greater id.
            let other = if later == 0 { node_id + other } else { other };
            let (first, second) = (tree(term, node_id), tree(term + later, other));
            prop_assert!(first.zxid() < second.zxid());
            prop_assert_ne!(first.leader_path(), second.leader_path());
            let digits = first.leader_path().rsplit('_').next().unwrap();
            prop_assert_eq!(digits.len(), 10);
            prop_assert!(digits.parse::<i32>().is_ok());
        }
    }
}
