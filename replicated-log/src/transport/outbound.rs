//! Calls to other replicas: where a member is, the connection to it, and the signature of a call.

use std::sync::Arc;
use std::time::Duration;

use seams::Peek;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::address_book::AddressBook;
use super::connections::{Connections, Lane};
use super::proto::admin_client::AdminClient;
use super::proto::peer_client::PeerClient;
use super::proto::repair_client::RepairClient;
use super::{MESSAGE_BYTES_MAX, Screen, identity, proto, reason};
use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::storage::log_store::{ClusterId, ClusterRecord};

/// A question to a peer was not answered.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{address}: {reason}")]
pub(crate) struct PeerError {
    address: String,
    pub(crate) reason: String,
    /// The peer has answered that it will not do this, now or later.
    pub(crate) is_refusal: bool,
}

/// This replica's name on the network, and its way to the others. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Transport(Arc<Shared>);

struct Shared {
    node_id: NodeId,
    advertise: String,
    cluster_name: String,
    run: u64,
    cluster: watch::Receiver<Option<ClusterRecord>>,
    /// For the addresses in the membership.
    status: watch::Receiver<crate::status::Status>,
    book: AddressBook,
    connections: Connections,
    screen: Arc<dyn Screen>,
}

impl Transport {
    pub(crate) fn new(
        config: &ReplicaConfig,
        run: u64,
        cluster: watch::Receiver<Option<ClusterRecord>>,
        status: watch::Receiver<crate::status::Status>,
        connections: Connections,
        screen: Arc<dyn Screen>,
    ) -> Self {
        Transport(Arc::new(Shared {
            node_id: config.node_id,
            advertise: config.advertise.clone(),
            cluster_name: config.cluster_name.clone(),
            run,
            cluster,
            status,
            book: AddressBook::default(),
            connections,
            screen,
        }))
    }

    pub(crate) fn node_id(&self) -> NodeId {
        self.0.node_id
    }

    /// A random number that tells this run of the process from any other.
    pub(crate) fn run(&self) -> u64 {
        self.0.run
    }

    pub(super) fn cluster_id(&self) -> Option<ClusterId> {
        self.0.cluster.peek().as_ref().map(|cluster| cluster.id)
    }

    pub(super) fn screen(&self) -> &dyn Screen {
        &*self.0.screen
    }

    /// Where members are that are not where the membership says.
    pub(crate) fn book(&self) -> &AddressBook {
        &self.0.book
    }

    /// Where the membership has a member.
    pub(super) fn listed(&self, node_id: NodeId) -> Option<String> {
        self.0.status.peek().address_of(node_id).map(str::to_owned)
    }

    /// Where to reach a member now.
    pub(crate) fn address_of(&self, node_id: NodeId) -> Option<String> {
        let listed = self.listed(node_id)?;
        Some(self.0.book.locate(node_id, &listed))
    }

    /// A member of this cluster says where it is.
    pub(crate) fn told_address(&self, node_id: NodeId, address: &str) {
        if let Some(listed) = self.listed(node_id).filter(|_| node_id != self.0.node_id) {
            self.0.book.heard(node_id, &listed, address);
        }
    }

    pub(crate) fn close(&self, address: &str, lane: Lane) {
        self.0.connections.close(address, lane);
    }

    pub(crate) fn client(&self, address: &str, lane: Lane) -> Result<PeerClient<Channel>, Status> {
        let client = PeerClient::new(self.0.connections.channel(address, lane)?);
        Ok(client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    pub(crate) fn repair_client(&self, address: &str) -> Result<RepairClient<Channel>, Status> {
        self.0.connections.repair_client(address, Lane::Control)
    }

    pub(crate) fn admin_client(&self, address: &str) -> Result<AdminClient<Channel>, Status> {
        Ok(AdminClient::new(self.0.connections.channel(address, Lane::Control)?))
    }

    /// Makes a request that the [`Gate`](super::Gate) of this member accepts.
    pub(crate) fn sign<T>(&self, message: T, to: NodeId) -> Result<Request<T>, Status> {
        self.0.screen.may_call()?;
        let mut request = identity::sign(message, self.cluster_id(), (self.0.node_id, &self.0.advertise), to)?;
        self.0.screen.outgoing(to, request.metadata_mut())?;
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
        let cluster_id = self.cluster_id().map(|id| id.to_string());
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
            cluster_id: self.cluster_id().map(|id| id.to_string()),
        };
        bounded(address, timeout, async {
            self.client(address, lane)?.identify(request).await
        })
        .await
    }
}

/// Waits for the response to a call, at most for `timeout`.
pub(crate) async fn bounded<T>(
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
