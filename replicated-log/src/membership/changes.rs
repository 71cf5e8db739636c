//! Changing who is a member. Each change is committed by the log itself; voters change one at a time in one entry, or are
//! swapped by joint consensus.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, ForwardToLeader, RaftError};
use openraft::metrics::RaftMetrics;
use openraft::{ChangeMembers, Instant as _, Precondition};
use tokio::time::Instant;

use super::start::LAG_MAX;
use super::voters::check_change;
use crate::NodeId;
use crate::error::MembershipError;
use crate::liveness::links::Links;
use crate::raft::Raft;
use crate::replication::head_start::HeadStart;
use crate::types::Incarnation;
use crate::types::removed::{self, Annotations, REMOVED, members, removed_ids};
use crate::types::type_config::{Membership, Node, StoredMembership, TypeConfig};

/// For how long a change of the membership may take: its entry and what is ahead of it.
const CHANGE_PATIENCE: Duration = Duration::from_secs(10);
/// For how long a leader may take to become ready for a change: an earlier change may need two slow commits.
const READY_PATIENCE: Duration = Duration::from_secs(5);
/// Pause between two tries.
const READY_RETRY: Duration = Duration::from_millis(10);

/// What becomes of a member that a change takes out of the voters.
#[derive(PartialEq)]
enum Leaver {
    Learner,
    Removed,
}

pub(crate) async fn add_learner(raft: &Raft, node_id: NodeId, address: String) -> Result<(), MembershipError> {
    change(raft, |now| {
        if node_id == REMOVED || removed_ids(now).contains(&node_id) {
            return Err(MembershipError::Rejected {
                reason: removed::refusal(node_id),
            });
        }
        let nodes = BTreeMap::from([(node_id, Node::new(&address))]);
        Ok(Some(ChangeMembers::AddNodes(nodes)))
    })
    .await
}

/// Writes down where members are that have moved. Who has been removed meanwhile stays so.
pub(crate) async fn set_addresses(raft: &Raft, addresses: &BTreeMap<NodeId, String>) -> Result<(), MembershipError> {
    change(raft, |now| {
        let moved = members(now).filter_map(|(node_id, address)| {
            let new = addresses.get(&node_id).filter(|new| *new != address)?;
            Some((node_id, Node::new(new)))
        });
        let moved: BTreeMap<NodeId, Node> = moved.collect();
        Ok((!moved.is_empty()).then_some(ChangeMembers::SetNodes(moved)))
    })
    .await
}

/// Supersedes the member's former directories.
pub(crate) async fn set_incarnation(
    raft: &Raft,
    node_id: NodeId,
    incarnation: Incarnation,
) -> Result<(), MembershipError> {
    change(raft, |now| {
        let mut annotations = Annotations::of(now);
        if annotations.incarnations.insert(node_id, incarnation) >= Some(incarnation) {
            let reason = format!("another directory of node {node_id} was admitted meanwhile");
            return Err(MembershipError::Rejected { reason });
        }
        Ok(Some(annotations.to_change()))
    })
    .await
}

/// Makes the changes that depend on which members work. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Changes {
    pub(crate) raft: Raft,
    pub(crate) links: Arc<Links>,
    /// Its answers are no signs of life.
    pub(crate) head_start: Arc<HeadStart>,
}

impl Changes {
    pub(crate) async fn promote(&self, node_id: NodeId) -> Result<(), MembershipError> {
        self.promote_in_place_of(node_id, None).await
    }

    /// The voter becomes a spare.
    pub(crate) async fn swap(&self, voter: NodeId, spare: NodeId) -> Result<(), MembershipError> {
        self.promote_in_place_of(spare, Some(voter)).await
    }

    async fn promote_in_place_of(&self, node_id: NodeId, replaced: Option<NodeId>) -> Result<(), MembershipError> {
        let voters = |now: &Membership| {
            now.voter_ids()
                .filter(|id| Some(*id) != replaced)
                .chain([node_id])
                .collect()
        };
        let is_learner =
            |now: &Membership| now.get_node(&node_id).is_some() && now.voter_ids().all(|voter| voter != node_id);
        let works = |now: &Membership, since| {
            if !is_learner(now) {
                return Ok(());
            }
            self.approve(now, &voters(now), since)?;
            self.can_vote(node_id)
        };
        let plan = |now: &Membership| {
            if replaced.is_some_and(|replaced| !is_learner(now) || now.voter_ids().all(|voter| voter != replaced)) {
                let reason = "the voters have changed meanwhile".into();
                return Err(MembershipError::Rejected { reason });
            }
            let mut changes = vec![ChangeMembers::ReplaceAllVoters(voters(now))];
            let mut annotations = Annotations::of(now);
            annotations.spares.remove(&node_id);
            annotations.spares.extend(replaced);
            changes.extend((annotations != Annotations::of(now)).then(|| annotations.to_change()));
            Ok(Some(ChangeMembers::Batch(changes)))
        };
        change_if(&self.raft, works, plan).await
    }

    /// Makes a voter a spare, if release 0.5.0 has promoted a spare and marked a voter for its demotion.
    pub(crate) async fn demote(&self, node_id: NodeId) -> Result<(), MembershipError> {
        let works =
            |now: &Membership, since| self.approve(now, &now.voter_ids().filter(|id| *id != node_id).collect(), since);
        let plan = |now: &Membership| {
            let mut annotations = Annotations::of(now);
            let is_pending = now.voter_ids().any(|voter| annotations.spares.remove(&voter));
            annotations.spares.insert(node_id);
            let changes = vec![
                ChangeMembers::RemoveVoters(BTreeSet::from([node_id])),
                annotations.to_change(),
            ];
            Ok(is_pending.then_some(ChangeMembers::Batch(changes)))
        };
        change_if(&self.raft, works, plan).await
    }

    /// Rejects a learner that would hold up commits.
    pub(crate) fn can_vote(&self, node_id: NodeId) -> Result<(), MembershipError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        // Without progress this replica does not lead, which the change will say.
        let Some(progress) = metrics.replication else {
            return Ok(());
        };
        let matched = progress.get(&node_id).copied().flatten();
        if matched.map(|id| id.index + LAG_MAX) < metrics.last_log_index || self.links.is_stalled(node_id) {
            let reason = format!("node {node_id} has not caught up with the log");
            return Err(MembershipError::Rejected { reason });
        }
        Ok(())
    }

    pub(crate) async fn remove(&self, node_id: NodeId) -> Result<(), MembershipError> {
        let mut tries = Tries::begin();
        loop {
            let now = current(&self.raft).await?;
            let mut voters: BTreeSet<NodeId> = now.membership().voter_ids().collect();
            let changes = if voters.remove(&node_id) {
                if let Err(error) = self.approve(now.membership(), &voters, tries.start) {
                    tries.again_or(&self.raft, error).await?;
                    continue;
                }

                ChangeMembers::RemoveVoters(BTreeSet::from([node_id]))
            } else if members(now.membership()).any(|(member, _)| member == node_id) {
                ChangeMembers::RemoveNodes(BTreeSet::from([node_id]))
            } else if tries.count > 0 {
                // Another change took the second step of this removal, or somebody else has removed it meanwhile.
                return Ok(());
            } else {
                return Err(MembershipError::Rejected {
                    reason: format!("node {node_id} is not a member"),
                });
            };
            let changes = ChangeMembers::Batch(vec![changes, removed::remember(now.membership(), node_id)]);
            match change_from(&self.raft, &now, changes, Leaver::Removed).await {
                Err(error @ MembershipError::Unavailable { .. }) => tries.again_or(&self.raft, error).await?,
                done => return done,
            }
        }
    }

    /// Checks whether these may become the voters. Only replies to requests since then count: a voter may have died after
    /// an earlier one.
    fn approve(&self, now: &Membership, voters: &BTreeSet<NodeId>, since: Instant) -> Result<(), MembershipError> {
        let failed = self.unresponsive(voters, since);
        check_change(&now.voter_ids().collect(), voters, &failed).map_err(|reason| MembershipError::Rejected { reason })
    }

    /// The members that have not answered since then, or that cannot write.
    fn unresponsive(&self, members: &BTreeSet<NodeId>, since: Instant) -> BTreeSet<NodeId> {
        // Read first, so that it holds no answer of the head start that `since` does not exclude.
        let answers = self.raft.metrics().borrow_watched().heartbeat.clone();
        let since = self.head_start.last_answer().map_or(since, |last| last.max(since));
        let is_silent = |voter: &NodeId| {
            let asked = answers.as_ref().map(|answers| answers.get(voter).copied().flatten());
            // Without answers this replica does not lead, which the change will say.
            voter != self.raft.node_id()
                && asked.is_some_and(|asked| asked.is_none_or(|asked| since.elapsed() <= asked.elapsed()))
        };
        members
            .iter()
            .copied()
            .filter(|member| is_silent(member) || self.links.is_stalled(*member))
            .collect()
    }
}

/// Those that have answered nothing that this leader has asked in so long; nobody if it does not lead.
pub(crate) fn silent_for(
    metrics: &RaftMetrics<TypeConfig>,
    members: impl Iterator<Item = NodeId>,
    time: Duration,
) -> Vec<NodeId> {
    let Some(answers) = &metrics.heartbeat else {
        return Vec::new();
    };
    let is_silent = |member: &NodeId| {
        let last = answers.get(member).copied().flatten();
        *member != metrics.id && last.is_none_or(|asked| asked.elapsed() > time)
    };
    members.filter(is_silent).collect()
}

/// The membership now, and the entry that says so; the status may be a moment behind.
pub(crate) async fn current(raft: &Raft) -> Result<Arc<StoredMembership>, MembershipError> {
    let read = raft.with_raft_state(|state| Arc::clone(state.membership_state.effective()));
    read.await.map_err(|fatal| MembershipError::Fatal {
        reason: fatal.to_string(),
    })
}

/// Makes the change that `plan` wants, given the membership at that moment; `None` if there is nothing to do.
async fn change(
    raft: &Raft,
    plan: impl Fn(&Membership) -> Result<Option<ChangeMembers<NodeId, Node>>, MembershipError>,
) -> Result<(), MembershipError> {
    change_if(raft, |_, _| Ok(()), plan).await
}

/// The same once `works` accepts the result, by the replies since the given time.
async fn change_if(
    raft: &Raft,
    works: impl Fn(&Membership, Instant) -> Result<(), MembershipError>,
    plan: impl Fn(&Membership) -> Result<Option<ChangeMembers<NodeId, Node>>, MembershipError>,
) -> Result<(), MembershipError> {
    let mut tries = Tries::begin();
    loop {
        let now = current(raft).await?;
        let Some(changes) = plan(now.membership())? else {
            return Ok(());
        };
        if let Err(error) = works(now.membership(), tries.start) {
            tries.again_or(raft, error).await?;
            continue;
        }
        match change_from(raft, &now, changes, Leaver::Learner).await {
            Err(error @ MembershipError::Unavailable { .. }) => tries.again_or(raft, error).await?,
            done => return done,
        }
    }
}

/// Takes the second step of a change of the voters whose first was left behind; returns whether there was one.
pub(crate) async fn finish_change(raft: &Raft) -> Result<bool, MembershipError> {
    let now = current(raft).await?;
    if !is_between_steps(&now) {
        return Ok(false);
    }
    // A swap marks its voter. Otherwise this is a change by a release up to 0.4.0.
    let spares = Annotations::of(now.membership()).spares;
    let is_swap = now.membership().voter_ids().any(|voter| spares.contains(&voter));
    let leaver = if is_swap { Leaver::Learner } else { Leaver::Removed };
    // No voter is added: of two sets of voters the newer one stays.
    step_from(raft, &now, ChangeMembers::AddVoterIds(BTreeSet::new()), leaver).await?;
    Ok(true)
}

/// Whether a change of the voters has made the first of its two steps: a quorum of the old and one of the new are needed.
fn is_between_steps(now: &StoredMembership) -> bool {
    now.membership().get_joint_config().len() > 1
}

/// Changes the membership as the caller has looked at it, one change after the other. The core would take a change between the
/// two steps of another one, and lead to a third set of voters: as a leader that removes itself it then stops.
async fn change_from(
    raft: &Raft,
    now: &StoredMembership,
    changes: ChangeMembers<NodeId, Node>,
    leaver: Leaver,
) -> Result<(), MembershipError> {
    if is_between_steps(now) {
        return Err(MembershipError::Unavailable {
            reason: format!("another membership change is in progress: {}", now.membership()),
        });
    }
    step_from(raft, now, changes, leaver).await
}

/// Changes the membership if it is still what the caller has looked at: another change may come in between, of all things the
/// removal of this leader.
async fn step_from(
    raft: &Raft,
    now: &StoredMembership,
    changes: ChangeMembers<NodeId, Node>,
    leaver: Leaver,
) -> Result<(), MembershipError> {
    // A leader that has removed itself leads until that is committed; the core takes no further change from it.
    if !now.membership().voter_ids().any(|voter| voter == *raft.node_id()) {
        return Err(MembershipError::NotLeader { leader: None });
    }
    let unchanged = Precondition::LastMembershipLogId {
        last_membership_log_id: *now.log_id(),
    };
    let changed = raft.change_membership_if(changes, leaver == Leaver::Learner, [unchanged]);
    match tokio::time::timeout(CHANGE_PATIENCE, changed).await {
        Err(_) => Err(MembershipError::Unknown),
        Ok(changed) => changed.map(drop).map_err(membership_error),
    }
}

/// The tries of one change. A leader that has just won is not ready for a moment and has heard of nobody, and one change waits for
/// another: nothing was appended then, so asking again is safe.
pub(crate) struct Tries {
    pub(crate) start: Instant,
    count: u32,
}

impl Tries {
    pub(crate) fn begin() -> Tries {
        Tries {
            start: Instant::now(),
            count: 0,
        }
    }

    /// Waits until the next try is due; `error` if there is none.
    pub(crate) async fn again_or(&mut self, raft: &Raft, error: MembershipError) -> Result<(), MembershipError> {
        if self.start.elapsed() > READY_PATIENCE {
            return Err(error);
        }
        // A change waits for fresh responses of the members, and the periodic heartbeats are rare.
        if self.count == 0 && raft.trigger().heartbeat().await.is_err() {
            return Err(error);
        }
        self.count += 1;
        tokio::time::sleep(READY_RETRY).await;
        Ok(())
    }
}

fn membership_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> MembershipError {
    match error {
        RaftError::Fatal(fatal) => MembershipError::Fatal {
            reason: fatal.to_string(),
        },
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => membership_forward(forward),
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => MembershipError::Unknown,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            error @ (ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_)),
        )) => MembershipError::Unavailable {
            reason: error.to_string(),
        },
        // Nothing was done, or the first of two steps, and the second by another change.
        RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => MembershipError::Unavailable {
            reason: error.to_string(),
        },
        RaftError::APIError(error) => MembershipError::Rejected {
            reason: error.to_string(),
        },
    }
}

fn membership_forward(forward: ForwardToLeader<TypeConfig>) -> MembershipError {
    if forward.reason == ForwardReason::LeaseExpired {
        return MembershipError::Unavailable {
            reason: "no quorum confirms this leader".into(),
        };
    }
    MembershipError::NotLeader {
        leader: forward.leader_id,
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::fixture;

    #[tokio::test(start_paused = true)]
    async fn a_removal_that_an_earlier_release_began_is_completed() {
        let (raft, _) = fixture::replica(&Default::default()).await;
        let nodes = BTreeMap::from([1, 2, 3].map(|id| (id, Node::new(id.to_string()))));
        let joint = Membership::new(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3])], nodes).unwrap();
        let entries = vec![fixture::members(), fixture::entry(1, EntryPayload::Membership(joint))];
        raft.append_entries(fixture::append(entries, None))
            .await
            .unwrap()
            .unwrap();
        raft.trigger().elect(false).await.unwrap();
        let wait = raft.wait(Some(Duration::from_secs(30)));
        wait.applied_index(Some(2), "it leads").await.unwrap();

        assert!(finish_change(&raft).await.unwrap());
        let metrics = wait.voter_ids([2, 3], "the new voters remain").await.unwrap();
        assert!(metrics.membership_config.membership().get_node(&1).is_none());
        assert!(!finish_change(&raft).await.unwrap());
    }
}
