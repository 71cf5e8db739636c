//! Accepts peers and operators' tools. Bytes that are not HTTP/2 end their own connection and nothing else.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::BoxFuture;
use seams::RecurringBy;
use seams::{Listener, Seams};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::transport::Server;

use super::closable::Closable;
use super::{BULK_KEEPALIVE, CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
use crate::config::ReplicaConfig;
use crate::error::StartError;

/// Connections at once; each peer has up to five. More are closed at once.
const CONNECTIONS_MAX: usize = 1024;
/// A read cancels its call to the slower voter. After a pause, that voter finds as many of those at once as its socket holds, and
/// by default h2 would close the connection at 20.
const CANCELLED_CALLS_MAX: usize = 1 << 16;
/// Pause after a failed accept, which mostly means that the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

pub(crate) async fn listen(config: &ReplicaConfig, seams: &Seams) -> Result<Box<dyn Listener>, StartError> {
    let address = config.listen;
    seams
        .network
        .listen(address)
        .await
        .map_err(|source| StartError::Listen { address, source })
}

/// The response to a request, as a generated server returns it.
pub(crate) type Response = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

/// Passes each request to its service. Not generic, so that the server is compiled once.
pub(crate) type Routes = Arc<dyn Fn(http::Request<Body>) -> Response + Send + Sync>;

/// The name of the gRPC service that a request is for.
pub(crate) fn service_of(request: &http::Request<Body>) -> Option<&str> {
    request.uri().path().split('/').nth(1)
}

/// Serves until `stop`.
pub(crate) async fn serve(routes: Routes, listener: Box<dyn Listener>, stop: CancellationToken) {
    let served = Server::builder()
        .http2_keepalive_interval(Some(BULK_KEEPALIVE.0))
        .http2_keepalive_timeout(Some(BULK_KEEPALIVE.1))
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_CALLS_MAX))
        .http2_max_local_error_reset_streams(None)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .serve_with_incoming_shutdown(
            tower::service_fn(move |request| routes(request)),
            incoming(listener, stop.clone()),
            stop.cancelled_owned(),
        )
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "the Raft server failed");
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
