//! Compares this replica's state hashes with the other members'.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use planted::Bug;
use seams::Peek;
use tokio::sync::watch;

use super::Guard;
use super::quarantine::Quarantine;
use crate::NodeId;
use crate::status::Status;
use crate::transport::proto;
use crate::types::ticks::Ticks;

const INTERVAL: Duration = Duration::from_millis(500);
/// Rounds before a dispute is reported. The hash that decides it may only be late.
const DISPUTE_ROUNDS: u32 = 6;

#[derive(Debug)]
pub(super) enum Verdict {
    /// Also if there is nothing to compare.
    Agreed,
    /// Hashes differ and none has a majority, or histories differ.
    Disputed(String),
    /// A majority of the voters shares another hash.
    Outvoted(String),
}

/// Judges by the latest entry at which a majority agrees, and by the differences after it.
pub(super) fn compare(own: &proto::Summary, others: &BTreeMap<NodeId, proto::Summary>, status: &Status) -> Verdict {
    let mut verdict = Verdict::Agreed;
    for hash in own.hashes.iter().rev() {
        let own_value = (hash.high, hash.low);
        let mut holders = BTreeMap::from([(own_value, vec![status.node_id])]);
        for (member, summary) in others
            .iter()
            .filter(|(id, it)| status.voters.contains_key(id) && it.release == own.release)
        {
            if let Some(theirs) = summary.hashes.iter().find(|theirs| theirs.log_id == hash.log_id) {
                holders.entry((theirs.high, theirs.low)).or_default().push(*member);
            }
        }
        let index = hash.log_id.map_or(0, |id| id.index);
        let votes = |members: &[NodeId]| members.iter().filter(|id| status.voters.contains_key(id)).count();
        // A single voter is no more likely to be right than its learner.
        let decides = |value: &_, members: &[NodeId]| {
            2 * votes(members) > status.voters.len() && (members.len() > 1 || *value == own_value)
        };
        match holders.iter().find(|(value, members)| decides(*value, members)) {
            Some((value, _)) if *value == own_value => break,
            Some((_, members)) => {
                return Verdict::Outvoted(format!(
                    "its state after entry {index} differs from that of the majority {members:?}"
                ));
            }
            None if holders.len() > 1 => {
                let groups = Vec::from_iter(holders.into_values());
                verdict = Verdict::Disputed(format!(
                    "the states of nodes {groups:?} differ after entry {index}, and none has a majority"
                ));
            }
            None => {}
        }
    }
    verdict
}

pub(crate) async fn run(guard: Arc<Guard>, status: watch::Receiver<Status>, ticks: Ticks) {
    let mut rounds = 0_u32;
    while !Bug::RepairHashesIgnored.is_injected() {
        ticks.tick(INTERVAL).await;
        let dispute = match guard.verdict(&status.peek()) {
            Verdict::Agreed => None,
            Verdict::Disputed(reason) => Some(reason),
            Verdict::Outvoted(reason) => return guard.quarantine.trip(Quarantine::Wrong(reason)),
        };
        rounds = if dispute.is_some() { rounds.saturating_add(1) } else { 0 };
        if rounds == DISPUTE_ROUNDS {
            tracing::error!(node_id = guard.node_id, dispute, "the members disagree about the state");
        }
        guard.state().dispute = dispute.filter(|_| rounds >= DISPUTE_ROUNDS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::applied::Hashes;
    use crate::types::type_config::log_id;

    /// A member whose hash has been `value` since entry 100.
    fn member(release: &str, applied: u64, value: u128) -> proto::Summary {
        let hashes = Hashes::default();
        (0..=applied).for_each(|index| hashes.record(log_id(1, index), if index < 100 { 0 } else { value }));
        proto::Summary {
            release: release.into(),
            hashes: hashes.to_wire(),
            ..Default::default()
        }
    }

    /// Of node 1 among three voters; further members are learners.
    fn verdict(members: &[proto::Summary]) -> Verdict {
        let status = Status {
            node_id: 1,
            voters: [1, 2, 3].map(|id| (id, String::new())).into(),
            ..Status::default()
        };
        compare(&members[0], &(2..).zip(members[1..].to_vec()).collect(), &status)
    }

    #[test]
    fn members_that_are_far_apart_still_share_an_index() {
        let members = [member("a", 90_001, 1), member("a", 70_003, 2), member("a", 80_007, 2)];
        assert!(members[0].hashes.len() <= 32);
        assert!(matches!(verdict(&members), Verdict::Outvoted(_)));
    }

    #[test]
    fn a_single_voter_does_not_outvote_its_learner() {
        let status = Status {
            node_id: 2,
            voters: [(1, String::new())].into(),
            ..Status::default()
        };
        let verdict = |value| compare(&member("a", 101, 1), &[(1, member("a", 101, value))].into(), &status);
        assert!(matches!(verdict(1), Verdict::Agreed));
        assert!(matches!(verdict(2), Verdict::Disputed(_)));
    }

    #[test]
    fn only_a_majority_of_voters_of_the_same_release_decides() {
        let at = |value| member("a", 101, value);
        assert!(matches!(verdict(&[at(1), at(1), at(2)]), Verdict::Agreed));
        assert!(matches!(verdict(&[at(1), at(2), at(2)]), Verdict::Outvoted(_)));
        assert!(matches!(verdict(&[at(1), at(2)]), Verdict::Disputed(_)));
        assert!(matches!(
            verdict(&[at(1), at(2), at(3), at(2), at(2)]),
            Verdict::Disputed(_)
        ));
        assert!(matches!(verdict(&[member("b", 101, 1), at(2), at(2)]), Verdict::Agreed));
    }
}
