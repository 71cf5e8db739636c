//! The handle of the server, and the loop that connects the hub to the log.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use seams::{BoxStream, Listener, Seams, Subject};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior};
use zookeeper_tree::{Announce, Code, Command, Effect, Grants, Import, Outcome, Tenant, Tree};

use super::client::ClientId;
use super::connection::Connection;
use super::expiry::TICK;
use super::hub::Hub;
use super::monitoring::{Members, Metrics};
use super::outbox::{ROUTE_CAPACITY, Waiter};
use super::requests::{Buffers, Next};
use super::settings::Settings;

/// Precedes each encoded [`Batch`](zookeeper_tree::Batch), to tell it from the log's other commands.
pub const ENTRY_HEADER: [u8; 8] = *b"\xffzkstore";

/// Effects waiting for the hub. Beyond this they are dropped, and all clients reconnect.
const EFFECTS_MAX: usize = 2_000_000;
/// An import must fit into one log entry.
const IMPORT_BYTES_MAX: usize = 3_500_000;
const IMPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// A batch that [`Tree::apply`] accepted.
#[derive(Debug)]
pub struct AppliedBatch {
    /// As in the batch.
    pub master: u64,
    /// As in the batch.
    pub id: u64,
    /// What `apply` returned.
    pub effects: Vec<Effect>,
}

/// What the log has applied since the hub last looked.
#[derive(Default)]
pub(crate) struct Applied {
    /// Whether batches before these are missing.
    pub(crate) has_gap: bool,
    pub(crate) batches: Vec<AppliedBatch>,
    pub(crate) tree: Tree,
    pub(crate) term: u64,
    effects: usize,
}

/// Why an import failed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// Nothing was imported.
    #[error("cannot import {path}: {code}")]
    Rejected {
        /// The node at fault.
        path: String,
        /// What is wrong with it.
        code: Code,
    },
    /// Nothing was imported.
    #[error("one import request may have at most {IMPORT_BYTES_MAX} bytes")]
    TooLarge,
    /// The outcome is unknown; the import can be repeated.
    #[error("the ZooKeeper store is unavailable: there is no quorum, or not all masters support it")]
    Unavailable,
}

/// One master's ZooKeeper server. Clones share it.
#[derive(Clone)]
pub struct Store(Arc<Shared>);

struct Shared {
    settings: Settings,
    connections_max: usize,
    hub: Mutex<Hub>,
    /// Separate from the hub, so that the log never waits for a client's request.
    inbox: Mutex<Option<Applied>>,
    orders: Mutex<Orders>,
    /// As they were when the hub was last free.
    metrics: Mutex<Metrics>,
    other_commands: AtomicU64,
    /// Wakes [`Store::run`].
    work: Notify,
    /// The same between the steps of a delivery.
    events_taken: Notify,
}

/// What the owner has asked of the hub. It never takes the hub's lock, which clients can keep busy.
#[derive(Default)]
struct Orders {
    leader: Option<(Option<Announce>, bool)>,
    members: Option<Members>,
    grants: Option<Grants>,
    relay: Option<Option<Arc<crate::tree::Tree>>>,
    route: Option<mpsc::Sender<Bytes>>,
    imports: Vec<(Command, oneshot::Sender<Outcome>)>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl fmt::Debug for Store {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Store").finish_non_exhaustive()
    }
}

impl Store {
    /// `settings` must be [valid](Settings::validate). It serves once [`Store::run`] runs and the leader is set.
    pub fn new(node_id: u64, settings: Settings, connections_max: usize, seams: Seams) -> Store {
        let hub = Hub::new(node_id, settings.clone(), seams);
        Store(Arc::new(Shared {
            metrics: Mutex::new(hub.metrics()),
            hub: Mutex::new(hub),
            orders: Mutex::default(),
            events_taken: Notify::new(),
            settings,
            connections_max,
            inbox: Mutex::default(),
            other_commands: AtomicU64::new(0),
            work: Notify::new(),
        }))
    }

    /// What it was created with.
    pub fn settings(&self) -> &Settings {
        &self.0.settings
    }

    /// Its counters, by name.
    pub fn counters(&self) -> Vec<(&'static str, u64)> {
        self.metrics().counters.clone()
    }

    /// Its gauges, by name.
    pub fn gauges(&self) -> Vec<(&'static str, u64)> {
        self.metrics().gauges.clone()
    }

    fn metrics(&self) -> MutexGuard<'_, Metrics> {
        let current = self.0.hub.try_lock().ok().map(|hub| hub.metrics());
        let mut metrics = lock(&self.0.metrics);
        if let Some(current) = current {
            *metrics = current;
        }
        metrics
    }

    /// Sends batches, answers clients and expires sessions, until the future is dropped.
    pub async fn run(self) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_tick = tokio::select! {
                biased;
                _ = ticks.tick() => true,
                () = self.0.work.notified() => false,
            };
            if self.inbox().is_none() {
                // The other connections that are ready add their writes to the same batch.
                tokio::task::yield_now().await;
            }
            while !self.step(is_tick) {
                while self.hub().server.memory.has_fresh_events() {
                    self.0.events_taken.notified().await;
                }
            }
        }
    }

    /// Returns false in the middle of a delivery, when the hub's tree is outdated.
    fn step(&self, is_tick: bool) -> bool {
        let (mut hub, now) = (self.hub(), Instant::now());
        self.take_orders(&mut hub);
        if hub.delivery.is_none() {
            let applied = self.inbox().take();
            applied.into_iter().for_each(|applied| hub.begin_delivery(applied));
        }
        if !hub.deliver(now) {
            return false;
        }
        if is_tick {
            let other_commands = self.0.other_commands.swap(0, Ordering::Relaxed);
            hub.server.pace.measure(other_commands, now);
            hub.tick(now);
            *lock(&self.0.metrics) = hub.metrics();
        }
        hub.server.flush(now);
        true
    }

    fn order(&self, change: impl FnOnce(&mut Orders)) {
        change(&mut lock(&self.0.orders));
        self.0.work.notify_one();
    }

    fn take_orders(&self, hub: &mut Hub) {
        let orders = std::mem::take(&mut *lock(&self.0.orders));
        if let Some(relay) = orders.relay {
            hub.set_relay(relay);
        }
        let server = &mut hub.server;
        if let Some(leader) = orders.leader {
            (server.leader, server.leads) = leader;
        }
        server.grants = orders.grants.or(server.grants.take());
        if let Some(members) = orders.members {
            server.members = members;
        }
        if let Some(route) = orders.route {
            server.outbox.resubmit(route);
        }
        // A dropped caller learns that the store is unavailable.
        for (command, caller) in orders.imports.into_iter().filter(|_| server.leader.is_some()) {
            server.outbox.push(command, Waiter::Import(caller));
        }
    }

    /// Sets the leader's node, and whether this master is that leader. With `None`, no new connections are served.
    pub fn set_leader(&self, leader: Option<Announce>, leads: bool) {
        self.order(|orders| orders.leader = Some((leader, leads)));
    }

    /// Sets the leader that the clients of [`Store::accept_relayed`] see. `None` disconnects them.
    pub fn set_relay(&self, relay: Option<Arc<crate::tree::Tree>>) {
        self.order(|orders| orders.relay = Some(relay));
    }

    /// From the first call on, trees belong to the identities that create them.
    pub fn set_grants(&self, grants: Grants) {
        self.order(|orders| orders.grants = Some(grants));
    }

    /// Sets what `mntr` reports of the other masters.
    pub fn set_members(&self, members: Members) {
        self.order(|orders| orders.members = Some(members));
    }

    /// Closes all connections.
    pub fn stop(&self) {
        self.set_leader(None, false);
        let mut hub = self.hub();
        self.take_orders(&mut hub);
        hub.reset("this master is stopping");
    }

    /// The entries to propose, beginning with all that are not applied yet. Call it again whenever one may have been
    /// lost, or the channel ends. Duplicates and reordering are harmless.
    pub fn resubmit(&self) -> mpsc::Receiver<Bytes> {
        let (route, entries) = mpsc::channel(ROUTE_CAPACITY);
        self.order(|orders| orders.route = Some(route));
        entries
    }

    /// The log has applied these batches, of any master, and is now at `tree` in Raft term `term`.
    pub fn deliver(&self, term: u64, tree: Tree, batches: Vec<AppliedBatch>) {
        let mut inbox = self.inbox();
        let delivery = inbox.get_or_insert_default();
        if delivery.effects > EFFECTS_MAX {
            *delivery = Applied {
                has_gap: true,
                ..Applied::default()
            };
        }
        delivery.effects += batches.iter().map(|batch| 1 + batch.effects.len()).sum::<usize>();
        delivery.batches.extend(batches);
        (delivery.term, delivery.tree) = (term, tree);
        drop(inbox);
        self.0.work.notify_one();
    }

    /// The tree was replaced, as by a snapshot.
    pub fn install(&self, term: u64, tree: Tree) {
        *self.inbox() = Some(Applied {
            has_gap: true,
            tree,
            term,
            ..Applied::default()
        });
        self.0.work.notify_one();
    }

    /// The log has applied a command that is not the store's. While there are many, the store slows down.
    pub fn count_other_command(&self) {
        self.0.other_commands.fetch_add(1, Ordering::Relaxed);
    }

    /// Commits an import.
    pub async fn import(&self, import: Import) -> Result<(), ImportError> {
        let command = Command::Import(import);
        if command.encoded_len() > IMPORT_BYTES_MAX {
            return Err(ImportError::TooLarge);
        }
        let (caller, outcome) = oneshot::channel();
        self.order(|orders| orders.imports.push((command, caller)));
        match tokio::time::timeout(IMPORT_TIMEOUT, outcome).await {
            Ok(Ok(Outcome::Ok)) => Ok(()),
            Ok(Ok(Outcome::ImportRejected(path, code))) => Err(ImportError::Rejected { path, code }),
            _ => Err(ImportError::Unavailable),
        }
    }

    /// Serves the connections of a port, until the future is dropped. `identify` reads a client's certificate.
    pub async fn listen(self, mut listener: Box<dyn Listener>, identify: fn(Subject) -> Option<Tenant>) {
        loop {
            let (stream, peer) = crate::socket::accept(&mut *listener).await;
            self.accept(stream, peer, listener.take_subject().and_then(identify));
        }
    }

    /// Serves a connection on the current runtime.
    pub fn accept(&self, stream: BoxStream, peer: SocketAddr, tenant: Option<Tenant>) {
        self.serve(stream, peer, tenant, false);
    }

    /// The same for a client of a relay.
    pub fn accept_relayed(&self, stream: BoxStream, peer: SocketAddr, tenant: Option<Tenant>) {
        self.serve(stream, peer, tenant, true);
    }

    fn serve(&self, stream: BoxStream, peer: SocketAddr, tenant: Option<Tenant>, is_relayed: bool) {
        let mut hub = self.hub();
        self.take_orders(&mut hub);
        if hub.clients.len() >= self.0.connections_max {
            let reason = "the connections have reached --zk_max_sessions, or half the open file limit";
            hub.server.count(super::statistics::Refusal::TooManySessions);
            return hub.server.log_rejection(peer, reason);
        }
        let wake = Arc::new(Notify::new());
        let id = hub.add(peer, wake.clone());
        hub.clients
            .entry(id)
            .and_modify(|it| (it.is_relayed, it.tenant) = (is_relayed, tenant));
        drop(hub);
        let connection = Connection {
            store: self.clone(),
            id,
            stream,
            buffers: Buffers::default(),
        };
        seams::spawn(connection.run(wake));
    }

    pub(crate) fn turn(&self, id: ClientId, buffers: &mut Buffers) -> Next {
        let mut hub = self.hub();
        let next = hub.turn(id, buffers, Instant::now());
        if hub.server.outbox.can_send() {
            self.0.work.notify_one();
        }
        self.resume_delivery(&hub);
        next
    }

    pub(crate) fn remove(&self, id: ClientId) {
        let mut hub = self.hub();
        hub.remove(id);
        self.resume_delivery(&hub);
    }

    fn resume_delivery(&self, hub: &Hub) {
        if hub.delivery.is_some() && !hub.server.memory.has_fresh_events() {
            self.0.events_taken.notify_one();
        }
    }

    pub(crate) fn hub(&self) -> MutexGuard<'_, Hub> {
        lock(&self.0.hub)
    }

    fn inbox(&self) -> MutexGuard<'_, Option<Applied>> {
        lock(&self.0.inbox)
    }
}
