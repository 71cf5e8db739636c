//! Outbound libprocess messages, and the news that a linked peer has gone.
//!
//! ```text
//! send ─► linked?  ── yes ─► queue ─► persistent connection (link.rs)      ends ─► Exited, exactly once
//!                  └─ no ──► queue ─► temporary connection (temporary.rs)  ends ─► nothing
//! ```
//!
//! Keys are addresses, not actors: all actors of a process share one connection, and one end means all of them.
//! Answers are read and thrown away. Must never send on an inbound connection, nor wait for a peer: `send` only queues.

mod link;
mod parked;
mod queue;
mod temporary;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use seams::RecurringBy;
use seams::Seams;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{debug, warn};

use self::parked::Parked;
use self::queue::Queue;
use self::temporary::Destination;
use crate::client::HttpClient;
use crate::message::encode_with_token;
use crate::token::Token;
use crate::upid::Upid;

/// Most bytes that wait for one peer. A peer that takes nothing (stopped, or cut off) is pinged and told very little; more
/// means that it will not catch up. A message that finds the queue empty is always taken, however long it is.
const QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Longest time to connect. The kernel alone would take two minutes to report a host that is gone.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Most temporary connections at once, beside those of [`Links::expect_peers`]: anybody can make a process answer to addresses of his choice.
const TEMPORARIES_MAX: usize = 4096;

/// A whole fleet authenticates at once, and each connection that is closed meanwhile costs another handshake.
const PARKED_MAX: usize = 100_000;

/// Most timed-out links that are remembered: a whole fleet can time out at once.
const TIMEOUTS_MAX: usize = 100_000;

/// Most addresses whose next connection is watched at once.
const WATCHED_MAX: usize = 1024;

/// A link has ended: its connection could not be made, was closed by the peer, broke, or the peer took too little.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exited {
    /// The linked address; every actor there has exited.
    pub address: SocketAddrV4,
    /// Which link to that address, as [`Links::link`] said: tells a stale event from one of the present link.
    pub generation: u64,
}

/// The outbound side of one process. Cheap to clone; when the last clone is dropped, queued messages are still sent and the
/// connections closed. Every method must be called within a Tokio runtime; none of them waits.
///
/// Messages to the own address are sent like all others, through the own port.
#[derive(Clone, Debug)]
pub struct Links {
    owner: Arc<Owner>,
}

/// Ends the links with the last clone of [`Links`]; the tasks hold only the shared part.
#[derive(Debug)]
struct Owner {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    seams: Seams,
    self_address: SocketAddrV4,
    /// `@ip:port`, formatted once.
    at_self: String,
    exited: mpsc::Sender<Exited>,
    table: Mutex<Table>,
    parked: Parked,
    /// See [`Links::share_connections`].
    client: OnceLock<HttpClient>,
    /// Whom no connection can be made to.
    unreachable: Mutex<RecurringBy<SocketAddrV4>>,
}

#[derive(Debug, Default)]
struct Table {
    links: BTreeMap<SocketAddrV4, Link>,
    temporaries: BTreeMap<Destination, Temporary>,
    expected_peers: usize,
    generations: u64,
    /// Generations that have timed out.
    timed_out: BTreeSet<u64>,
    /// See [`Links::watch_next_connection`].
    watched: BTreeMap<SocketAddrV4, oneshot::Sender<String>>,
}

#[derive(Debug)]
struct Link {
    generation: u64,
    queue: Arc<Queue>,
}

#[derive(Debug)]
struct Temporary {
    queue: Arc<Queue>,
    /// Present if it uses a TLS connection that was already open. It is dropped once that connection is parked.
    borrowing: Option<watch::Sender<()>>,
}

impl Links {
    /// No links yet. `self_address` is the advertised address, the one in every `Libprocess-From`; ends of links are
    /// reported to `exited`, whose reader may be slow.
    pub fn new(seams: Seams, self_address: SocketAddrV4, exited: mpsc::Sender<Exited>) -> Self {
        let has_tls = seams.network.tls_statistics().is_some();
        let shared = Shared {
            parked: Parked::new(if has_tls { PARKED_MAX } else { 0 }),
            client: OnceLock::new(),
            seams,
            self_address,
            at_self: format!("@{self_address}"),
            exited,
            table: Mutex::default(),
            unreachable: Mutex::default(),
        };
        Links {
            owner: Arc::new(Owner {
                shared: Arc::new(shared),
            }),
        }
    }

    /// The advertised address.
    pub fn self_address(&self) -> SocketAddrV4 {
        self.owner.shared.self_address
    }

    /// Opens a persistent connection to `address`, or keeps the one that is there. Yields its generation: numbers grow and
    /// are never used twice.
    pub fn link(&self, address: SocketAddrV4) -> u64 {
        let shared = &self.owner.shared;
        let table = &mut *shared.table();
        table.generations += 1;
        let generation = table.generations;
        match table.links.entry(address) {
            Entry::Occupied(entry) => entry.get().generation,
            Entry::Vacant(entry) => {
                let queue = Arc::new(Queue::new(QUEUE_BYTES_MAX));
                // After a partition, an earlier attempt to connect can succeed seconds after this one. Its messages would arrive
                // behind newer ones.
                let temporary = table.temporaries.get(&Destination::at(address));
                if let Some(waiting) = temporary {
                    queue.push(|out| *out = waiting.queue.take());
                }
                let borrowed = temporary.and_then(|it| Some(it.borrowing.as_ref()?.subscribe()));
                entry.insert(Link {
                    generation,
                    queue: queue.clone(),
                });
                seams::spawn(link::run(shared.clone(), address, generation, queue, borrowed));
                generation
            }
        }
    }

    /// From now on a new link takes over the connection that `client` has to its address, which saves a handshake. The
    /// requests of `client` to one address wait for each other, so they have to be short. Only the first call counts.
    pub fn share_connections(&self, client: &HttpClient) {
        self.owner.shared.client.get_or_init(|| client.clone()).take_turns();
    }

    /// Allows this many more temporary connections. A whole fleet authenticates at once after a failover, before it is linked.
    pub fn expect_peers(&self, count: usize) {
        self.owner.shared.table().expected_peers = count;
    }

    /// Whether there is a link to `address`, connected or being connected.
    pub fn is_linked(&self, address: SocketAddrV4) -> bool {
        self.owner.shared.table().links.contains_key(&address)
    }

    /// Whether a TLS connection to `address` is open that a new link would use.
    pub fn has_verified_connection(&self, address: SocketAddrV4) -> bool {
        let shared = &self.owner.shared;
        let table = shared.table();
        let temporary = table.temporaries.get(&Destination::at(address));
        temporary.is_some_and(|it| it.borrowing.is_some()) || shared.has_idle_connection(address)
    }

    /// Yields the error if the next attempt to connect to `address` fails. It is closed if that succeeds, if there is a link
    /// already, or by a later call for the same address.
    pub fn watch_next_connection(&self, address: SocketAddrV4) -> oneshot::Receiver<String> {
        let ((sender, receiver), mut table) = (oneshot::channel(), self.owner.shared.table());
        table.watched.retain(|_, it| !it.is_closed());
        if !table.links.contains_key(&address) && table.watched.len() < WATCHED_MAX {
            table.watched.insert(address, sender);
        }
        receiver
    }

    /// Whether that link ended because the peer's host was silent, so that the peer may still run. True at most once.
    pub fn take_timeout(&self, exited: &Exited) -> bool {
        self.owner.shared.table().timed_out.remove(&exited.generation)
    }

    /// Forgets the link: what is queued is still sent, then the connection is closed. No `Exited` follows, except one that is
    /// on its way already.
    pub fn unlink(&self, address: SocketAddrV4) {
        if let Some(link) = self.owner.shared.table().links.remove(&address) {
            link.queue.finish();
        }
    }

    /// Queues a message from the actor `from_id` of this process: at most once, in order while the link lives, without
    /// report of failure unless the address is linked.
    pub fn send(&self, from_id: &str, to: &Upid, name: &str, body: Bytes) {
        self.send_with_token(from_id, to, name, body, None);
    }

    /// The same with the token that this process shares with the receiver, if there is one.
    pub fn send_with_token(&self, from_id: &str, to: &Upid, name: &str, body: Bytes, token: Option<Token>) {
        let shared = &self.owner.shared;
        let from = [from_id, &shared.at_self].concat();
        let mut table = shared.table();
        if let Some(link) = table.links.get(&to.address) {
            let queue = link.queue.clone();
            drop(table);
            if !queue.push(|out| encode_with_token(&from, to, name, &body, token, out)) {
                warn!(%to, name, limit = QUEUE_BYTES_MAX, "closing a link: its peer reads too slowly");
            }
            return;
        }
        let (count, limit) = (
            table.temporaries.len(),
            TEMPORARIES_MAX.saturating_add(table.expected_peers),
        );
        let temporary = match table.temporaries.entry(Destination::of(to)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(_) if count >= limit => {
                warn!(%to, name, limit, "dropping a message: too many temporary connections");
                return;
            }
            Entry::Vacant(entry) => {
                let queue = Arc::new(Queue::new(QUEUE_BYTES_MAX));
                let borrowing = shared.has_idle_connection(to.address).then(watch::Sender::default);
                seams::spawn(temporary::run(shared.clone(), entry.key().clone(), queue.clone()));
                entry.insert(Temporary { queue, borrowing })
            }
        };
        // Under the table's lock: a temporary connection retires under it, once its queue is empty.
        if !temporary
            .queue
            .push(|out| encode_with_token(&from, to, name, &body, token, out))
        {
            warn!(%to, name, limit = QUEUE_BYTES_MAX, "dropping the messages to a peer that reads too slowly");
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        for link in std::mem::take(&mut self.shared.table().links).into_values() {
            link.queue.finish();
        }
    }
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, Table> {
        // The table is consistent between any two statements, so a panic elsewhere does not spoil it.
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn has_idle_connection(&self, address: SocketAddrV4) -> bool {
        self.seams.network.has_spare(&address.to_string()) || self.parked.has(address)
    }

    /// Removes a link that has ended; true if it still was the present one, and so is to be reported.
    fn forget(&self, address: SocketAddrV4, generation: u64) -> bool {
        match self.table().links.entry(address) {
            Entry::Occupied(entry) if entry.get().generation == generation => {
                entry.remove();
                true
            }
            _ => false,
        }
    }

    fn note_timeout(&self, generation: u64) {
        let timed_out = &mut self.table().timed_out;
        if timed_out.len() >= TIMEOUTS_MAX {
            timed_out.pop_first();
        }
        timed_out.insert(generation);
    }

    /// Removes a temporary connection if nothing waits for it.
    fn retire(&self, destination: &Destination, queue: &Queue) -> bool {
        let mut table = self.table();
        let is_over = queue.is_empty() || queue.is_broken();
        if is_over {
            table.temporaries.remove(destination);
        }
        is_over
    }

    async fn report(&self, exited: Exited) {
        if self.exited.send(exited).await.is_err() {
            debug!(address = %exited.address, "the receiver of link events is closed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test never yields, so no connection is opened or ends.
    #[tokio::test]
    async fn each_expected_peer_raises_the_limit_of_temporary_connections() {
        let address = |port| SocketAddrV4::new([127, 0, 0, 1].into(), port);
        let links = Links::new(Seams::real(), address(1), mpsc::channel(1).0);
        for expected in [0, 500] {
            links.expect_peers(expected);
            for port in 1..=5_000 {
                links.send("master", &Upid::new("agent", address(port)), "X", Bytes::new());
            }
            assert_eq!(links.owner.shared.table().temporaries.len(), TEMPORARIES_MAX + expected);
        }
    }
}
