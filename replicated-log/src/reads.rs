//! Up to where a linearizable read must have applied: the leader's side.
//!
//! A read may be answered from a state that has everything in it that anybody was told before the read began. The leader
//! finds out how far that is in a *round*, which all reads that came before it share:
//!
//! 1. In one step of the core it notes the vote it leads by, the last committed entry, and who votes. That entry has to
//!    be of its own term; a leader that has just won waits for its first one.
//! 2. Then it asks the other voters which vote they have stored. The noted entry is the answer once a quorum has stored
//!    the noted vote: a majority of the voters, of both the old and the new ones while they are being changed.
//!
//! Why that is enough. Suppose that at step 1 a later term already had a leader. A quorum had voted for it, each of whom
//! stored that vote before giving it. One of them is also among those who answer in step 2, and would name that vote or
//! a later one, because a vote is never taken back. So there was no later leader yet, and whatever anybody had been
//! told was committed by this leader, hence not after the noted entry, or in an earlier term, hence before this leader's
//! first entry, and so before the noted one.
//!
//! The two quorums have a member in common also while voters change. A leader begins a change only when the one before
//! is committed, and whoever leads next has the noted entry and all before it in its log. So it was elected by the
//! voters noted here or by those just before them, and any quorum of the former shares a member with any of the latter:
//! they differ by one voter, or by a joint step.
//!
//! openraft's own confirmation (`ReadPolicy::ReadIndex`) is not used. It counts replies to appends, and `replication::head_start` makes
//! some of those up. `tests/replicas/stale_read.rs` checks that a late reply confirms nothing.

pub(crate) mod calls;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use seams::Peek;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::error::ReadError;
use crate::liveness::links::Links;
use crate::raft::Raft;
use crate::status::Status;
use crate::storage::log_store::LogStore;
use crate::transport::Transport;
use crate::types::type_config::{LogId, Membership, StoredMembership, TypeConfig, Vote};

/// Reads that wait for the next round at most; whoever comes later waits to be let in.
const READS_MAX: usize = 4096;
/// Rounds under way at once. A lone read has one of its own at once; under load, reads gather for the next that may begin.
const ROUNDS_MAX: usize = 4;
/// For how long a round may take, in longest election timeouts: a leader that finds no quorum for so long has probably
/// been replaced. Measured round trips and syncs are added.
const ROUND_ELECTIONS: u32 = 5;
/// Pause before a voter is asked again that did not answer, or has not heard of this leader yet.
const ASK_AGAIN: Duration = Duration::from_millis(10);

type Answer = Result<LogId, ReadError>;

/// Where reads ask. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ReadIndex(mpsc::Sender<oneshot::Sender<Answer>>);

impl ReadIndex {
    /// The entry up to which a read that begins now must have applied. Answered by the leader only.
    pub(crate) async fn get(&self) -> Answer {
        let stopped = || ReadError::Unavailable {
            reason: "the replica is shut down".into(),
        };
        let (reply, answer) = oneshot::channel();
        self.0.send(reply).await.map_err(|_| stopped())?;
        answer.await.unwrap_or_else(|_| Err(stopped()))
    }
}

/// The question and what answers it. The latter runs for as long as the replica does.
pub(crate) fn read_index(
    config: &ReplicaConfig,
    raft: Raft,
    transport: Transport,
    links: Arc<Links>,
    store: LogStore,
    status: watch::Receiver<Status>,
) -> (ReadIndex, impl Future<Output = ()> + use<>) {
    let (sender, queue) = mpsc::channel(READS_MAX);
    let rounds = Rounds {
        raft,
        transport,
        links,
        store,
        status,
        limit_min: config.timers.election_max * ROUND_ELECTIONS,
        limit_max: config.read_timeout,
    };
    (ReadIndex(sender), rounds.run(queue))
}

/// Makes rounds.
#[derive(Clone)]
struct Rounds {
    raft: Raft,
    transport: Transport,
    links: Arc<Links>,
    store: LogStore,
    status: watch::Receiver<Status>,
    limit_min: Duration,
    limit_max: Duration,
}

/// What a replica is to reads at one moment.
enum Standing {
    /// It leads, and has committed an entry of its own term.
    Leads(Lead),
    /// It leads, and knows the last committed entry only once it has committed its first one.
    Begins { term: u64 },
    /// It does not lead.
    Follows { leader: Option<NodeId> },
}

/// What step 1 notes.
struct Lead {
    vote: Vote,
    committed: LogId,
    membership: Arc<StoredMembership>,
}

impl Rounds {
    async fn run(self, mut queue: mpsc::Receiver<oneshot::Sender<Answer>>) {
        let places = Arc::new(Semaphore::new(ROUNDS_MAX));
        let mut under_way = JoinSet::new();
        while let Some(first) = queue.recv().await {
            let Ok(place) = Arc::clone(&places).acquire_owned().await else {
                return;
            };
            // All that have come until the round begins.
            let mut waiting = vec![first];
            while let Ok(next) = queue.try_recv() {
                waiting.push(next);
            }
            let rounds = self.clone();
            under_way.spawn(async move {
                let answer = rounds.round().await;
                for reply in waiting {
                    // A reader that went away does not need the answer.
                    drop(reply.send(answer.clone()));
                }
                drop(place);
            });
            while under_way.try_join_next().is_some() {}
        }
    }

    async fn round(&self) -> Answer {
        let limit = (self.limit_min + 6 * self.links.step_time(self.store.disk_speed())).min(self.limit_max);
        let confirmed = tokio::time::timeout(limit, async {
            let lead = self.lead().await?;
            self.confirm(&lead).await?;
            Ok(lead.committed)
        });
        confirmed.await.unwrap_or_else(|_| {
            Err(ReadError::Unavailable {
                reason: format!("no quorum confirmed the leader within {limit:.0?}"),
            })
        })
    }

    /// Step 1.
    async fn lead(&self) -> Result<Lead, ReadError> {
        let node_id = self.transport.node_id();
        loop {
            let standing = self.raft.with_raft_state(move |state| standing(node_id, state)).await;
            match standing {
                Ok(Standing::Leads(lead)) => return Ok(lead),
                Ok(Standing::Follows { leader }) => return Err(ReadError::NotLeader { leader }),
                // A quarantined replica withdraws before its core stops, and the wait below would return at once.
                Ok(Standing::Begins { .. }) if !self.status.peek().running => {
                    return Err(ReadError::NotLeader { leader: None });
                }
                Ok(Standing::Begins { term }) => {
                    let has_begun = |status: &Status| {
                        let committed = status.committed.is_some_and(|committed| committed.term >= term);
                        committed || status.term > term || !status.running
                    };
                    // An error means that the replica has stopped, which the core says next.
                    drop(self.status.clone().wait_for(has_begun).await);
                }
                Err(fatal) => {
                    return Err(ReadError::Fatal {
                        reason: fatal.to_string(),
                    });
                }
            }
        }
    }

    /// Step 2. A leader alone is its own quorum and asks nobody.
    async fn confirm(&self, lead: &Lead) -> Result<(), ReadError> {
        let membership = lead.membership.membership();
        let mut confirmed = BTreeSet::from([self.transport.node_id()]);
        let others = membership.voter_ids().filter(|id| *id != self.transport.node_id());
        let mut questions: FuturesUnordered<_> = others
            .filter_map(|id| Some(self.holds_to(id, &membership.get_node(&id)?.addr, lead.vote)))
            .collect();
        while !is_quorum(membership, &confirmed) {
            match questions.next().await {
                Some(Some(voter)) => drop(confirmed.insert(voter)),
                Some(None) => {}
                // Too many have stored a later vote. The core may not have heard of that yet.
                None => return Err(ReadError::NotLeader { leader: None }),
            }
        }
        Ok(())
    }

    /// Asks a voter until it says that it has stored this vote; `None` when it has stored a later one.
    async fn holds_to(&self, voter: NodeId, address: &str, vote: Vote) -> Option<NodeId> {
        loop {
            match calls::ask_stored_vote(&self.transport, voter, address, self.limit_max).await {
                // Whether it knows that the candidate has won does not matter.
                Ok(Some(stored)) if stored.leader_id == vote.leader_id => return Some(voter),
                Ok(Some(stored)) if stored.leader_id.term > vote.leader_id.term => return None,
                Ok(_) => {}
                Err(error) => tracing::debug!(voter, %error, "the leader is not confirmed yet"),
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }
}

fn standing(node_id: NodeId, state: &openraft::RaftState<TypeConfig>) -> Standing {
    let vote = *state.vote_ref();
    let leader = vote.committed.then_some(vote.leader_id.voted_for);
    if leader != Some(node_id) || state.server_state != ServerState::Leader {
        return Standing::Follows {
            leader: leader.filter(|leader| *leader != node_id),
        };
    }
    let term = vote.leader_id.term;
    match state.local_committed() {
        Some(committed) if committed.leader_id.term == term => Standing::Leads(Lead {
            vote,
            committed: *committed,
            membership: Arc::clone(state.membership_state.effective()),
        }),
        _ => Standing::Begins { term },
    }
}

/// Whether these are a majority of each set of voters.
fn is_quorum(membership: &Membership, confirmed: &BTreeSet<NodeId>) -> bool {
    let mut sets = membership.get_joint_config().iter();
    sets.all(|voters| 2 * voters.intersection(confirmed).count() > voters.len())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::types::type_config::Node;

    #[test]
    fn a_quorum_is_a_majority_of_both_the_old_and_the_new_voters() {
        let membership = |voters: &[&[u64]]| {
            let voters: Vec<BTreeSet<u64>> = voters.iter().map(|set| set.iter().copied().collect()).collect();
            let nodes: BTreeMap<u64, Node> = voters
                .iter()
                .flatten()
                .map(|id| (*id, Node::new(id.to_string())))
                .collect();
            Membership::new(voters, nodes).unwrap()
        };
        type Case<'a> = (&'a [&'a [u64]], &'a [u64], bool);
        let cases: [Case<'_>; 8] = [
            (&[&[1]], &[1], true),
            (&[&[1, 2]], &[1], false),
            (&[&[1, 2, 3]], &[1, 3], true),
            (&[&[1, 2, 3, 4]], &[1, 2], false),
            (&[&[1, 2, 3], &[3, 4, 5]], &[1, 2], false),
            (&[&[1, 2, 3], &[3, 4, 5]], &[1, 3, 4], true),
            // A leader that is no voter any more does not count.
            (&[&[2, 3]], &[1, 2], false),
            (&[&[1, 2, 3], &[2]], &[1, 3], false),
        ];
        for (voters, confirmed, expected) in cases {
            let confirmed = confirmed.iter().copied().collect();
            assert_eq!(
                is_quorum(&membership(voters), &confirmed),
                expected,
                "{voters:?}, {confirmed:?}"
            );
        }
    }
}
