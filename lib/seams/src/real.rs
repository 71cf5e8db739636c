//! The seams of a real process.

mod connection;
mod race;
mod resolve;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use rand::Rng;
use tokio::net::{TcpListener, TcpStream};

pub use self::connection::keep_alive;
use self::connection::{Connection, Side};
use crate::{BoxStream, Clock, Entropy, Gate, Listener, Network};

/// Pending connections the kernel keeps while a process is busy; a restarted master is met by its whole fleet at once.
const LISTEN_BACKLOG: i32 = 65_535;

/// TCP sockets of the operating system, with `TCP_NODELAY`. A connection fails with `TimedOut` once the peer's host has
/// acknowledged nothing for 25 s. A host name keeps its last addresses while it cannot be resolved.
#[derive(Clone, Copy, Debug)]
pub struct TokioNetwork;

impl Network for TokioNetwork {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move { listen(address, None, None) })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let target = crate::address::target(address);
            let addresses = resolve::addresses(target).await?;
            let stream = match race::first(&addresses, TcpStream::connect).await {
                Ok(stream) => stream,
                Err(error) => {
                    let own = resolve::own_addresses(target, &addresses);
                    race::first(&own, TcpStream::connect).await.map_err(|_| error)?
                }
            };
            Ok(Box::new(Connection::new(stream, Side::Client)?) as BoxStream)
        })
    }

    fn endpoints<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Vec<String>> {
        Box::pin(resolve::endpoints(address))
    }
}

/// A [`TokioNetwork`] that treats some of its ports differently.
#[derive(Clone, Debug, Default)]
pub struct GatedNetwork {
    /// By port.
    pub gates: BTreeMap<u16, Arc<Gate>>,
    /// A port whose listener and connections get descriptors from this number on. Linux closes the highest ones of a killed
    /// process first, and takes 100 ms for 10,000 sockets. Only speed may depend on that.
    pub closes_first: Option<(u16, RawFd)>,
}

impl Network for GatedNetwork {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        let floor = self.closes_first.filter(|(port, _)| *port == address.port());
        Box::pin(async move { listen(address, self.gate(address.port()), floor.map(|(_, floor)| floor)) })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        TokioNetwork.connect(address)
    }

    fn endpoints<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Vec<String>> {
        TokioNetwork.endpoints(address)
    }

    fn gate(&self, port: u16) -> Option<Arc<Gate>> {
        self.gates.get(&port).cloned()
    }
}

/// The socket keeps its descriptor if no higher one is free.
fn raise<S: AsFd + From<OwnedFd>>(socket: S, floor: Option<RawFd>) -> S {
    let raised = floor.and_then(|floor| rustix::io::fcntl_dupfd_cloexec(&socket, floor).ok());
    raised.map_or(socket, S::from)
}

fn listen(address: SocketAddr, gate: Option<Arc<Gate>>, floor: Option<RawFd>) -> io::Result<Box<dyn Listener>> {
    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None)?;
    // A restarted process takes its port back although old connections linger in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    let socket = TcpListener::from_std(raise(socket, floor).into())?;
    Ok(Box::new(TokioListener { socket, gate, floor }))
}

#[derive(Debug)]
struct TokioListener {
    socket: TcpListener,
    gate: Option<Arc<Gate>>,
    floor: Option<RawFd>,
}

impl Listener for TokioListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async move {
            loop {
                let (stream, peer, stranger) = match &self.gate {
                    Some(gate) => gate.pass(&self.socket).await?,
                    None => self.socket.accept().await.map(|(stream, peer)| (stream, peer, None))?,
                };
                let stream = match self.floor {
                    Some(_) => TcpStream::from_std(raise(stream.into_std()?, self.floor))?,
                    None => stream,
                };
                // Fails for a connection that its peer has already reset; the next one is not to suffer for it.
                if let Ok(mut connection) = Connection::new(stream, Side::Server) {
                    connection.stranger = stranger;
                    return Ok((Box::new(connection) as BoxStream, peer));
                }
            }
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

/// Whether the process or the host had no file descriptor left. That passes, and says nothing about the file or peer.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(nix::libc::EMFILE | nix::libc::ENFILE))
}

/// The system's wall clock.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now_micros(&self) -> u64 {
        // A clock before 1970 is reported as 1970: nothing orders events by it.
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |elapsed| u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
    }
}

/// The operating system's random number generator, through a per-thread cache.
#[derive(Clone, Copy, Debug)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        rand::rng().fill_bytes(bytes);
    }
}
