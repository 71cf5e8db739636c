//! The two calls of a read, each with its answer: a follower asks the leader, and the leader asks the voters.

use std::time::Duration;

use tonic::{Response, Status};

use super::ReadIndex;
use crate::NodeId;
use crate::error::ReadError;
use crate::storage::log_store::LogStore;
use crate::transport::{Lane, PeerError, Transport, bounded, proto, unavailable, wire};
use crate::types::type_config::{LogId, Vote};

/// Asks the leader up to where a linearizable read must have applied.
pub(crate) async fn ask_leader(transport: &Transport, leader: NodeId, timeout: Duration) -> Result<LogId, ReadError> {
    let address = transport
        .address_of(leader)
        .ok_or(ReadError::NotLeader { leader: Some(leader) })?;
    let asked = async {
        let request = transport.sign(proto::ReadIndexRequest {}, leader)?;
        transport.client(&address, Lane::Control)?.read_index(request).await
    };
    match tokio::time::timeout(timeout, asked).await {
        Ok(Ok(reply)) => {
            let log_id = reply.into_inner().log_id.map(wire::parse_log_id);
            log_id.ok_or_else(|| ReadError::Unavailable {
                reason: format!("the response of leader {leader} at {address} has no log id"),
            })
        }
        Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
            Err(ReadError::NotLeader { leader: Some(leader) })
        }
        Ok(Err(status)) => Err(ReadError::Unavailable {
            reason: format!("leader {leader} at {address}: {}", status.message()),
        }),
        Err(_) => Err(ReadError::Unavailable {
            reason: format!("leader {leader} at {address} did not respond within {timeout:.1?}"),
        }),
    }
}

pub(crate) async fn answer_follower(read_index: &ReadIndex) -> Result<proto::ReadIndexReply, Status> {
    match read_index.get().await {
        Ok(log_id) => Ok(proto::ReadIndexReply {
            log_id: Some(wire::log_id(&log_id)),
        }),
        Err(error @ ReadError::NotLeader { .. }) => Err(Status::failed_precondition(error.to_string())),
        Err(error) => Err(unavailable(error)),
    }
}

/// Asks a replica which vote it has stored, if any.
pub(super) async fn ask_stored_vote(
    transport: &Transport,
    node_id: NodeId,
    address: &str,
    timeout: Duration,
) -> Result<Option<Vote>, PeerError> {
    let address = transport.book().locate(node_id, address);
    let reply = bounded(&address, timeout, async {
        let request = transport.sign(proto::StoredVoteRequest {}, node_id)?;
        let reply = transport.client(&address, Lane::Control)?.stored_vote(request).await?;
        let vote = reply.into_inner().vote.map(|vote| wire::parse_vote(Some(vote)));
        Ok(Response::new(vote.transpose()?))
    });
    reply.await
}

pub(crate) fn answer_stored_vote(store: &LogStore) -> proto::StoredVoteReply {
    // Whoever was given a later vote, was given it after it was stored: reads rest on this order.
    proto::StoredVoteReply {
        vote: store.vote().as_ref().map(wire::vote),
    }
}
