//! Checks what openraft takes for granted: that no member forgets, and that no leader contradicts a commit.

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::{Peers, identity, proto, unavailable, wire};
use crate::integrity::quarantine::Quarantine;
use crate::type_config::{LogId, TypeConfig, Vote};

/// Rejects every call once a member knows that this replica has gone back.
pub(super) fn call(peers: &Peers, metadata: &MetadataMap) -> Result<(), Status> {
    if let Some(reported) = identity::progress(metadata).filter(|it| peers.store().is_behind(*it)) {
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
    let request = wire::parse_append_request(message)?;
    let ids = request
        .prev_log_id
        .into_iter()
        .chain(request.entries.iter().map(|entry| entry.log_id));
    leader(peers, request.vote, ids)?;
    Ok(request)
}

/// Rejects a current leader whose log has other ids where this replica's is committed.
pub(super) fn leader(peers: &Peers, vote: Vote, ids: impl Iterator<Item = LogId>) -> Result<(), Status> {
    // The vote is read last, so that it is no older than the commit.
    if let Some(id) = peers
        .store()
        .contradiction(ids)
        .filter(|_| Some(vote) >= peers.store().vote())
    {
        peers.guard().quarantine(Quarantine::Conflict(format!(
            "the cluster has lost committed writes that this member has: node {}, the leader of term {}, has another entry {}",
            vote.leader_id.voted_for, vote.leader_id.term, id.index
        )));
    }
    peers.guard().check().map_err(unavailable)
}
