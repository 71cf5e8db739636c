//! Serving peers that lack TLS or a trusted certificate, for a limited time.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::Network;

/// See [`Network::lenient`].
pub trait Leniency: Send + Sync + Debug + 'static {
    /// While it is enabled, this accepts plain text, and connects without verification or in plain text where TLS fails,
    /// as far as the former masters did.
    fn network(self: Arc<Self>) -> Arc<dyn Network>;

    /// Whether the open connection from `peer` was accepted only because of the leniency.
    fn is_plain_client(&self, peer: SocketAddr) -> bool;

    /// Whether the former masters required client certificates, and no open connection from `peer` has shown one. This
    /// outlasts the leniency.
    fn lacks_certificate(&self, peer: SocketAddr) -> bool;

    /// What the open connections to `address` lack.
    fn weakness_of(&self, address: &str) -> Option<Weakness>;

    /// Forgets the closed connections, and closes all such connections once it is disabled. Call it regularly.
    fn sweep(&self);
}

/// Of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Weakness {
    /// It has no TLS.
    Plain,
    /// The peer's certificate is not trusted, or is not for its address.
    Unverified,
}
