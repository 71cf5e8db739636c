//! Where the outside world enters: network, wall clock and randomness as three small traits, and the choice where
//! blocking work runs.
//!
//! The very same masters, agents and clients run as real processes ([`Seams::real`]) and, whole clusters in one
//! process, under a simulator that implements these traits on simulated time and a simulated network.
//! Monotonic time needs no trait: it is `tokio::time`, which a simulator pauses and advances.
//! This crate knows no protocol above TCP, except for the rejections of a [`Gate`]; file access has its own seam, the log store of `replicated-log`.
//! [`Peek`], [`spawn`] and [`stalls`] are here because every crate that uses tokio already depends on this one.

pub mod address;
mod blocking;
mod gate;
mod leniency;
mod name_cache;
mod peek;
mod real;
mod recurring;
pub mod stalls;
mod task;

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

pub use blocking::{Blocking, block_in_place};
pub use gate::{FindUser, Gate, SocketOwner, Stranger, socket_cgroups, socket_owner};
pub use leniency::{Leniency, Weakness};
pub use name_cache::NameCache;
pub use peek::{Peek, PeekAndUpdate, Peeked};
pub use real::{GatedNetwork, OsEntropy, SystemClock, TokioNetwork, is_out_of_descriptors, keep_alive};
pub use recurring::*;
pub use task::spawn;

/// Padding that makes a probe fill an Ethernet frame. A path with a wrong MTU passes smaller ones, but no real work.
pub const PADDING_BYTES: usize = 1500;

/// A connected byte stream, TCP in production.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// A connected byte stream of any kind.
pub type BoxStream = Box<dyn Stream>;

/// A bound listening socket.
pub trait Listener: Send + Debug + 'static {
    /// Waits for the next connection; yields the stream and the peer's address.
    ///
    /// Cancel safety: a dropped future loses no connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>>;

    /// The address really bound (the port is set where 0 was asked for).
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Of the client that `accept` has just returned, at a port that requires certificates.
    fn take_subject(&mut self) -> Option<Subject> {
        None
    }
}

/// The holder of a verified certificate.
#[derive(Clone, Debug)]
pub struct Subject {
    /// Its common name.
    pub name: String,
    /// Its organizational units.
    pub units: Vec<String>,
}

/// Opens and accepts connections.
pub trait Network: Send + Sync + Debug + 'static {
    /// Binds a listening socket.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>>;

    /// Connects to `address`, a `host:port` text; host names are resolved. Has no timeout of its own beyond the
    /// operating system's: callers bound it.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>>;

    /// An [address] for each host behind `address`, which may be a DNS name of several. Takes at most a second, and returns
    /// `address` itself if that is all that is known by then.
    fn endpoints<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move { vec![address.to_owned()] })
    }

    /// Declares the name of the peer at `address`, an `ip:port`. If its certificate has no IP address, it needs this name
    /// instead. The name must come from an authenticated source, which DNS is not.
    fn set_peer_name(&self, _address: &str, _name: &str) {}

    /// Whether this process has a certificate without IP addresses, so that peers need its name to verify it.
    fn is_known_by_name(&self) -> bool {
        false
    }

    /// The network below this one, if this one adds TLS to it.
    fn unencrypted(&self) -> Option<Arc<dyn Network>> {
        None
    }

    /// What restricts this port to its owner, if anything does.
    fn gate(&self, port: u16) -> Option<Arc<Gate>> {
        self.unencrypted()?.gate(port)
    }

    /// This network, but it connects in plain text to a peer without TLS at an address from which it accepts plain text. Any
    /// local process can be that peer, so it must not be used to reach a master. `None` from a network without TLS.
    fn with_local_plain_text(&self) -> Option<Arc<dyn Network>> {
        None
    }

    /// Serves peers without TLS or a trusted certificate while `is_enabled`. `None` from a network without TLS, or one that
    /// requires client certificates.
    fn lenient(&self, _is_enabled: Box<dyn Fn() -> bool + Send + Sync>) -> Option<Arc<dyn Leniency>> {
        None
    }

    /// Keeps one more idle connection to `address` open, for a later [`Network::connect`] to return at once, until a short while
    /// after the guard is dropped. `None` from a network without handshakes. Must be called within a Tokio runtime.
    fn keep_spare(&self, _address: &str) -> Option<SpareGuard> {
        None
    }

    /// Whether a spare connection to `address` is open now.
    fn has_spare(&self, _address: &str) -> bool {
        false
    }

    /// Opens no spare connection for this long. Those that are open stay.
    fn postpone_spares(&self, _pause: Duration) {}

    /// Declares this process an agent. Masters serve the handshakes of agents in a queue of their own, so that no other client
    /// waits for a whole fleet.
    fn declare_agent(&self) {}

    /// How far this process is behind with the handshakes of a fleet, in either direction.
    fn handshake_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// `None` from a network without TLS.
    fn tls_statistics(&self) -> Option<TlsStatistics> {
        None
    }

    /// The clients that keep failing at its ports because of their TLS settings, each with the reason.
    fn misconfigured_clients(&self) -> Vec<(std::net::IpAddr, &'static str)> {
        Vec::new()
    }

    /// Whether this process can open neither a socket nor a file now.
    fn lacks_descriptors(&self) -> bool {
        std::fs::File::open("/dev/null").is_err_and(|error| is_out_of_descriptors(&error))
    }
}

/// See [`Network::keep_spare`].
pub type SpareGuard = Box<dyn Debug + Send + Sync>;

/// What a network with TLS counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TlsStatistics {
    /// Handshakes completed as the server.
    pub handshakes_accepted: u64,
    /// Handshakes completed as the client.
    pub handshakes_initiated: u64,
    /// Spare connections that are open now.
    pub spare_connections: usize,
}

/// The wall clock. May jump; nothing that needs a duration may use it.
pub trait Clock: Send + Sync + Debug + 'static {
    /// Microseconds since 1970-01-01 UTC.
    fn now_micros(&self) -> u64;
}

/// The source of random bytes (ids, jitter).
pub trait Entropy: Send + Sync + Debug + 'static {
    /// Fills `bytes`.
    fn fill(&self, bytes: &mut [u8]);
}

/// Everything from outside, handed to each component at its start. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Seams {
    /// Connections.
    pub network: Arc<dyn Network>,
    /// Wall clock.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn Entropy>,
    /// Where work runs that takes long.
    pub blocking: Blocking,
}

impl Seams {
    /// The operating system's network, clock and randomness.
    pub fn real() -> Self {
        Seams {
            network: Arc::new(TokioNetwork),
            clock: Arc::new(SystemClock),
            entropy: Arc::new(OsEntropy),
            blocking: Blocking::Threads,
        }
    }

    /// The same with another network.
    #[must_use]
    pub fn with_network(self, network: Arc<dyn Network>) -> Self {
        Seams { network, ..self }
    }

    /// The same without TLS, for protocols that have none.
    #[must_use]
    pub fn unencrypted(&self) -> Self {
        let network = self.network.unencrypted().unwrap_or_else(|| self.network.clone());
        self.clone().with_network(network)
    }

    /// A random number below 2^64, for jitter.
    pub fn random_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.entropy.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// Sixteen random bytes in the layout of a version 4 UUID.
    pub fn random_uuid(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        self.entropy.fill(&mut bytes);
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        bytes
    }
}
