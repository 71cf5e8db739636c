//! What openraft sends to one peer.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::anyerror::AnyError;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use seams::RecurringBy;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::commits::{self, AwaitedCommits};
use super::head_start::HeadStart;
use crate::NodeId;
use crate::controls::ControlStore;
use crate::integrity::screening::{self, Screening};
use crate::liveness::links::Links;
use crate::status::counters::Event;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::{FRAME_BYTES, Image, SnapshotData};
use crate::transport::{Lane, Transport, proto, wire};
use crate::types::removed::REMOVED;
use crate::types::type_config::{Node, Snapshot, TypeConfig, Vote, payload_bytes};

/// Pause before an unreachable peer is tried again; constant, because a restarted peer shall be found at once.
const BACKOFF: Duration = Duration::from_millis(20);
/// Pause between two tries to send entries to the learner that stands for removed members.
const REMOVED_PAUSE: Duration = Duration::from_secs(1);
/// Time to open a stream of entries. It may have to wait behind the rest of the last one on a slow link, and each attempt that is
/// cancelled would add to that. A dead connection is closed much sooner.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before a snapshot that would be rejected is considered again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);
/// Chunks of a snapshot read ahead of the network.
const CHUNKS_AHEAD: usize = 2;

/// Counts the snapshots that are being sent.
#[derive(Default)]
pub(crate) struct SnapshotsInFlight(Arc<()>);

impl SnapshotsInFlight {
    /// One counts until the result is dropped.
    fn add(&self) -> Arc<()> {
        Arc::clone(&self.0)
    }

    pub(crate) fn any(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// What the clients of one replica share.
pub(crate) struct Sender {
    transport: Transport,
    store: LogStore,
    links: Arc<Links>,
    screening: Arc<Screening>,
    /// An operator's choice of a leader travels with the transfer.
    controls: ControlStore,
    stop: CancellationToken,
    /// Members that do not answer.
    silent: Mutex<RecurringBy<NodeId>>,
    pub(crate) head_start: Arc<HeadStart>,
    pub(crate) awaited_commits: Arc<AwaitedCommits>,
    pub(crate) snapshots: Arc<SnapshotsInFlight>,
}

impl Sender {
    pub(crate) fn new(
        transport: Transport,
        store: LogStore,
        links: Arc<Links>,
        screening: Arc<Screening>,
        controls: ControlStore,
        stop: CancellationToken,
    ) -> Self {
        Sender {
            transport,
            store,
            links,
            screening,
            controls,
            stop,
            silent: Mutex::default(),
            head_start: Arc::default(),
            awaited_commits: Arc::default(),
            snapshots: Arc::default(),
        }
    }

    /// A member has answered what was asked at `began`, or has not, for a reason. Says so when that goes on.
    fn heard_from(&self, member: NodeId, address: &str, began: Instant, answer: Result<(), &str>) {
        if answer.is_ok() {
            self.links.replied(member);
        }
        let mut silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        match answer {
            Ok(()) if silent.is_over(&member) => tracing::info!(member, address, "the member responds again"),
            Ok(()) => {}
            Err(reason) if silent.is_due(&member, began) => {
                tracing::warn!(member, address, reason, "a member does not respond");
            }
            Err(_) => {}
        }
    }
}

/// Makes clients for openraft.
pub(crate) struct Factory(pub(crate) Arc<Sender>);

impl Factory {
    fn client(&self, target: NodeId, node: &Node, lane: Lane) -> Client {
        Client {
            sender: Arc::clone(&self.0),
            target,
            address: node.addr.clone(),
            lane,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Client;

    async fn new_client(&mut self, target: NodeId, node: &Node) -> Client {
        self.client(target, node, Lane::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Node) -> Client {
        self.client(target, node, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &Node) -> Client {
        self.client(target, node, Lane::Snapshots)
    }
}

/// Sends to one peer.
pub(crate) struct Client {
    sender: Arc<Sender>,
    target: NodeId,
    /// Where the membership had it when this was made.
    address: String,
    /// The lane of entries, heartbeats or snapshots; votes always take the control lane.
    lane: Lane,
}

impl Client {
    /// The core keeps its clients when only the address of a member changes.
    fn address(&self) -> String {
        let now = self.sender.transport.address_of(self.target);
        now.unwrap_or_else(|| self.address.clone())
    }

    fn timeout(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        Timeout {
            action,
            id: self.sender.transport.node_id(),
            target: self.target,
            timeout,
        }
    }

    async fn bounded<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        let began = Instant::now();
        let answer = tokio::time::timeout(limit, call).await;
        let heard = match &answer {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(status.message()),
            Err(_) => Err("request timed out"),
        };
        self.sender.heard_from(self.target, &self.address(), began, heard);
        match answer {
            Ok(answer) => answer.map_err(|status| rpc_error(&status)),
            Err(_) => Err(self.timeout(action, limit).into()),
        }
    }

    async fn ask_for_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let call = async {
            // A majority has agreed to every campaign before it begins, by a poll or a pre-vote. openraft's lease on the former leader
            // lasts for seconds, and must not hold it up.
            let message = wire::vote_request(request, !pre_vote);
            let message = self.sender.transport.sign(message, self.target)?;
            let mut client = self.sender.transport.client(&self.address(), Lane::Control)?;
            let reply = if pre_vote {
                client.pre_vote(message).await?
            } else {
                client.vote(message).await?
            };
            wire::parse_vote_reply(reply.into_inner())
        };
        let response = self.bounded(RPCTypes::Vote, option.hard_ttl(), call).await?;
        if !pre_vote && response.vote_granted {
            let shared = response.last_log_id.filter(|last| self.sender.store.contains(*last));
            self.sender
                .head_start
                .granted(self.target, request.vote.leader_id.term, shared);
        }
        Ok(response)
    }

    /// Sends a stream of entries, or a heartbeat.
    async fn send_appends(
        &self,
        requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> Result<Replies<'static>, RPCError<TypeConfig>> {
        let (links, target) = (Arc::clone(&self.sender.links), self.target);
        let requests =
            requests.inspect(move |request| links.sending(target, request.entries.iter().map(payload_bytes).sum()));
        let awaited = self.sender.awaited_commits.of(target);
        let mut encode = Arc::clone(&self.sender.screening).append_encoder(target);
        // An entry that cannot be encoded was damaged in memory. A restart reads it from the disk.
        let store = self.sender.store.clone();
        let messages = commits::piggybacked(requests, awaited, |request| request.entries.is_empty())
            .map(move |request| encode(&request).inspect_err(|error| store.fail(error.message().into())))
            .take_while(|message| std::future::ready(message.is_ok()));
        let messages = messages.filter_map(|message| std::future::ready(message.ok()));
        let call = async {
            let messages = self.sender.transport.sign(messages, self.target)?;
            self.sender
                .transport
                .client(&self.address(), self.lane)?
                .append_stream(messages)
                .await
        };
        let replies = self
            .bounded(RPCTypes::AppendEntries, OPEN_TIMEOUT, call)
            .await?
            .into_inner();
        let screening = Arc::clone(&self.sender.screening);
        Ok(Box::pin(replies.map(move |reply| {
            reply
                .and_then(|reply| screening.append_reply(target, reply))
                .map_err(|status| rpc_error(&status))
        })))
    }
}

type Replies<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// A peer that is not there or refuses us is left alone for a moment; anything else is tried again at once.
fn rpc_error(status: &Status) -> RPCError<TypeConfig> {
    let error = AnyError::error(format!("{:?}: {}", status.code(), status.message()));
    match status.code() {
        Code::Unavailable | Code::FailedPrecondition | Code::Unauthenticated | Code::Unimplemented => {
            Unreachable::new(&error).into()
        }
        _ => NetworkError::new(&error).into(),
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let call = async {
            let mut encode = Arc::clone(&self.sender.screening).append_encoder(self.target);
            let message = self.sender.transport.sign(encode(&request)?, self.target)?;
            let reply = self
                .sender
                .transport
                .client(&self.address(), self.lane)?
                .append(message)
                .await?;
            self.sender.screening.append_reply(self.target, reply.into_inner())
        };
        self.bounded(RPCTypes::AppendEntries, option.hard_ttl(), call).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<Replies<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            if self.target == REMOVED {
                // The stop and the timeout are the same here.
                drop(tokio::time::timeout(REMOVED_PAUSE, self.sender.stop.cancelled()).await);
                // openraft retries at once, and would spin between the stop and its own shutdown.
                tokio::time::sleep(Duration::from_millis(1)).await;
                return Err(Unreachable::new(&AnyError::error("placeholder for removed members")).into());
            }
            let head_start = &self.sender.head_start;
            let mut first = None;
            if self.lane == Lane::Entries && head_start.knows_log_of(self.target) {
                let Some(request) = input.next().await else {
                    return Ok(stream::empty().boxed());
                };
                if let Some(matched) = head_start.matched(self.target, &request) {
                    return Ok(stream::iter([Ok(Ok(Some(matched)))]).boxed());
                }
                first = Some(request);
            }
            self.send_appends(stream::iter(first).chain(input)).await
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_for_vote(&request, &option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_for_vote(&request, &option, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Self::SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if self.target == REMOVED {
            // The open file would keep its disk space for the whole leadership.
            drop(snapshot);
            return Err(cancel.await.into());
        }
        let mut cancel = std::pin::pin!(cancel);
        if self.sender.screening.guard.is_snapshot_suspect() || self.sender.links.is_stalled(self.target) {
            return Err(match tokio::time::timeout(SNAPSHOT_RETRY, &mut cancel).await {
                Ok(closed) => closed.into(),
                Err(_) => Unreachable::new(&AnyError::error(
                    "the snapshot is being checked, or the member cannot write",
                ))
                .into(),
            });
        }
        // Each attempt reads ahead in the file, and a dead member is tried every few milliseconds.
        let probe = async {
            let replied = self
                .sender
                .transport
                .identify_member(self.target, &self.address, OPEN_TIMEOUT);
            replied.await.map_err(Status::unavailable)
        };
        tokio::select! {
            biased;
            replied = self.bounded(RPCTypes::InstallSnapshot, OPEN_TIMEOUT, probe) => drop(replied?),
            closed = &mut cancel => return Err(closed.into()),
        }
        let log_index = snapshot.meta.last_log_id.map(|last| last.index);
        tracing::info!(
            node_id = self.sender.transport.node_id(),
            target_node = self.target,
            log_index,
            "sending a snapshot"
        );
        let _in_flight = self.sender.snapshots.add();
        let image = snapshot.snapshot.image;
        let call = async {
            let image_bytes = image.len().map_err(|error| Status::internal(error.to_string()))?;
            let header = proto::SnapshotHeader {
                vote: Some(wire::vote(&vote)),
                image_bytes,
            };
            let message = self
                .sender
                .transport
                .sign(snapshot_chunks(header, image), self.target)?;
            let reply = self
                .sender
                .transport
                .client(&self.address(), Lane::Snapshots)?
                .install_snapshot(message)
                .await
                .inspect_err(|status| {
                    if status.code() == Code::DataLoss {
                        self.sender.screening.guard.suspect_snapshot()
                    }
                })?;
            let theirs = wire::parse_vote(reply.into_inner().vote)?;
            screening::rival(self.target, vote, theirs).map(|()| theirs)
        };
        tokio::select! {
            biased;
            sent = self.bounded(RPCTypes::InstallSnapshot, option.hard_ttl(), call) => {
                let higher = sent?;
                self.sender.store.counters().count(Event::SnapshotsSent);
                Ok(SnapshotResponse::new(higher))
            }
            closed = cancel => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let call = async {
            let message = proto::TransferLeaderRequest {
                from_leader: Some(wire::vote(request.from_leader())),
                to_node: *request.to_node_id(),
                last_log_id: request.last_log_id().map(wire::log_id),
                nomination: None,
                chosen: self.sender.controls.read(|controls| controls.transfer),
            };
            let message = self.sender.transport.sign(message, self.target)?;
            self.sender
                .transport
                .client(&self.address(), Lane::Control)?
                .transfer_leader(message)
                .await
        };
        let reply = self
            .bounded(RPCTypes::TransferLeader, option.hard_ttl(), call)
            .await?
            .into_inner();
        match reply.refused {
            None => Ok(Ok(())),
            Some(reason) => Err(NetworkError::new(&AnyError::error(reason)).into()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}

/// The header, then the image; a file is read ahead on a blocking thread.
fn snapshot_chunks(
    header: proto::SnapshotHeader,
    image: Image,
) -> impl Stream<Item = proto::SnapshotChunk> + Send + 'static {
    use proto::snapshot_chunk::Part;
    let header = std::iter::once(Part::Header(header));
    let blocks = image.blocks();
    let parts = header.chain(ImageChunks { image, offset: 0 }.map(Part::Bytes));
    let mut messages = parts.map(|part| proto::SnapshotChunk { part: Some(part) });
    if !blocks {
        return futures_util::stream::iter(messages).left_stream();
    }
    let (sender, receiver) = tokio::sync::mpsc::channel(CHUNKS_AHEAD);
    tokio::task::spawn_blocking(move || {
        // An error means that the transfer has ended.
        while messages
            .next()
            .is_some_and(|message| sender.blocking_send(message).is_ok())
        {}
    });
    tokio_stream::wrappers::ReceiverStream::new(receiver).right_stream()
}

struct ImageChunks {
    image: Image,
    offset: u64,
}

impl Iterator for ImageChunks {
    type Item = bytes::Bytes;

    fn next(&mut self) -> Option<bytes::Bytes> {
        match self.image.chunk(self.offset, FRAME_BYTES) {
            Ok(bytes) if bytes.is_empty() => None,
            Ok(bytes) => {
                self.offset += bytes.len() as u64;
                Some(bytes)
            }
            Err(error) => {
                // The receiver misses bytes and refuses the image.
                tracing::warn!(%error, "reading the snapshot for a peer");
                None
            }
        }
    }
}
