//! What a replica says about itself.

pub(crate) mod counters;
pub(crate) mod notices;
pub(crate) mod repair;

use std::collections::{BTreeMap, BTreeSet};

use crate::{LogPosition, NodeId};

/// The Raft role of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Receives entries, does not vote. Also before the cluster is founded.
    #[default]
    Learner,
    /// Follows the leader and votes.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
}

/// A vote as a replica stores it: one in each term, replaced by one of a later term or by that of the term's leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredVote {
    /// The term it is for.
    pub term: u64,
    /// The candidate or leader; 0 before the first vote.
    pub node_id: NodeId,
    /// Whether a quorum has voted so: the node leads.
    pub committed: bool,
}

/// The state of a replica at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// This replica.
    pub node_id: NodeId,
    /// The cluster's id, once it is founded or joined.
    pub cluster_id: Option<String>,
    /// The current term. It has at most one leader.
    pub term: u64,
    /// This replica's role.
    pub role: Role,
    /// Who leads, as far as this replica knows; `None` also when it has not heard of its leader for five times the
    /// longest election timeout and some round trips.
    pub leader: Option<NodeId>,
    /// The vote stored here: whom this replica voted for in its term, or who leads in it.
    pub vote: StoredVote,
    /// Index of the last entry stored here.
    pub last_log: Option<u64>,
    /// The last entry known to be committed.
    pub committed: Option<LogPosition>,
    /// The last entry applied here.
    pub applied: Option<LogPosition>,
    /// The last entry of the newest snapshot.
    pub snapshot: Option<LogPosition>,
    /// The last entry removed from the log.
    pub purged: Option<LogPosition>,
    /// Who votes, with addresses.
    pub voters: BTreeMap<NodeId, String>,
    /// Who receives entries without voting, with addresses.
    pub learners: BTreeMap<NodeId, String>,
    /// Ids that were removed, and cannot come back.
    pub removed: BTreeSet<NodeId>,
    /// On the leader: members that have answered nothing for five times the longest election timeout and some round trips and syncs.
    pub silent: BTreeSet<NodeId>,
    /// Whether the voters are being changed: until that is finished, a quorum of the old ones is needed too.
    pub is_joint: bool,
    /// On the leader: how far each other replica's log is known to match, as an index.
    pub matched: BTreeMap<NodeId, Option<u64>>,
    /// Whether this replica acknowledges nothing because its disk is full.
    pub disk_full: bool,
    /// Whether the replica works; false after a shutdown or a fatal error.
    pub running: bool,
    /// Why the replica is broken, if it is.
    pub fatal: Option<String>,
    /// What else an operator has to know about this replica, a sentence each.
    pub notices: Vec<String>,
}

impl Status {
    /// Whether this replica leads.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Voters and learners, with the addresses that the membership has.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let members = self.voters.iter().chain(&self.learners);
        members.map(|(node_id, address)| (*node_id, address.as_str()))
    }

    /// Where the membership has a voter or learner.
    pub fn address_of(&self, node_id: NodeId) -> Option<&str> {
        let address = self.voters.get(&node_id).or_else(|| self.learners.get(&node_id));
        address.map(String::as_str)
    }
}
