//! Temporary connections: messages to addresses without a link.
//!
//! As in libprocess they are closed as soon as nothing is left to send, and their failure is reported to nobody. Unlike there,
//! the peer gets a moment to take everything in before the socket is closed, and what is sent meanwhile waits its turn, so
//! that order holds from one temporary connection to the next. With TLS they are parked first (`parked.rs`).

use std::future::poll_fn;
use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::sync::oneshot;
use tracing::debug;

use super::Shared;
use super::link::{Sending, connect};
use super::queue::Queue;

/// Longest time to send what is queued; a stopped peer must not hold the place for ever.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Longest wait for the peer to close after our end. Mesos closes at once.
const LINGER: Duration = Duration::from_secs(1);

/// Sends the queue over one connection after another until it is empty.
pub(super) async fn run(shared: Arc<Shared>, address: SocketAddrV4, queue: Arc<Queue>) {
    let parked = loop {
        let parked = deliver(&shared, address, &queue).await.unwrap_or_else(|error| {
            debug!(%address, %error, "messages to an address without a link are lost");
            queue.discard();
            None
        });
        if shared.retire(address, &queue) {
            break parked;
        }
    };
    if let Some(taken) = parked
        && let Some(connection) = shared.parked.expired(address, taken).await
        && let Err(error) = close(connection, address).await
    {
        debug!(%address, %error, "a parked connection was already closed");
    }
}

/// Returns the receiver of the connection if it was parked.
async fn deliver(shared: &Shared, address: SocketAddrV4, queue: &Queue) -> io::Result<Option<oneshot::Receiver<()>>> {
    let mut connection = connect(shared, address).await?;
    let sending = poll_fn(|context| connection.poll_send(queue, context));
    tokio::time::timeout(SEND_TIMEOUT, sending)
        .await
        .map_err(|_| io::ErrorKind::TimedOut)??;
    match shared.parked.put(address, connection) {
        Ok(taken) => Ok(Some(taken)),
        Err(connection) => close(connection, address).await.map(|()| None),
    }
}

async fn close(mut connection: Sending, address: SocketAddrV4) -> io::Result<()> {
    connection.stream.shutdown().await?;
    let end = poll_fn(|context| match connection.poll_peer_end(context) {
        Poll::Ready(_) => Poll::Ready(()),
        Poll::Pending => Poll::Pending,
    });
    if tokio::time::timeout(LINGER, end).await.is_err() {
        debug!(%address, "peer did not close a temporary connection");
    }
    Ok(())
}
