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
use super::link::{Sending, connect, open};
use super::queue::Queue;
use crate::upid::Upid;

/// Longest time to send what is queued; a stopped peer must not hold the place for ever.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Longest wait for the peer to close after our end. Mesos closes at once.
const LINGER: Duration = Duration::from_secs(1);

/// Messages to the same destination share a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Destination {
    address: SocketAddrV4,
    /// See [`Upid::claimed_host`].
    claimed_host: Option<String>,
}

impl Destination {
    pub(super) fn at(address: SocketAddrV4) -> Self {
        Destination {
            address,
            claimed_host: None,
        }
    }

    pub(super) fn of(to: &Upid) -> Self {
        Destination {
            address: to.address,
            claimed_host: to.claimed_host().map(str::to_owned),
        }
    }
}

/// Sends the queue over one connection after another until it is empty.
pub(super) async fn run(shared: Arc<Shared>, destination: Destination, queue: Arc<Queue>) {
    let address = destination.address;
    let parked = loop {
        let parked = deliver(&shared, &destination, &queue).await.unwrap_or_else(|error| {
            debug!(%address, %error, "messages to an address without a link are lost");
            drop(queue.take());
            None
        });
        if shared.retire(&destination, &queue) {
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
async fn deliver(
    shared: &Shared,
    destination: &Destination,
    queue: &Queue,
) -> io::Result<Option<oneshot::Receiver<()>>> {
    let address = destination.address;
    let (mut connection, is_reusable) = match (connect(shared, address).await, &destination.claimed_host) {
        (Err(error), Some(host)) if error.kind() == io::ErrorKind::InvalidData => {
            (open(shared, address, &format!("{host}@{address}")).await?, false)
        }
        (connected, _) => (connected?, true),
    };
    let sending = poll_fn(|context| connection.poll_send(queue, context));
    tokio::time::timeout(SEND_TIMEOUT, sending)
        .await
        .map_err(|_| io::ErrorKind::TimedOut)??;
    if !is_reusable {
        return close(connection, address).await.map(|()| None);
    }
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
