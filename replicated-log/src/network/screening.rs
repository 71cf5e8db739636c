//! Checks what openraft takes for granted: that no member forgets, and that no leader contradicts a commit.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::identity::{INCARNATION, PROGRESS};
use super::{Peers, identity, proto, unavailable, wire};
use crate::NodeId;
use crate::integrity::quarantine::Quarantine;
use crate::liveness::report::Report;
use crate::storage::progress::{Progress, trusts_older_images};
use crate::types::history::History;
use crate::types::removed;
use crate::types::type_config::{LogId, TypeConfig, Vote};

/// Tells the callee what [`call`] needs to find out that its directory is outdated.
pub(super) fn attach_expectations(peers: &Peers, to: NodeId, metadata: &mut MetadataMap) -> Result<(), Status> {
    let stored = peers.membership();
    if let Some(incarnation) = removed::incarnation_of(stored.membership(), to) {
        identity::attach(metadata, INCARNATION, &incarnation)?;
    }
    // What a learner has reported does not count, because it may have joined again with an empty directory.
    let votes = stored
        .membership()
        .get_joint_config()
        .iter()
        .any(|voters| voters.contains(&to));
    let reported = peers.guard().progress_of(to).filter(|_| votes);
    let lost = peers
        .acknowledged(to)
        .filter(|it| peers.guard().reverts().has_lost(to, *it));
    match lost.map(|lost| Progress::up_to(lost.entry)).or(reported) {
        Some(progress) => identity::attach(metadata, PROGRESS, &progress),
        None => Ok(()),
    }
}

/// Encodes the requests of one stream. Each that does not continue the last one carries the history that [`append`] checks.
pub(super) fn append_encoder(
    peers: Peers,
    to: NodeId,
) -> impl FnMut(&AppendEntriesRequest<TypeConfig>) -> Result<proto::AppendRequest, Status> {
    let mut sent = None;
    move |request| {
        let mut message = wire::append_request(request)?;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        if sent.replace(last) != Some(request.prev_log_id) {
            let from = match request.prev_log_id {
                _ if peers.guard().has_diverged(to) => 0,
                Some(previous) => previous.index,
                None if request.entries.is_empty() => u64::MAX,
                None => 0,
            };
            message.history = Some(peers.history_since(from).into());
        }
        Ok(message)
    }
}

/// Rejects the reply of a member that lacks what it has acknowledged, unless it is being refilled.
pub(super) fn append_reply(
    peers: &Peers,
    from: NodeId,
    reply: proto::AppendReply,
) -> Result<AppendResult<TypeConfig>, Status> {
    let result = wire::parse_append_reply(reply)?;
    if let (Err(AppendError::HigherVote(theirs)), Some(own)) = (&result, peers.store().vote()) {
        rival(from, own, *theirs)?;
    }
    if let Err(AppendError::Conflict { log_id, .. }) = &result
        && let Some(acknowledged) = peers.acknowledged(from).filter(|it| log_id.index <= it.entry.index)
        && !peers.guard().reverts().observe(from, acknowledged)
    {
        return Err(unavailable(format!(
            "node {from} has lost entry {}, which it had acknowledged",
            log_id.index
        )));
    }
    Ok(result)
}

/// Rejects a reply that names another leader of this leader's term, as an older image that leads alone can. openraft would
/// wait for ever to be deposed by that vote, and send the member nothing more. It would also take its snapshot for installed.
pub(super) fn rival(from: NodeId, own: Vote, theirs: Vote) -> Result<(), Status> {
    let (own, theirs) = (own.leader_id, theirs.leader_id);
    if theirs.term == own.term && theirs.voted_for != own.voted_for {
        return Err(unavailable(format!(
            "node {from} follows node {} in term {}",
            theirs.voted_for, theirs.term
        )));
    }
    Ok(())
}

/// Rejects every call once a member knows that this replica has gone back.
pub(super) fn call(peers: &Peers, metadata: &MetadataMap) -> Result<(), Status> {
    if let Some(named) = identity::attached(metadata, INCARNATION)
        && peers.store().is_superseded_by(named)
        && !trusts_older_images()
    {
        let reason = format!("its data directory is an older copy: incarnation {named} has superseded it");
        peers.guard().quarantine(Quarantine::Wrong(reason));
    }
    if let Some(reported) = identity::attached(metadata, PROGRESS).filter(|it| peers.store().is_behind(*it)) {
        let reason = format!("its data directory is an older copy: it had reached {reported}");
        peers.guard().quarantine(Quarantine::Wrong(reason));
    }
    peers.guard().check().map_err(unavailable)
}

/// Rejects a candidate that has gone back.
pub(super) fn vote(peers: &Peers, message: proto::VoteRequest) -> Result<VoteRequest<TypeConfig>, Status> {
    let request = wire::parse_vote_request(message)?;
    let candidate = request.vote.leader_id;
    match peers.guard().progress_of(candidate.voted_for) {
        Some(reported) if reported.exceeds(candidate.term, request.last_log_id) => {
            Err(unavailable(format!("the candidate had already reached {reported}")))
        }
        _ => Ok(request),
    }
}

pub(super) fn append(peers: &Peers, message: proto::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let history = message.history.as_ref().map(History::from);
    let request = wire::parse_append_request(message)?;
    let ids = request
        .prev_log_id
        .into_iter()
        .chain(request.entries.iter().map(|entry| entry.log_id));
    leader(peers, request.vote, history, ids)?;
    Ok(request)
}

/// Rejects a leader of another history.
pub(super) fn leader(
    peers: &Peers,
    vote: Vote,
    history: Option<History>,
    ids: impl Iterator<Item = LogId>,
) -> Result<(), Status> {
    let sender = vote.leader_id.voted_for;
    if let Some(divergence) = history.and_then(|history| divergence(peers, vote, history)) {
        if yields_to(peers, sender) {
            let reason = format!("the cluster has lost committed writes that this member has: {divergence}");
            peers.guard().quarantine(Quarantine::Conflict(reason));
        }
        return Err(unavailable(divergence));
    }
    // The history says nothing of entries without commands, and releases up to 0.5.0 send none.
    // The vote is read last, so that it is no older than the commit.
    if let Some(id) = peers
        .store()
        .contradiction(ids)
        .filter(|_| Some(vote) >= peers.store().vote())
    {
        peers.guard().quarantine(Quarantine::Conflict(format!(
            "the cluster has lost committed writes that this member has: node {}, the leader of term {}, has another entry {}",
            sender, vote.leader_id.term, id.index
        )));
    }
    peers.guard().check().map_err(unavailable)
}

fn divergence(peers: &Peers, vote: Vote, mut theirs: History) -> Option<String> {
    let overlap = peers.guard().hashes().history().overlap(&theirs);
    let own = peers.store().extend_history(overlap);
    // A current leader has every committed entry, whether it knows that or not. The vote is no older than the history.
    if peers
        .store()
        .vote()
        .is_none_or(|own| own.leader_id.term <= vote.leader_id.term)
    {
        theirs.commit_before(u64::MAX);
    }
    own.divergence(peers.node_id(), &theirs, vote.leader_id.voted_for)
}

/// A stray leader must not stop a working cluster. But if this replica has never heard of the sender, its own membership is
/// outdated, and its quorum means nothing.
fn yields_to(peers: &Peers, sender: NodeId) -> bool {
    let status = peers.status();
    let has_other_leader =
        status.leader.is_some_and(|leader| leader != sender) && !Report::own(peers, &status).wants_election;
    !has_other_leader || (status.address_of(sender).is_none() && !status.removed.contains(&sender))
}
