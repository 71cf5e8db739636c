//! Proposals from any replica: a follower streams them to the leader.
//!
//! There are no replies. The proposer sees its commands when its own state machine applies them, and proposes the others
//! again after an interruption, so its state machine must ignore duplicates.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use seams::Peek;
use tokio::sync::{Notify, mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::batcher::Proposer;
use crate::NodeId;
use crate::error::ProposeError;
use crate::liveness::links::Links;
use crate::replication::commits::AwaitedCommits;
use crate::status::Status;
use crate::transport::{Lane, Transport, proto, reason};

/// Pause after a failure, unless the leader changes first.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Both sides of the stream. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Relay {
    pub(crate) proposer: Proposer,
    pub(crate) transport: Transport,
    pub(crate) links: Arc<Links>,
    pub(crate) awaited_commits: Arc<AwaitedCommits>,
    pub(crate) status: watch::Receiver<Status>,
}

impl Relay {
    /// See [`ReplicatedLog::relay`](crate::ReplicatedLog::relay).
    pub(crate) async fn to_leader(&self, commands: mpsc::Receiver<Bytes>) -> String {
        let mut status = self.status.clone();
        let leadership = |status: &Status| (status.term, status.leader);
        let (term, leader) = leadership(&status.peek());
        let commands = ReceiverStream::new(commands);
        let failure = async {
            let failure = match leader {
                None => std::future::pending().await,
                Some(leader) if leader == self.transport.node_id() => propose_all(&self.proposer, commands, None).await,
                Some(leader) => self
                    .stream(leader, commands)
                    .await
                    .unwrap_or_else(|status| reason(&status)),
            };
            tokio::time::sleep(RETRY_PAUSE).await;
            failure
        };
        let changed = async {
            status
                .wait_for(|status| leadership(status) != (term, leader))
                .await
                .is_ok()
        };
        tokio::select! {
            biased;
            true = changed => "the leader changed".to_owned(),
            failure = failure => failure,
        }
    }

    /// Streams proposals to the leader until one fails, and returns why. A follower's lane for entries is otherwise idle.
    async fn stream(&self, leader: NodeId, commands: ReceiverStream<Bytes>) -> Result<String, tonic::Status> {
        let address = self.transport.address_of(leader);
        let address = address.ok_or_else(|| tonic::Status::unavailable("the leader has no address"))?;
        let links = Arc::clone(&self.links);
        let requests = commands.map(move |command| {
            links.sending(leader, command.len());
            proto::RelayRequest { command }
        });
        let requests = self.transport.sign(requests, leader)?;
        let reply = self.transport.client(&address, Lane::Entries)?.relay(requests).await?;
        Ok(reply.into_inner().failure)
    }

    /// The leader's side.
    pub(crate) async fn answer(
        &self,
        caller: Option<NodeId>,
        requests: Streaming<proto::RelayRequest>,
    ) -> proto::RelayReply {
        let commands = tokio_stream::StreamExt::map_while(requests, |request| Some(request.ok()?.command));
        let applied = caller.map(|caller| self.awaited_commits.of(caller));
        let failure = propose_all(&self.proposer, commands, applied).await;
        proto::RelayReply { failure }
    }
}

/// Proposes the commands here until one fails, and returns why. `applied` is notified of each success.
async fn propose_all(proposer: &Proposer, commands: impl Stream<Item = Bytes>, applied: Option<Arc<Notify>>) -> String {
    let (failures, mut failed) = mpsc::channel::<ProposeError>(1);
    let mut commands = pin!(commands);
    loop {
        let command = tokio::select! {
            biased;
            Some(error) = failed.recv() => return error.to_string(),
            command = commands.next() => command,
        };
        let Some(command) = command else {
            return "the stream of commands ended".to_owned();
        };
        let (failures, applied) = (failures.clone(), applied.clone());
        let reply = move |result| match result {
            Ok(_) => applied.iter().for_each(|applied| applied.notify_one()),
            // The first failure is enough.
            Err(error) => drop(failures.try_send(error)),
        };
        if let Err(full) = proposer.propose(command, Box::new(reply)) {
            return full.to_string();
        }
    }
}
