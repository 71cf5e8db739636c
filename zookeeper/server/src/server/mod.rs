//! The port: accepts connections and runs a session on each.
//!
//! A connection is one small task without buffers while nothing moves, so that tens of thousands of agents can watch one
//! master. They all wake at a change of the leader: whoever runs a [`Server`] beside other work gives it threads of its own.

#[cfg(test)]
mod detector_tests;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use seams::{BoxStream, Listener, Seams};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::store::Store;
use crate::store::read_only::ReadOnly;
pub use crate::store::statistics::Statistics;
use crate::tree::Tree;

/// Bounds of one [`Server`].
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Connections open at once; a further one is closed as it arrives, and its client tries another master.
    pub sessions_max: usize,
    /// Watches of one session; a client that wants more loses its connection. Agents have one.
    pub watches_per_session_max: usize,
}

/// What there is to serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Serving {
    /// The tree; `None` ends every session and refuses new ones.
    pub tree: Option<Arc<Tree>>,
    /// Whether this master leads: shown by `srvr`, changes nothing else.
    pub leads: bool,
}

/// Another server that shares the port.
pub trait Delegate: std::fmt::Debug + Send + Sync {
    /// Serves a new connection, or returns it to be served read-only.
    fn take(&self, stream: BoxStream, peer: SocketAddr) -> Option<BoxStream>;

    /// What to do about a write on a connection that it returned.
    fn remedy(&self) -> &'static str;
}

/// A listening port. Dropping it closes the port; the sessions end when the sender of what is served is dropped.
#[derive(Debug)]
pub struct Server {
    local_address: SocketAddr,
    statistics: Arc<Statistics>,
    accept_loop: JoinHandle<()>,
}

impl Server {
    /// Binds `listen` (port 0: a free one) and serves what `serving` holds. A delegate is offered each connection first.
    ///
    /// Errors: those of binding, e.g. that the address is in use.
    pub async fn start(
        seams: Seams,
        listen: SocketAddr,
        limits: Limits,
        serving: watch::Receiver<Serving>,
        delegate: Option<Arc<dyn Delegate>>,
    ) -> io::Result<Server> {
        // The ZooKeeper client in Mesos has no TLS, whatever its other connections use.
        let listener = seams.unencrypted().network.listen(listen).await?;
        let local_address = listener.local_addr()?;
        let mode = ReadOnly::new(serving.clone(), delegate.clone());
        let statistics = mode.statistics.clone();
        let store = Store::read_only(mode, limits, seams);
        seams::spawn(store.clone().follow(serving));
        Ok(Server {
            local_address,
            statistics,
            accept_loop: seams::spawn(accept(listener, store, delegate)),
        })
    }

    /// The address really bound.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_address
    }

    /// What it counts.
    pub fn statistics(&self) -> &Arc<Statistics> {
        &self.statistics
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.accept_loop.abort();
    }
}

async fn accept(mut listener: Box<dyn Listener>, store: Store, delegate: Option<Arc<dyn Delegate>>) {
    loop {
        let (stream, peer) = crate::socket::accept(&mut *listener).await;
        let stream = match &delegate {
            Some(delegate) => delegate.take(stream, peer),
            None => Some(stream),
        };
        if let Some(stream) = stream {
            store.accept(stream, peer, None);
        }
    }
}
