//! Who has to agree, and who does. Only what the leader says of its voters counts: a member that was removed still calls itself one,
//! and masters that were not named are members all the same.

use super::replica::Replica;

/// The members that vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quorum {
    pub(super) voters: u64,
    /// How many of them take part.
    pub(super) present: u64,
    /// How many have to.
    pub(super) needed: u64,
}

/// Whoever leads. A deposed leader that has not noticed yet has an older term.
pub(super) fn leader(replicas: &[Replica]) -> Option<&Replica> {
    let leaders = replicas.iter().filter(|replica| replica.leads());
    leaders.max_by_key(|replica| replica.term)
}

/// Marks masters that run although they have been removed, and says so. One that the leader merely does not list may be joining,
/// or know more than a leader that runs from an older disk image.
pub(super) fn mark_removed(leader: &Replica, replicas: &mut [Replica]) -> Vec<String> {
    let is_member = |node_id: &u64| leader.voters.contains_key(node_id) || leader.learners.contains_key(node_id);
    let mut sentences = Vec::new();
    for replica in replicas
        .iter_mut()
        .filter(|replica| replica.node_id > 0 && !is_member(&replica.node_id))
    {
        if !leader.removed.contains(&replica.node_id) {
            sentences.push(format!(
                "master {} is running, but the leader does not know node {}. It may have writes that the leader lacks: keep its data",
                replica.address, replica.node_id
            ));
            continue;
        }
        replica.role = "removed".to_owned();
        replica.error = None;
        sentences.push(format!(
            "master {} is running, but node {} is not a member of the cluster: stop it",
            replica.address, replica.node_id
        ));
    }
    sentences
}

/// The replica whose list of members counts: the leader, or else the one with the most entries.
pub(super) fn membership<'a>(leader: Option<&'a Replica>, replicas: &'a [Replica]) -> Option<&'a Replica> {
    let informed = replicas.iter().filter(|replica| !replica.voters.is_empty());
    leader.or_else(|| informed.max_by_key(|replica| replica.last_log_index))
}

/// Whether a member is known, or has to be assumed, to take no part.
pub(super) fn is_down(node_id: u64, leader: Option<&Replica>, replicas: &[Replica]) -> bool {
    let silent = membership(leader, replicas).map(|newest| &newest.silent);
    match replicas.iter().find(|replica| replica.node_id == node_id) {
        _ if silent.is_some_and(|silent| silent.contains(&node_id)) => true,
        Some(replica) => replica.error.is_some(),
        // It is up if a leader hears from it.
        None => leader.is_none(),
    }
}

impl Quorum {
    pub(super) fn of(leader: Option<&Replica>, replicas: &[Replica]) -> Quorum {
        let Some(newest) = membership(leader, replicas) else {
            let present = replicas.iter().filter(|replica| replica.error.is_none());
            return Quorum::new(replicas.len(), present.count());
        };
        let present = newest.voters.keys().filter(|voter| !is_down(**voter, leader, replicas));
        Quorum::new(newest.voters.len(), present.count())
    }

    fn new(voters: usize, present: usize) -> Quorum {
        Quorum {
            voters: voters as u64,
            present: present as u64,
            needed: voters as u64 / 2 + 1,
        }
    }

    pub(super) fn is_there(self) -> bool {
        self.present >= self.needed
    }
}
