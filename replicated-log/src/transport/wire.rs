//! Between openraft's types and the messages. What a peer sent is checked here; a missing field is an error.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use tonic::Status;

use super::proto;
use crate::storage::progress::Progress;
use crate::types::Incarnation;
use crate::types::codec::{decode_entry, encode_entry};
use crate::types::history::{History, Span};
use crate::types::type_config::{self, LogId, TypeConfig, Vote, checksum, payload_bytes};

pub(crate) fn log_id(log_id: &LogId) -> proto::LogId {
    proto::LogId {
        term: log_id.leader_id.term,
        index: log_id.index,
    }
}

pub(crate) fn parse_log_id(log_id: proto::LogId) -> LogId {
    type_config::log_id(log_id.term, log_id.index)
}

pub(crate) fn incarnation(Incarnation { term, index }: Incarnation) -> proto::LogId {
    proto::LogId { term, index }
}

pub(crate) fn parse_incarnation(incarnation: Option<proto::LogId>) -> Incarnation {
    let proto::LogId { term, index } = incarnation.unwrap_or_default();
    Incarnation { term, index }
}

pub(crate) fn vote(vote: &Vote) -> proto::Vote {
    proto::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn parse_vote(vote: Option<proto::Vote>) -> Result<Vote, Status> {
    let vote = vote.ok_or_else(|| missing("vote"))?;
    Ok(type_config::vote(vote.term, vote.node_id, vote.committed))
}

fn missing(field: &str) -> Status {
    Status::invalid_argument(format!("the message has no {field}"))
}

pub(crate) fn vote_request(request: &VoteRequest<TypeConfig>, overrides_lease: bool) -> proto::VoteRequest {
    proto::VoteRequest {
        vote: Some(vote(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id),
        leadership_transfer: overrides_lease,
    }
}

pub(crate) fn parse_vote_request(request: proto::VoteRequest) -> Result<VoteRequest<TypeConfig>, Status> {
    Ok(VoteRequest::new(
        parse_vote(request.vote)?,
        request.last_log_id.map(parse_log_id),
    ))
}

pub(crate) fn vote_reply(response: &VoteResponse<TypeConfig>) -> proto::VoteReply {
    proto::VoteReply {
        vote: Some(vote(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id),
    }
}

pub(crate) fn parse_vote_reply(reply: proto::VoteReply) -> Result<VoteResponse<TypeConfig>, Status> {
    Ok(VoteResponse::new(
        parse_vote(reply.vote)?,
        reply.last_log_id.map(parse_log_id),
        reply.granted,
    ))
}

pub(crate) fn append_request(request: &AppendEntriesRequest<TypeConfig>) -> Result<proto::AppendRequest, Status> {
    let entries = request.entries.iter().map(|entry| {
        let mut bytes = Vec::with_capacity(payload_bytes(entry) + 64);
        encode_entry(entry, &mut bytes).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Bytes::from(bytes))
    });
    Ok(proto::AppendRequest {
        vote: Some(vote(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id),
        entries: entries.collect::<Result<_, Status>>()?,
        checksums: request.entries.iter().map(checksum).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id),
        history: None,
    })
}

pub(crate) fn parse_append_request(request: proto::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let entries = request
        .entries
        .into_iter()
        .map(|entry| decode_entry(entry).map_err(|error| Status::invalid_argument(error.to_string())));
    let entries: Vec<_> = entries.collect::<Result<_, Status>>()?;
    if let Some((entry, _)) = entries
        .iter()
        .zip(request.checksums)
        .find(|(entry, sent)| checksum(entry) != *sent)
    {
        return Err(Status::data_loss(format!(
            "the checksum of entry {} is wrong",
            entry.log_id.index
        )));
    }
    Ok(AppendEntriesRequest {
        vote: parse_vote(request.vote)?,
        prev_log_id: request.prev_log_id.map(parse_log_id),
        entries,
        leader_commit: request.leader_commit.map(parse_log_id),
    })
}

pub(crate) fn append_reply(result: &AppendResult<TypeConfig>) -> proto::AppendReply {
    use proto::append_reply::Result as Reply;
    proto::AppendReply {
        result: Some(match result {
            Ok(matched) => Reply::Matched(proto::Matched {
                log_id: matched.as_ref().map(log_id),
            }),
            Err(AppendError::Conflict {
                log_id: conflict,
                hint: _,
            }) => Reply::Conflict(log_id(conflict)),
            Err(AppendError::HigherVote(higher)) => Reply::HigherVote(vote(higher)),
        }),
    }
}

pub(crate) fn parse_append_reply(reply: proto::AppendReply) -> Result<AppendResult<TypeConfig>, Status> {
    use proto::append_reply::Result as Reply;
    Ok(match reply.result.ok_or_else(|| missing("result"))? {
        Reply::Matched(matched) => Ok(matched.log_id.map(parse_log_id)),
        Reply::Conflict(conflict) => Err(AppendError::Conflict {
            log_id: parse_log_id(conflict),
            hint: None,
        }),
        Reply::HigherVote(higher) => Err(AppendError::HigherVote(parse_vote(Some(higher))?)),
    })
}

impl From<History> for proto::History {
    fn from(history: History) -> Self {
        let spans = history
            .spans
            .iter()
            .flat_map(|span| [span.term, span.origin, span.first, span.last]);
        proto::History {
            start: history.start,
            committed: history.committed,
            end: history.end,
            spans: spans.collect(),
        }
    }
}

impl From<&proto::History> for History {
    fn from(history: &proto::History) -> Self {
        let span = |&[term, origin, first, last]: &[u64; 4]| Span {
            term,
            origin,
            first,
            last,
        };
        History {
            start: history.start,
            committed: history.committed,
            end: history.end,
            spans: history.spans.as_chunks().0.iter().map(span).collect(),
        }
    }
}

impl From<Progress> for proto::Progress {
    fn from(progress: Progress) -> Self {
        proto::Progress {
            term: progress.term,
            committed: progress.committed.as_ref().map(log_id),
        }
    }
}

impl From<proto::Progress> for Progress {
    fn from(progress: proto::Progress) -> Self {
        Progress {
            term: progress.term,
            committed: progress.committed.map(parse_log_id),
        }
    }
}
