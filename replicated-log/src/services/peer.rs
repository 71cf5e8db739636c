//! Passes each call of another replica through the gate, and on to the subject that serves it.

use std::sync::Arc;

use tonic::{Request, Response, Status, Streaming};

use super::identify::Identity;
use crate::NodeId;
use crate::integrity::screening::Screening;
use crate::liveness::election::Elector;
use crate::liveness::probes::Probes;
use crate::membership::admission::Admission;
use crate::membership::start::bootstrap;
use crate::proposals::relay::Relay;
use crate::reads::{ReadIndex, calls};
use crate::replication::follower::Follower;
use crate::replication::snapshot_receiver::SnapshotReceiver;
use crate::transport::proto::peer_server::Peer;
use crate::transport::tunnel::Tunnels;
use crate::transport::{Gate, Replies, identity, proto, wire};

pub(crate) struct PeerService {
    pub(crate) gate: Arc<Gate>,
    pub(crate) identity: Identity,
    pub(crate) tunnels: Tunnels,
    pub(crate) probes: Probes,
    pub(crate) elector: Elector,
    pub(crate) screening: Arc<Screening>,
    pub(crate) follower: Arc<Follower>,
    pub(crate) snapshots: SnapshotReceiver,
    pub(crate) relay: Relay,
    pub(crate) read_index: ReadIndex,
    pub(crate) admission: Arc<Admission>,
}

fn caller<T>(request: &Request<T>) -> Option<NodeId> {
    identity::caller(request.metadata()).map(|(node_id, _)| node_id)
}

#[tonic::async_trait]
impl Peer for PeerService {
    // The first three come from replicas that may not belong to the cluster yet.
    async fn identify(
        &self,
        request: Request<proto::IdentifyRequest>,
    ) -> Result<Response<proto::IdentifyReply>, Status> {
        Ok(Response::new(self.identity.answer(request.get_ref())))
    }

    async fn adopt(&self, request: Request<proto::AdoptRequest>) -> Result<Response<proto::AdoptReply>, Status> {
        let Identity { config, store, .. } = &self.identity;
        bootstrap::adopt(config, store, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn admit(&self, request: Request<proto::AdmitRequest>) -> Result<Response<proto::AdmitReply>, Status> {
        self.admission.admit(request.into_inner()).await.map(Response::new)
    }

    type ProbeStream = Replies<proto::ProbeReply>;

    async fn probe(
        &self,
        request: Request<Streaming<proto::ProbeRequest>>,
    ) -> Result<Response<Self::ProbeStream>, Status> {
        let (caller, requests) = (caller(&request), self.gate.check(request)?);
        Ok(Response::new(self.probes.answer(caller, requests)))
    }

    async fn vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        let message = self.gate.check(request)?;
        let request = self.screening.vote(message)?;
        self.elector
            .vote(request, message.leadership_transfer)
            .await
            .map(Response::new)
    }

    async fn pre_vote(&self, request: Request<proto::VoteRequest>) -> Result<Response<proto::VoteReply>, Status> {
        let request = self.screening.vote(self.gate.check(request)?)?;
        self.elector.pre_vote(request).await.map(Response::new)
    }

    async fn append(&self, request: Request<proto::AppendRequest>) -> Result<Response<proto::AppendReply>, Status> {
        self.follower.append(self.gate.check(request)?).await.map(Response::new)
    }

    type AppendStreamStream = Replies<proto::AppendReply>;

    async fn append_stream(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        Ok(Response::new(self.follower.append_stream(self.gate.check(request)?)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotChunk>>,
    ) -> Result<Response<proto::SnapshotReply>, Status> {
        self.snapshots.take(self.gate.check(request)?).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderReply>, Status> {
        let request = self.gate.check(request)?;
        let Some(proto::Nomination { leader_is_dead }) = request.nomination else {
            return self.follower.transfer_leader(request).await.map(Response::new);
        };
        self.elector
            .campaign(wire::parse_vote(request.from_leader)?, leader_is_dead)
            .await;
        Ok(Response::new(proto::TransferLeaderReply { refused: None }))
    }

    async fn stored_vote(
        &self,
        request: Request<proto::StoredVoteRequest>,
    ) -> Result<Response<proto::StoredVoteReply>, Status> {
        self.gate.check(request)?;
        Ok(Response::new(calls::answer_stored_vote(&self.identity.store)))
    }

    async fn read_index(
        &self,
        request: Request<proto::ReadIndexRequest>,
    ) -> Result<Response<proto::ReadIndexReply>, Status> {
        self.gate.check(request)?;
        calls::answer_follower(&self.read_index).await.map(Response::new)
    }

    async fn relay(
        &self,
        request: Request<Streaming<proto::RelayRequest>>,
    ) -> Result<Response<proto::RelayReply>, Status> {
        let (caller, requests) = (caller(&request), self.gate.check(request)?);
        Ok(Response::new(self.relay.answer(caller, requests).await))
    }

    type TunnelStream = Replies<proto::TunnelPiece>;

    async fn tunnel(
        &self,
        request: Request<Streaming<proto::TunnelPiece>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        let (caller, pieces) = (caller(&request), self.gate.check(request)?);
        let caller = caller.ok_or_else(|| Status::unauthenticated("the request does not name its caller"))?;
        self.tunnels.answer(caller, pieces).map(Response::new)
    }

    async fn rehearse(
        &self,
        request: Request<proto::RehearseRequest>,
    ) -> Result<Response<proto::RehearseReply>, Status> {
        let since_version = self.gate.check(request)?.since_version;
        self.identity
            .versions
            .answer_rehearsal(since_version)
            .map(Response::new)
    }
}
