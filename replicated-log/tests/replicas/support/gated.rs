//! A network in memory whose connections can be delayed, or held in each direction as if what was sent were still on its way.
//! With a paused clock nothing in it depends on the machine.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use seams::{BoxStream, Listener, Network, Seams};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

/// Bytes that a connection takes while it is held.
const BUFFER_BYTES: usize = 1 << 20;
/// Bytes that are read at once.
const PIECE_BYTES: usize = 16 << 10;
/// Pieces of one connection in flight.
const PIECES_MAX: usize = 256;
/// Connections that wait to be accepted.
const BACKLOG: usize = 64;

/// What goes one way between two replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Way {
    /// What the first said on connections that it opened to the second.
    Requests(u64, u64),
    /// What the first answered on connections that the second opened to it.
    Replies(u64, u64),
}

type Incoming = mpsc::Sender<(DuplexStream, SocketAddr)>;

/// The network. Clones are the same.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gated(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    listeners: HashMap<SocketAddr, (u64, Incoming)>,
    gates: HashMap<Way, watch::Sender<bool>>,
    /// By sender and receiver.
    delays: HashMap<(u64, u64), Duration>,
    /// A connection that carries a piece with this text stops for good, without a word to either end.
    poison: Option<&'static [u8]>,
    /// Of each connection.
    bytes_per_second: Option<u32>,
}

impl Gated {
    /// The seams of one replica.
    pub(crate) fn seams(&self, node_id: u64) -> Seams {
        Seams {
            network: Arc::new(Port {
                node_id,
                network: self.clone(),
            }),
            ..Seams::real()
        }
    }

    /// Holds what goes this way from now on, or lets all of it arrive.
    pub(crate) fn hold(&self, way: Way, held: bool) {
        self.0.lock().unwrap().gate(way).send_replace(held);
    }

    /// Holds everything that one replica sends to another, or lets it arrive.
    pub(crate) fn block(&self, from: u64, to: u64, blocked: bool) {
        self.hold(Way::Requests(from, to), blocked);
        self.hold(Way::Replies(from, to), blocked);
    }

    pub(crate) fn set_delay(&self, from: u64, to: u64, delay: Duration) {
        self.0.lock().unwrap().delays.insert((from, to), delay);
    }

    pub(crate) fn set_bandwidth(&self, bytes_per_second: u32) {
        self.0.lock().unwrap().bytes_per_second = Some(bytes_per_second);
    }

    /// The next connection that carries this text loses it and all that follows; the others are not affected.
    pub(crate) fn silence_connection_with(&self, text: &'static str) {
        self.0.lock().unwrap().poison = Some(text.as_bytes());
    }

    fn is_poisoned(&self, bytes: &[u8]) -> bool {
        let contains = |text: &mut &[u8]| bytes.windows(text.len()).any(|window| window == *text);
        self.0.lock().unwrap().poison.take_if(contains).is_some()
    }

    fn delay(&self, from: u64, to: u64) -> Duration {
        self.0
            .lock()
            .unwrap()
            .delays
            .get(&(from, to))
            .copied()
            .unwrap_or_default()
    }

    /// Carries bytes until either end is gone; waits while the gate is held.
    async fn carry(
        self,
        (sender, receiver): (u64, u64),
        (mut from, mut to): (ReadHalf<DuplexStream>, WriteHalf<DuplexStream>),
        mut held: watch::Receiver<bool>,
    ) {
        let (departures, mut arrivals) = mpsc::channel(PIECES_MAX);
        let read = async move {
            let (mut bytes, mut free_at) = (vec![0; PIECE_BYTES], Instant::now());
            loop {
                // An empty piece is the end.
                let count = from.read(&mut bytes).await.unwrap_or(0);
                if self.is_poisoned(&bytes[..count]) {
                    std::future::pending::<()>().await;
                }
                let rate = self.0.lock().unwrap().bytes_per_second;
                let sending = rate.map(|rate| Duration::from_secs(count as u64) / rate);
                free_at = free_at.max(Instant::now()) + sending.unwrap_or_default();
                let piece = (free_at + self.delay(sender, receiver), bytes[..count].to_vec());
                if departures.send(piece).await.is_err() || count == 0 {
                    return;
                }
            }
        };
        let write = async move {
            while let Some((due, bytes)) = arrivals.recv().await {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                if !bytes.is_empty()
                    && (held.wait_for(|held| !held).await.is_err() || to.write_all(&bytes).await.is_err())
                {
                    return;
                }
            }
            // The other end may be gone already.
            drop(to.shutdown().await);
        };
        tokio::join!(read, write);
    }
}

impl State {
    fn gate(&mut self, way: Way) -> &watch::Sender<bool> {
        self.gates.entry(way).or_insert_with(|| watch::channel(false).0)
    }
}

#[derive(Debug)]
struct Port {
    node_id: u64,
    network: Gated,
}

impl Network for Port {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let (incoming, connections) = mpsc::channel(BACKLOG);
            let mut state = self.network.0.lock().unwrap();
            state.listeners.insert(address, (self.node_id, incoming));
            Ok(Box::new(Door { address, connections }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let address: SocketAddr = address.parse().map_err(io::Error::other)?;
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let ((ours, near), (theirs, far)) = (tokio::io::duplex(BUFFER_BYTES), tokio::io::duplex(BUFFER_BYTES));
            let listener = self.network.0.lock().unwrap().listeners.get(&address).cloned();
            let (peer, incoming) = listener.ok_or_else(refused)?;
            let round_trip = self.network.delay(self.node_id, peer) + self.network.delay(peer, self.node_id);
            if !round_trip.is_zero() {
                sleep(round_trip).await;
            }
            {
                let mut state = self.network.0.lock().unwrap();
                let requests = state.gate(Way::Requests(self.node_id, peer)).subscribe();
                let replies = state.gate(Way::Replies(peer, self.node_id)).subscribe();
                let ((near_read, near_write), (far_read, far_write)) = (tokio::io::split(near), tokio::io::split(far));
                tokio::spawn(
                    self.network
                        .clone()
                        .carry((self.node_id, peer), (near_read, far_write), requests),
                );
                tokio::spawn(
                    self.network
                        .clone()
                        .carry((peer, self.node_id), (far_read, near_write), replies),
                );
            }
            incoming.send((theirs, address)).await.map_err(|_| refused())?;
            Ok(Box::new(ours) as BoxStream)
        })
    }
}

#[derive(Debug)]
struct Door {
    address: SocketAddr,
    connections: mpsc::Receiver<(DuplexStream, SocketAddr)>,
}

impl Listener for Door {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async move {
            let accepted = self.connections.recv().await;
            let (stream, peer) = accepted.ok_or_else(|| io::Error::other("the network is gone"))?;
            Ok((Box::new(stream) as BoxStream, peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}
