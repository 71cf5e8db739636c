//! Receives what a leader sends: entries, heartbeats and transfers of the leadership.

use std::sync::Arc;

use futures_util::StreamExt;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest};
use planted::Bug;
use seams::Peek;
use tokio::sync::watch;
use tonic::{Status, Streaming};

use super::commits;
use crate::NodeId;
use crate::controls::ControlStore;
use crate::integrity::screening::Screening;
use crate::liveness::monitor::Monitor;
use crate::raft::Raft;
use crate::status::counters::{Cause, Counters, Event};
use crate::transport::{Replies, proto, unavailable, wire};
use crate::types::type_config::TypeConfig;

/// Checks a leader's requests, and hands them to openraft.
pub(crate) struct Follower {
    pub(crate) raft: Raft,
    pub(crate) screening: Arc<Screening>,
    pub(crate) monitor: Monitor,
    pub(crate) controls: ControlStore,
    pub(crate) counters: Counters,
    pub(crate) status: watch::Receiver<crate::status::Status>,
}

impl Follower {
    pub(crate) async fn append(&self, message: proto::AppendRequest) -> Result<proto::AppendReply, Status> {
        let request = self.screen(message)?;
        self.monitor.contact().heard();
        let result = self.raft.append_entries(request).await.map_err(unavailable)?;
        Ok(self.reply(&result))
    }

    pub(crate) fn append_stream(
        self: &Arc<Self>,
        messages: Streaming<proto::AppendRequest>,
    ) -> Replies<proto::AppendReply> {
        let (follower, node_id) = (Arc::clone(self), *self.raft.node_id());
        // The first broken message ends the stream; what came before it counts.
        let requests = messages.scan(None, move |committed, message| {
            follower.monitor.contact().heard();
            let mut parsed = message.and_then(|message| follower.screen(message));
            if let Ok(request) = &parsed
                && committed
                    .replace(request.leader_commit)
                    .is_some_and(|before| before < request.leader_commit)
            {
                follower.monitor.saw_commit(request.vote);
            }
            if Bug::SkipTermCheck.is_injected() {
                parsed = parsed.map(|request| crate::planted_bugs::as_of_leader(request, follower.status.peek().vote));
            }
            let parsed = parsed.inspect_err(|status| {
                tracing::info!(node_id, reason = status.message(), "a replication stream ended");
            });
            std::future::ready(parsed.ok())
        });
        let (follower, results) = (Arc::clone(self), self.raft.stream_append(requests));
        let replies = results.map(move |result| Ok::<_, Status>(follower.reply(&result.map_err(unavailable)?)));
        Box::pin(commits::without_repeats(Box::pin(replies)))
    }

    fn screen(&self, message: proto::AppendRequest) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        self.screening.append(message, |sender| self.yields_to(sender))
    }

    fn reply(&self, result: &AppendResult<TypeConfig>) -> proto::AppendReply {
        if matches!(result, Err(AppendError::Conflict { .. })) {
            self.counters.count(Event::AppendsRefused);
        }
        wire::append_reply(result)
    }

    /// A stray leader must not stop a working cluster. But if this replica has never heard of the sender, its own membership is
    /// outdated, and its quorum means nothing.
    pub(super) fn yields_to(&self, sender: NodeId) -> bool {
        let status = self.status.peek().clone();
        let has_other_leader =
            status.leader.is_some_and(|leader| leader != sender) && !self.monitor.report(&status).wants_election;
        !has_other_leader || (status.address_of(sender).is_none() && !status.removed.contains(&sender))
    }

    pub(crate) async fn transfer_leader(
        &self,
        request: proto::TransferLeaderRequest,
    ) -> Result<proto::TransferLeaderReply, Status> {
        let from_leader = wire::parse_vote(request.from_leader)?;
        self.controls.merge(request.chosen.map(|it| proto::Controls {
            transfer: Some(it),
            ..Default::default()
        }));
        let term = from_leader.leader_id.term;
        // The request also reaches those who shall not campaign.
        if request.to_node == *self.raft.node_id() {
            self.counters.expect_campaign(term, Some(Cause::Transfer));
        }
        let request = TransferLeaderRequest::new(
            from_leader,
            request.to_node,
            request.last_log_id.map(wire::parse_log_id),
        );
        let response = self.raft.handle_transfer_leader(request).await.map_err(unavailable)?;
        if response.is_err() {
            self.counters.expect_campaign(term, None);
        }
        Ok(proto::TransferLeaderReply {
            refused: response.err().map(|error| error.to_string()),
        })
    }
}
