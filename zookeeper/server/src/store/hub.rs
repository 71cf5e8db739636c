//! The state of the server.
//!
//! The tree that reads see, the watches and every client's output change together under one lock. An event is therefore
//! always queued before any response that shows its change, and after the response that set the watch.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use seams::RecurringBy;
use seams::Seams;
use tokio::sync::Notify;
use tokio::time::Instant;
use zookeeper_tree::{Announce, Code, Command, Outcome, Stat, Tree, Written};

use super::client::{Client, ClientId, PendingKind, Phase};
use super::delivery::Delivery;
use super::expiry::Timers;
use super::memory::Memory;
use super::monitoring::{Counters, Members};
use super::outbox::{Outbox, Waiter};
use super::pace::Pace;
use super::settings::Settings;
use super::watches::Watches;
use crate::codec::ConnectReply;
use crate::protocol::Response;

pub(crate) struct Hub {
    pub(crate) clients: BTreeMap<ClientId, Box<Client>>,
    pub(crate) server: Server,
    /// Present between the steps of a large one.
    pub(crate) delivery: Option<Delivery>,
    last_client: ClientId,
}

/// Everything but the clients, so that it can be borrowed together with one of them.
pub(crate) struct Server {
    pub(crate) node_id: u64,
    pub(crate) settings: Settings,
    pub(crate) seams: Seams,
    pub(crate) tree: Tree,
    /// The leader's node. `None` while no quorum confirms a leader: new connections are then closed.
    pub(crate) leader: Option<Announce>,
    pub(crate) leads: bool,
    /// The connection of each session that has one here.
    pub(crate) connected: BTreeMap<i64, ClientId>,
    /// Clients whose output waits until this master has committed again.
    pub(crate) silenced: BTreeSet<ClientId>,
    pub(crate) watches: Watches,
    pub(crate) outbox: Outbox,
    pub(crate) timers: Timers,
    pub(crate) pace: Pace,
    pub(crate) counters: Counters,
    pub(crate) memory: Memory,
    pub(crate) members: Members,
    pub(crate) started: Instant,
    pub(crate) is_announcing: bool,
    /// Set if it serves only leader detection.
    pub(crate) read_only: Option<super::read_only::ReadOnly>,
    pub(crate) relay: Option<super::relay::RelayNode>,
    /// `None` while the cluster does not record owners.
    pub(crate) grants: Option<zookeeper_tree::Grants>,
    pub(crate) logged: RecurringBy<(IpAddr, &'static str)>,
}

impl Hub {
    pub(crate) fn new(node_id: u64, settings: Settings, seams: Seams) -> Hub {
        let now = Instant::now();
        let server = Server {
            node_id,
            tree: Tree::default(),
            leader: None,
            leads: false,
            connected: BTreeMap::new(),
            silenced: BTreeSet::new(),
            watches: Watches::default(),
            outbox: Outbox::new(node_id, settings.limits(), seams.random_u64()),
            timers: Timers::new(now),
            pace: Pace::new(&settings, now),
            counters: Counters::default(),
            memory: Memory::default(),
            members: Members::default(),
            started: now,
            is_announcing: false,
            read_only: None,
            relay: None,
            grants: None,
            logged: RecurringBy::default(),
            settings,
            seams,
        };
        Hub {
            clients: BTreeMap::new(),
            server,
            delivery: None,
            last_client: 0,
        }
    }

    pub(crate) fn add(&mut self, peer: SocketAddr, wake: Arc<Notify>) -> ClientId {
        self.last_client += 1;
        self.clients
            .insert(self.last_client, Box::new(Client::new(self.last_client, peer, wake)));
        self.last_client
    }

    pub(crate) fn remove(&mut self, id: ClientId) {
        if let Some(mut client) = self.clients.remove(&id) {
            self.server.close(&mut client);
            self.server.silenced.remove(&id);
            self.server.memory.settle(&mut client, 0);
            self.server.counters.received += client.received;
            self.server.counters.sent += client.sent;
            self.server.update_statistics();
        }
    }

    /// Closes all connections, because outcomes or events were lost. The clients resume their sessions.
    pub(crate) fn reset(&mut self, reason: &str) {
        if !self.server.connected.is_empty() {
            tracing::info!(
                sessions = self.server.connected.len(),
                "disconnecting all ZooKeeper clients: {reason}"
            );
        }
        self.clients.values_mut().for_each(|client| self.server.close(client));
        self.server.outbox.clear();
        self.server.timers.forget_commands();
        self.server.is_announcing = false;
    }
}

impl Server {
    /// Sends the queued commands, as far as there is room in flight.
    pub(crate) fn flush(&mut self, now: Instant) {
        if let Some(leader) = &self.leader
            && leader.rank > self.tree.leader_rank()
            && !self.is_announcing
        {
            self.is_announcing = true;
            self.outbox
                .push(Command::Announce(leader.clone()), Waiter::Announcement);
        }
        while self.outbox.can_send() {
            self.send_batch(now);
        }
    }

    pub(crate) fn send_batch(&mut self, now: Instant) {
        self.outbox
            .send(self.tree.last_batch(self.node_id), self.time_ms(), now);
    }

    pub(crate) fn time_ms(&self) -> i64 {
        (self.seams.clock.now_micros() / 1_000).cast_signed()
    }

    pub(crate) fn complete(&mut self, client: &mut Client, zxid: i64, outcome: Outcome, now: Instant) {
        client.wake.notify_one();
        if let Phase::Connecting(reply) = &client.phase {
            return self.complete_handshake(client, reply.clone(), &outcome, now);
        }
        let response = match outcome {
            Outcome::View(tree) => {
                self.tree = *tree;
                return self.answer_due_reads(client, now);
            }
            // Outside a multi, ZooKeeper's response has the form of that to setData.
            Outcome::Written(Written::Checked) => Response::Stat(Stat::default()),
            Outcome::Written(written) => Response::Written(written),
            Outcome::Multi(results) => {
                let results = results.into_iter();
                Response::Multi(
                    results
                        .map(|result| result.map_or_else(Response::Error, Response::Written))
                        .collect(),
                )
            }
            Outcome::Rejected(code) | Outcome::ImportRejected(_, code) => Response::Error(code),
            Outcome::Ok | Outcome::Connected(_) => Response::Empty,
        };
        let Some(pending) = client.pop() else { return };
        match pending.kind {
            PendingKind::Sync(path) => client.respond(pending.xid, zxid, &Response::Path(path)),
            PendingKind::Write | PendingKind::Read(_) => client.respond(pending.xid, zxid, &response),
            PendingKind::Close => {
                client.respond(pending.xid, zxid, &response);
                self.close(client);
            }
        }
    }

    fn complete_handshake(&mut self, client: &mut Client, mut reply: ConnectReply, outcome: &Outcome, now: Instant) {
        match *outcome {
            Outcome::Connected(attachment) => {
                if self.read_only.is_none() {
                    reply.session_id = attachment.session;
                }
                client.send(|out| reply.encode(out));
                client.phase = Phase::Connected(attachment);
                client.heard = self.timers.clock(now);
                self.connected.insert(attachment.session, client.id);
                self.counters.sessions_opened += u64::from(attachment.generation == 0);
            }
            Outcome::Rejected(Code::SESSION_EXPIRED) => {
                reply.timeout_ms = 0;
                reply.password = vec![0; crate::store::requests::PASSWORD_BYTES];
                client.send(|out| reply.encode(out));
                self.close(client);
            }
            _ => self.close(client),
        }
    }

    /// Ends a connection once its output is sent. The session lives on.
    pub(crate) fn close(&mut self, client: &mut Client) {
        if let Some(attachment) = client.attachment() {
            self.connected.remove(&attachment.session);
            self.timers.disconnected(attachment, client.heard);
        }
        self.watches.remove_client(client.id);
        while client.pop().is_some() {}
        client.phase = Phase::Closed;
        client.wake.notify_one();
    }

    /// Closes a connection, and logs why.
    pub(crate) fn reject(&mut self, client: &mut Client, reason: &'static str) {
        self.log_rejection(client.peer, reason);
        self.close(client);
    }

    pub(crate) fn log_rejection(&mut self, client: SocketAddr, reason: &'static str) {
        self.counters.rejections += 1;
        if self.logged.is_due_at_once(&(client.ip(), reason)) {
            tracing::warn!(%client, "rejected a ZooKeeper client's request: {reason}");
        }
    }
}
