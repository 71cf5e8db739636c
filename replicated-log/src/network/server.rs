//! Accepts peers and operators' tools. Bytes that are not HTTP/2 end their own connection and nothing else.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::Stream;
use recurring::RecurringBy;
use seams::{Listener, Seams};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Server;

use super::admin_service::AdminService;
use super::closable::Closable;
use super::identity::FROM_ADDRESS;
use super::peer_service::PeerService;
use super::proto::admin_server::{AdminServer, SERVICE_NAME as ADMIN_SERVICE};
use super::proto::peer_server::PeerServer;
use super::proto::repair_server::{RepairServer, SERVICE_NAME as REPAIR_SERVICE};
use super::{BULK_KEEPALIVE, CONNECTION_WINDOW_BYTES, MESSAGE_BYTES_MAX, Peers, STREAM_WINDOW_BYTES};
use crate::config::ReplicaConfig;
use crate::error::StartError;
use crate::integrity::incarnation::Admissions;
use crate::liveness::election::Elector;
use crate::log::Raft;
use crate::log::read_index::ReadIndex;
use crate::proposals::batcher::{Pause, Proposer};
use crate::repair::source::{Damaged, Source};
use crate::status::Status;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::SnapshotStore;
use crate::types::erased::ViewFormat;

/// Connections at once; each peer has up to five. More are closed at once.
const CONNECTIONS_MAX: usize = 1024;
/// Pause after a failed accept, which mostly means that the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What answers need.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) config: ReplicaConfig,
    pub(crate) raft: Raft,
    pub(crate) store: LogStore,
    pub(crate) peers: Peers,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) format: ViewFormat,
    pub(crate) proposer: Proposer,
    pub(crate) pause: Pause,
    pub(crate) elector: Elector,
    pub(crate) read_index: ReadIndex,
    pub(crate) admissions: Admissions,
    pub(crate) status: watch::Receiver<Status>,
}

pub(crate) async fn listen(config: &ReplicaConfig, seams: &Seams) -> Result<Box<dyn Listener>, StartError> {
    let address = config.listen;
    seams
        .network
        .listen(address)
        .await
        .map_err(|source| StartError::Listen { address, source })
}

/// Serves until `stop`.
pub(crate) async fn serve(context: Context, listener: Box<dyn Listener>, stop: CancellationToken) {
    let peer = PeerServer::new(PeerService::new(context.clone()))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let admin = AdminServer::new(AdminService::new(context.clone()));
    run(
        Source::Running(Box::new(context)),
        Rest::Running { peer, admin },
        listener,
        stop,
    )
    .await;
}

/// The same for a replica that is being repaired.
pub(crate) async fn serve_damaged(damaged: Damaged, listener: Box<dyn Listener>, stop: CancellationToken) {
    run(Source::Damaged(damaged.clone()), Rest::Damaged(damaged), listener, stop).await;
}

async fn run(source: Source, rest: Rest, listener: Box<dyn Listener>, stop: CancellationToken) {
    let repair = RepairServer::new(source);
    let served = Server::builder()
        .http2_keepalive_interval(Some(BULK_KEEPALIVE.0))
        .http2_keepalive_timeout(Some(BULK_KEEPALIVE.1))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .serve_with_incoming_shutdown(
            Dispatch { repair, rest },
            incoming(listener, stop.clone()),
            stop.cancelled_owned(),
        )
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "the Raft server failed");
    }
}

/// Tells the services apart by the path.
#[derive(Clone)]
struct Dispatch {
    repair: RepairServer<Source>,
    rest: Rest,
}

#[derive(Clone)]
enum Rest {
    Running {
        peer: PeerServer<PeerService>,
        admin: AdminServer<AdminService>,
    },
    Damaged(Damaged),
}

impl Service<http::Request<Body>> for Dispatch {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _context: &mut std::task::Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match (request.uri().path().split('/').nth(1), &mut self.rest) {
            (Some(REPAIR_SERVICE), _) => self.repair.call(request),
            (Some(ADMIN_SERVICE), Rest::Running { admin, .. }) => admin.call(request),
            (_, Rest::Running { peer, .. }) => peer.call(request),
            (_, Rest::Damaged(damaged)) => {
                let caller = request
                    .headers()
                    .get(FROM_ADDRESS)
                    .and_then(|address| address.to_str().ok());
                Box::pin(std::future::ready(Ok(damaged.reject(caller).into_http())))
            }
        }
    }
}

struct Accepting {
    listener: Box<dyn Listener>,
    stop: CancellationToken,
    permits: Arc<Semaphore>,
    failures: RecurringBy<std::io::ErrorKind>,
}

fn incoming(listener: Box<dyn Listener>, stop: CancellationToken) -> impl Stream<Item = std::io::Result<Closable>> {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    futures_util::stream::unfold(
        Accepting {
            listener,
            stop,
            permits,
            failures: RecurringBy::default(),
        },
        |mut accepting| async move {
            let connection = accepting.next().await;
            Some((Ok(connection), accepting))
        },
    )
}

impl Accepting {
    async fn next(&mut self) -> Closable {
        loop {
            match self.listener.accept().await {
                Ok((stream, peer)) => match Arc::clone(&self.permits).try_acquire_owned() {
                    Ok(permit) => return Closable::new(stream, self.stop.clone(), Some(permit)),
                    Err(_) => tracing::warn!(%peer, "closed a connection: limit of {CONNECTIONS_MAX} reached"),
                },
                Err(error) => {
                    if self.failures.is_due_at_once(&error.kind()) {
                        tracing::warn!(%error, "cannot accept a connection");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}
