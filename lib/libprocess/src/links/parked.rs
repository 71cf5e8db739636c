//! Temporary connections that stay open for a moment, because the next one would cost a TLS handshake.
//!
//! A new leader sends an agent three messages of its authentication, or asks it to come back, before it links to it. All of these
//! and the link use one connection.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::sync::oneshot;

use super::link::Sending;

/// Longer than a step of an authentication, or a registration, takes on a slow network and disk.
const PARKED_FOR: Duration = Duration::from_secs(10);

/// Each with a sender that is dropped when the connection is taken.
type Connections = BTreeMap<SocketAddrV4, (Sending, oneshot::Sender<()>)>;

pub(super) struct Parked {
    limit: usize,
    connections: Mutex<Connections>,
}

impl Parked {
    pub(super) fn new(limit: usize) -> Self {
        Parked {
            limit,
            connections: Mutex::default(),
        }
    }

    /// Keeps a connection; the result is for [`Parked::expired`]. Errors: there is no room for it.
    pub(super) fn put(&self, address: SocketAddrV4, connection: Sending) -> Result<oneshot::Receiver<()>, Sending> {
        let mut connections = self.connections();
        if connections.len() >= self.limit {
            return Err(connection);
        }
        let (sender, taken) = oneshot::channel();
        connections.insert(address, (connection, sender));
        Ok(taken)
    }

    pub(super) fn has(&self, address: SocketAddrV4) -> bool {
        self.connections().contains_key(&address)
    }

    /// The connection to `address`, unless its peer has closed it.
    pub(super) fn take(&self, address: SocketAddrV4) -> Option<Sending> {
        let (mut connection, _) = self.connections().remove(&address)?;
        let ended = connection.poll_peer_end(&mut Context::from_waker(Waker::noop()));
        ended.is_pending().then_some(connection)
    }

    /// Gives the connection back if nobody takes it in time.
    pub(super) async fn expired(&self, address: SocketAddrV4, taken: oneshot::Receiver<()>) -> Option<Sending> {
        tokio::time::timeout(PARKED_FOR, taken).await.err()?;
        self.take(address)
    }

    fn connections(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Parked {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Parked").finish_non_exhaustive()
    }
}
