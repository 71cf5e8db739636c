//! The way to the other replicas, and what is known about them.

mod local;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::raft::VoteRequest;
use recurring::RecurringBy;
use seams::Seams;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use super::address_book::AddressBook;
use super::commits::AwaitedCommits;
use super::connections::{Connections, Lane};
use super::head_start::HeadStart;
use super::proto::admin_client::AdminClient;
use super::proto::peer_client::PeerClient;
use super::proto::repair_client::RepairClient;
use super::tunnel::Backlog;
use super::{MESSAGE_BYTES_MAX, Refusals, client, identity, proto, reason, screening, wire};
use crate::NodeId;
use crate::autopilot::Autopilot;
use crate::autopilot::controls::ControlStore;
use crate::config::ReplicaConfig;
use crate::error::ReadError;
use crate::integrity::{Guard, Integrity};
use crate::liveness::contact::LeaderContact;
use crate::liveness::endings::Endings;
use crate::liveness::handover::Handover;
use crate::liveness::links::Links;
use crate::liveness::standing::Standing;
use crate::membership::start::callers::Callers;
use crate::membership::versions::{Support, Versions};
use crate::status::notices::Notices;
use crate::storage::log_store::{ClusterId, LogStore};
use crate::types::type_config::{LogId, Vote};

/// A question to a peer was not answered.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{address}: {reason}")]
pub(crate) struct PeerError {
    address: String,
    pub(crate) reason: String,
    /// The peer has answered that it will not do this, now or later.
    pub(crate) is_refusal: bool,
}

/// The way to all peers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers(Arc<Shared>);

struct Shared {
    node_id: NodeId,
    advertise: String,
    cluster_name: String,
    seams: Seams,
    store: LogStore,
    guard: Guard,
    stop: CancellationToken,
    refusals: Refusals,
    contact: LeaderContact,
    versions: Versions,
    connections: Connections,
    links: Links,
    handover: Handover,
    standing: Standing,
    endings: Endings,
    head_start: HeadStart,
    awaited_commits: AwaitedCommits,
    /// Each snapshot in flight holds a clone.
    snapshots: Arc<()>,
    local: std::sync::OnceLock<local::Watches>,
    controls: ControlStore,
    autopilot: Autopilot,
    callers: Callers,
    /// Members that do not answer.
    silent: Mutex<RecurringBy<NodeId>>,
    book: AddressBook,
    notices: Notices,
    tunnels: Backlog,
    /// Tells this run of the process from any other.
    run: u64,
}

impl Peers {
    pub(crate) fn new(
        config: &ReplicaConfig,
        seams: Seams,
        store: LogStore,
        guard: Guard,
        controls: ControlStore,
        stop: CancellationToken,
    ) -> Self {
        Peers(Arc::new(Shared {
            node_id: config.node_id,
            advertise: config.advertise.clone(),
            cluster_name: config.cluster_name.clone(),
            run: seams.random_u64(),
            connections: Connections::new(Arc::clone(&seams.network), stop.clone()),
            seams,
            store,
            guard,
            stop,
            refusals: Refusals::default(),
            contact: LeaderContact::new(config.timers),
            versions: Versions::new(config),
            links: Links::new(config.timers),
            handover: Handover::default(),
            standing: Standing::default(),
            endings: Endings::default(),
            head_start: HeadStart::default(),
            awaited_commits: AwaitedCommits::default(),
            snapshots: Arc::default(),
            local: std::sync::OnceLock::new(),
            controls,
            autopilot: Autopilot::default(),
            callers: Callers::default(),
            silent: Mutex::default(),
            book: AddressBook::default(),
            notices: Notices::default(),
            tunnels: Backlog::new(),
        }))
    }

    /// What openraft sends through.
    pub(crate) fn factory(&self) -> client::Factory {
        client::Factory::new(self.clone())
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.0.node_id
    }

    pub(crate) fn store(&self) -> &LogStore {
        &self.0.store
    }

    pub(crate) fn guard(&self) -> &Guard {
        &self.0.guard
    }

    pub(crate) fn controls(&self) -> &ControlStore {
        &self.0.controls
    }

    pub(crate) fn autopilot(&self) -> &Autopilot {
        &self.0.autopilot
    }

    pub(crate) fn callers(&self) -> &Callers {
        &self.0.callers
    }

    pub(crate) fn integrity(&self) -> Integrity {
        self.0.guard.integrity(self.0.seams.clock.now_micros())
    }

    pub(crate) fn seams(&self) -> &Seams {
        &self.0.seams
    }

    pub(crate) fn contact(&self) -> &LeaderContact {
        &self.0.contact
    }

    pub(crate) fn links(&self) -> &Links {
        &self.0.links
    }

    pub(crate) fn handover(&self) -> &Handover {
        &self.0.handover
    }

    pub(crate) fn standing(&self) -> &Standing {
        &self.0.standing
    }

    pub(crate) fn endings(&self) -> &Endings {
        &self.0.endings
    }

    pub(crate) fn head_start(&self) -> &HeadStart {
        &self.0.head_start
    }

    pub(super) fn awaited_commits(&self) -> &AwaitedCommits {
        &self.0.awaited_commits
    }

    /// One round trip and one sync of the slowest reachable member.
    pub(crate) fn step_time(&self) -> Duration {
        let own_sync = self.0.store.disk_speed().typical.unwrap_or_default();
        self.0.links.step_time(own_sync)
    }

    /// Sleeps until [`LeaderContact::next_tick`].
    pub(crate) fn tick(&self, period: Duration) -> tokio::time::Sleep {
        tokio::time::sleep_until(self.contact().next_tick(period))
    }

    /// A snapshot counts as in flight until the result is dropped.
    pub(super) fn sending_snapshot(&self) -> Arc<()> {
        Arc::clone(&self.0.snapshots)
    }

    pub(crate) fn is_sending_snapshot(&self) -> bool {
        Arc::strong_count(&self.0.snapshots) > 1
    }

    pub(crate) fn versions(&self) -> &Versions {
        &self.0.versions
    }

    pub(crate) fn refusals(&self) -> &Refusals {
        &self.0.refusals
    }

    /// A member has answered what was asked at `began`, or has not, for a reason. Says so when that goes on.
    pub(super) fn heard_from(&self, member: NodeId, address: &str, began: Instant, answer: Result<(), &str>) {
        if answer.is_ok() {
            self.0.links.replied(member);
        }
        let mut silent = self.0.silent.lock().unwrap_or_else(PoisonError::into_inner);
        match answer {
            Ok(()) if silent.is_over(&member) => tracing::info!(member, address, "the member responds again"),
            Ok(()) => {}
            Err(reason) if silent.is_due(&member, began) => {
                tracing::warn!(member, address, reason, "a member does not respond");
            }
            Err(_) => {}
        }
    }

    /// Where members are that are not where the membership says.
    pub(crate) fn book(&self) -> &AddressBook {
        &self.0.book
    }

    pub(crate) fn notices(&self) -> &Notices {
        &self.0.notices
    }

    pub(crate) fn tunnels(&self) -> &Backlog {
        &self.0.tunnels
    }

    /// Returns after `limit`, or when this replica stops.
    pub(super) async fn stopped_within(&self, limit: Duration) {
        // Both are the same to the caller.
        drop(tokio::time::timeout(limit, self.0.stop.cancelled()).await);
    }

    /// A random number of this run of the process.
    pub(crate) fn run(&self) -> u64 {
        self.0.run
    }

    pub(crate) fn close(&self, address: &str, lane: Lane) {
        self.0.connections.close(address, lane);
    }

    pub(super) fn client(&self, address: &str, lane: Lane) -> Result<PeerClient<Channel>, Status> {
        let client = PeerClient::new(self.0.connections.channel(address, lane)?);
        Ok(client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    pub(crate) fn repair_client(&self, address: &str) -> Result<RepairClient<Channel>, Status> {
        self.0.connections.repair_client(address, Lane::Control)
    }

    fn admin(&self, address: &str) -> Result<AdminClient<Channel>, Status> {
        Ok(AdminClient::new(self.0.connections.channel(address, Lane::Control)?))
    }

    pub(super) fn sign<T>(&self, message: T, to: NodeId) -> Result<Request<T>, Status> {
        self.0.guard.check().map_err(Status::unavailable)?;
        let mut request = identity::sign(message, &self.0.store, (self.0.node_id, &self.0.advertise), to)?;
        screening::attach_expectations(self, to, request.metadata_mut())?;
        Ok(request)
    }

    /// Asks a replica who it is.
    pub(crate) async fn identify(&self, address: &str, timeout: Duration) -> Result<proto::IdentifyReply, PeerError> {
        self.identify_on(Lane::Control, address, timeout).await
    }

    /// The same for a member that the membership has at `listed`; fails if another replica has its address by now.
    pub(crate) async fn identify_member(
        &self,
        member: NodeId,
        listed: &str,
        timeout: Duration,
    ) -> Result<proto::IdentifyReply, String> {
        let address = self.0.book.locate(member, listed);
        let reply = self.identify(&address, timeout).await.map_err(|error| error.reason)?;
        let cluster_id = self.0.store.cluster().map(|cluster| cluster.id.to_string());
        if reply.node_id != member || reply.cluster_id != cluster_id {
            return Err(format!("another replica is at {address}"));
        }
        Ok(reply)
    }

    pub(crate) async fn identify_on(
        &self,
        lane: Lane,
        address: &str,
        timeout: Duration,
    ) -> Result<proto::IdentifyReply, PeerError> {
        let request = proto::IdentifyRequest {
            cluster_name: self.0.cluster_name.clone(),
            node_id: self.0.node_id,
            address: self.0.advertise.clone(),
            cluster_id: self.0.store.cluster().map(|cluster| cluster.id.to_string()),
        };
        bounded(address, timeout, async {
            self.client(address, lane)?.identify(request).await
        })
        .await
    }

    /// Opens a stream on which a member answers each request.
    pub(crate) async fn probe(
        &self,
        member: NodeId,
        address: &str,
        requests: impl Stream<Item = proto::ProbeRequest> + Send + 'static,
    ) -> Result<Streaming<proto::ProbeReply>, Status> {
        let requests = self.sign(requests, member)?;
        Ok(self.client(address, Lane::Control)?.probe(requests).await?.into_inner())
    }

    /// Streams proposals to the leader until one fails, and returns why. A follower's lane for entries is otherwise idle.
    pub(crate) async fn relay(
        &self,
        leader: NodeId,
        commands: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<String, Status> {
        let address = self
            .address_of(leader)
            .ok_or_else(|| Status::unavailable("the leader has no address"))?;
        let peers = self.clone();
        let requests = commands.map(move |command| {
            peers.links().sending(leader, command.len());
            proto::RelayRequest { command }
        });
        let requests = self.sign(requests, leader)?;
        let reply = self.client(&address, Lane::Entries)?.relay(requests).await?;
        Ok(reply.into_inner().failure)
    }

    /// Asks a voter to campaign if it still has the vote `after`.
    pub(crate) async fn nominate(
        &self,
        nominee: NodeId,
        after: Vote,
        leader_is_dead: bool,
        timeout: Duration,
    ) -> Result<(), PeerError> {
        let address = self.address_of(nominee).unwrap_or_default();
        let request = proto::TransferLeaderRequest {
            from_leader: Some(wire::vote(&after)),
            to_node: nominee,
            last_log_id: None,
            nomination: Some(proto::Nomination { leader_is_dead }),
            chosen: None,
        };
        let reply = bounded(&address, timeout, async {
            let request = self.sign(request, nominee)?;
            self.client(&address, Lane::Control)?.transfer_leader(request).await
        });
        reply.await.map(drop)
    }

    /// Lets a voter store `vote` ahead of the campaign. Its reply does not count, because this replica's own vote is not durable yet.
    pub(crate) async fn announce_campaign(
        &self,
        voter: NodeId,
        vote: Vote,
        timeout: Duration,
    ) -> Result<(), PeerError> {
        let address = self.address_of(voter).unwrap_or_default();
        let request = wire::vote_request(&VoteRequest::new(vote, self.store().last_log_id()), true);
        let reply = bounded(&address, timeout, async {
            let request = self.sign(request, voter)?;
            self.client(&address, Lane::Control)?.vote(request).await
        });
        reply.await.map(drop)
    }

    /// Makes a new replica remember its cluster.
    pub(crate) async fn adopt(
        &self,
        address: &str,
        to_node: NodeId,
        cluster_id: ClusterId,
        timeout: Duration,
    ) -> Result<(), PeerError> {
        let request = proto::AdoptRequest {
            cluster_name: self.0.cluster_name.clone(),
            to_node,
            cluster_id: cluster_id.to_string(),
        };
        let adopted = bounded(address, timeout, async {
            self.client(address, Lane::Control)?.adopt(request).await
        });
        adopted.await.map(|proto::AdoptReply {}| ())
    }

    /// Asks the leader whether this replica votes already, for a replica that joins.
    pub(crate) async fn ask_to_be_admitted(
        &self,
        leader: &str,
        timeout: Duration,
    ) -> Result<proto::AdmitReply, PeerError> {
        let Support {
            version,
            program,
            settings,
        } = self.0.versions.own();
        let request = proto::AdmitRequest {
            node_id: self.0.node_id,
            supported_version: version,
            run: Some(self.0.run),
            program,
            settings,
        };
        bounded(leader, timeout, async {
            self.client(leader, Lane::Control)?.admit(request).await
        })
        .await
    }

    /// Asks the leader to add this replica, for a replica that joins.
    pub(crate) async fn ask_to_add_learner(
        &self,
        leader: &str,
        node_id: NodeId,
        address: &str,
        timeout: Duration,
    ) -> Result<(), PeerError> {
        let request = proto::AddLearnerRequest {
            node_id,
            address: address.to_owned(),
        };
        let added = bounded(leader, timeout, async {
            self.admin(leader)?.add_learner(request).await
        });
        added.await.map(|proto::MembershipReply {}| ())
    }

    /// Asks the leader to promote this replica, for a replica that joins.
    pub(crate) async fn ask_to_promote(
        &self,
        leader: &str,
        node_id: NodeId,
        timeout: Duration,
    ) -> Result<(), PeerError> {
        let request = proto::PromoteRequest { node_id };
        let promoted = bounded(leader, timeout, async { self.admin(leader)?.promote(request).await });
        promoted.await.map(|proto::MembershipReply {}| ())
    }

    /// Where to reach a member now.
    pub(crate) fn address_of(&self, node_id: NodeId) -> Option<String> {
        let listed = self.listed(node_id)?;
        Some(self.0.book.locate(node_id, &listed))
    }

    /// A member of this cluster says where it is.
    pub(super) fn told_address(&self, node_id: NodeId, address: &str) {
        if let Some(listed) = self.listed(node_id).filter(|_| node_id != self.0.node_id) {
            self.0.book.heard(node_id, &listed, address);
        }
    }

    /// Asks a replica which vote it has stored, if any.
    pub(crate) async fn stored_vote(
        &self,
        node_id: NodeId,
        address: &str,
        timeout: Duration,
    ) -> Result<Option<Vote>, PeerError> {
        let address = self.0.book.locate(node_id, address);
        let reply = bounded(&address, timeout, async {
            let request = self.sign(proto::StoredVoteRequest {}, node_id)?;
            let reply = self.client(&address, Lane::Control)?.stored_vote(request).await?;
            let vote = reply.into_inner().vote.map(|vote| wire::parse_vote(Some(vote)));
            Ok(Response::new(vote.transpose()?))
        });
        reply.await
    }

    /// Sends a replica a message that exists since this version.
    #[cfg(debug_assertions)]
    pub(crate) async fn rehearse(
        &self,
        (node_id, address): (NodeId, &str),
        since_version: u32,
        timeout: Duration,
    ) -> Result<(), PeerError> {
        let reply = bounded(address, timeout, async {
            let request = self.sign(proto::RehearseRequest { since_version }, node_id)?;
            self.client(address, Lane::Control)?.rehearse(request).await
        });
        reply.await.map(|proto::RehearseReply {}| ())
    }

    /// Asks the leader up to where a linearizable read must have applied.
    pub(crate) async fn read_index(&self, leader: NodeId, timeout: Duration) -> Result<LogId, ReadError> {
        let address = self
            .address_of(leader)
            .ok_or(ReadError::NotLeader { leader: Some(leader) })?;
        let asked = async {
            let request = self.sign(proto::ReadIndexRequest {}, leader)?;
            self.client(&address, Lane::Control)?.read_index(request).await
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
}

async fn bounded<T>(
    address: &str,
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, PeerError> {
    let (reason, is_refusal) = match tokio::time::timeout(timeout, call).await {
        Ok(Ok(response)) => return Ok(response.into_inner()),
        Ok(Err(status)) => (reason(&status), status.code() == Code::FailedPrecondition),
        Err(_) => (format!("no response within {timeout:.1?}"), false),
    };
    Err(PeerError {
        address: address.to_owned(),
        reason,
        is_refusal,
    })
}
