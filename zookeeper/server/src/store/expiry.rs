//! Session timeouts, and the other periodic work.
//!
//! Pings never reach the log. Each master times the sessions that it holds, and commits a batch at least once per
//! [`HEARTBEAT`] to show that it still does. For a session timeout T, counted from a master's missed heartbeat:
//!
//! ```text
//! 1/3 T   the master stops responding, until it has committed again
//! 2/3 T   it closes the connection
//!     T   the client has given up, even if it missed that; any other master expires the session
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use planted::Bug;
use tokio::time::Instant;
use zookeeper_tree::{Attachment, Command, Expire, Outcome, Session, Tree};

use super::client::{Client, Phase};
use super::hub::{Hub, Server};
use super::outbox::Waiter;

/// The resolution of all timeouts.
pub(crate) const TICK: Duration = Duration::from_millis(250);
/// Longest time between two batches of a master while any session is open.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(1);
/// Longest wait for the first frame of a connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Nodes swept per tick.
const SWEEPS_MAX: usize = 1024;

/// Times that are `Duration`s are readings of [`Timers::clock`].
pub(crate) struct Timers {
    /// When this master's last applied batch was sent and applied, and the clock then.
    sent_at: Instant,
    confirmed_at: Instant,
    confirmed_clock: Duration,
    pub(crate) term: u64,
    /// When this master's sessions without a connection were last heard from.
    disconnected: BTreeMap<i64, (Attachment, Duration)>,
    /// The last batch of each other master, and when it was noticed.
    masters: BTreeMap<u64, (u64, Duration)>,
    /// When the sessions expire that another master held before it restarted.
    orphans: BTreeMap<i64, (Attachment, Duration)>,
    /// Sessions whose expiry is in the outbox.
    expiring: BTreeMap<i64, Session>,
    swept_at: Instant,
    pub(crate) sweeps_pending: usize,
}

impl Timers {
    pub(crate) fn new(now: Instant) -> Timers {
        Timers {
            sent_at: now,
            confirmed_at: now,
            confirmed_clock: Duration::ZERO,
            term: 0,
            disconnected: BTreeMap::new(),
            masters: BTreeMap::new(),
            orphans: BTreeMap::new(),
            expiring: BTreeMap::new(),
            swept_at: now,
            sweeps_pending: 0,
        }
    }

    /// Stands still while this master cannot commit, because clients then cannot resume their sessions.
    pub(crate) fn clock(&self, now: Instant) -> Duration {
        self.confirmed_clock + (now - self.confirmed_at).min(HEARTBEAT)
    }

    pub(crate) fn confirm(&mut self, sent_at: Instant, now: Instant) {
        self.confirmed_clock = self.clock(now);
        (self.sent_at, self.confirmed_at) = (sent_at, now);
    }

    /// Whether the client may hear from this master. Every byte restarts its timeout, which must end before another
    /// master expires the session.
    pub(crate) fn may_respond(&self, client: &Client, now: Instant) -> bool {
        now - self.sent_at <= HEARTBEAT + client.timeout / 3
    }

    /// Notes a batch of another master; `tree` does not include it yet.
    ///
    /// A gap in the ids means that the master has restarted or closed all connections. Its batches then no longer keep
    /// its earlier sessions alive.
    pub(crate) fn observe(&mut self, master: u64, batch: u64, tree: &Tree, now: Instant) {
        let last = self.masters.insert(master, (batch, self.clock(now)));
        let Some((_, since)) = last.filter(|(last, _)| last.wrapping_add(1) != batch) else {
            return;
        };
        for session in tree.sessions().filter(|session| session.master == master) {
            let due = since + expiry_delay(session);
            self.orphans.entry(session.id).or_insert((session.attachment(), due));
        }
    }

    /// Batches were skipped.
    pub(crate) fn forget_masters(&mut self) {
        self.masters.clear();
    }

    pub(crate) fn disconnected(&mut self, attachment: Attachment, heard: Duration) {
        self.disconnected.insert(attachment.session, (attachment, heard));
    }

    /// The outbox was cleared.
    pub(crate) fn forget_commands(&mut self) {
        self.expiring.clear();
        self.sweeps_pending = 0;
    }

    /// Since when `last_batch` has been the last of `master`.
    fn silent_since(&mut self, master: u64, last_batch: u64, clock: Duration) -> Duration {
        let known = self.masters.entry(master).or_insert((last_batch, clock));
        if known.0 != last_batch {
            *known = (last_batch, clock);
        }
        known.1
    }
}

fn timeout_of(session: &Session) -> Duration {
    Duration::from_millis(session.timeout_ms.into())
}

/// How long a session outlives the last batch of its master.
fn expiry_delay(session: &Session) -> Duration {
    HEARTBEAT + timeout_of(session) + TICK
}

impl Hub {
    pub(crate) fn tick(&mut self, now: Instant) {
        self.close_overdue(now);
        if self.server.leader.is_none() {
            return;
        }
        self.expire_sessions(now);
        let server = &mut self.server;
        server.sweep(now);
        server.flush(now);
        let is_due = now - server.timers.sent_at >= HEARTBEAT - TICK;
        if is_due && server.outbox.is_idle() && server.tree.session_count() > 0 {
            server.send_batch(now);
        }
    }

    /// The tick of a read-only server, whose sessions end with their connections.
    pub(crate) fn close_silent(&mut self, now: Instant) {
        self.follow_leader(now);
        self.close_overdue(now);
        let clock = self.server.timers.clock(now);
        for client in self.clients.values_mut() {
            if client.attachment().is_some() && clock > client.heard + client.timeout {
                self.server.close(client);
            }
        }
        self.server.timers.disconnected.clear();
    }

    fn close_overdue(&mut self, now: Instant) {
        let server = &mut self.server;
        let unconfirmed = (now - server.timers.sent_at).saturating_sub(HEARTBEAT);
        let mut closed = 0;
        for client in self.clients.values_mut() {
            client.free_reads = 0;
            match client.phase {
                Phase::Accepted(at) if now - at > HANDSHAKE_TIMEOUT => server.close(client),
                Phase::Connecting(_) if server.leader.is_none() => server.close(client),
                Phase::Connected(_) if unconfirmed + TICK > client.timeout * 2 / 3 && !unconfirmed.is_zero() => {
                    // It gets a full timeout once the clock runs again.
                    client.heard = server.timers.clock(now);
                    server.close(client);
                    closed += 1;
                }
                _ => {}
            }
        }
        if closed > 0 {
            tracing::warn!(
                clients = closed,
                "disconnecting ZooKeeper clients: this master cannot reach a quorum"
            );
        }
    }

    fn expire_sessions(&mut self, now: Instant) {
        let Server {
            tree,
            timers,
            connected,
            outbox,
            node_id,
            ..
        } = &mut self.server;
        let clock = timers.clock(now);
        for timed in [&mut timers.disconnected, &mut timers.orphans] {
            timed.retain(|id, (attachment, _)| tree.session(*id).map(Session::attachment) == Some(*attachment));
        }
        for session in tree.sessions() {
            let (attachment, mut last_batch) = (session.attachment(), None);
            let due = if let Some((_, due)) = timers.orphans.get(&session.id) {
                *due
            } else if session.master != *node_id {
                let last = *last_batch.insert(tree.last_batch(session.master));
                timers.silent_since(session.master, last, clock) + expiry_delay(session)
            } else if let Some(client) = connected.get(&session.id).and_then(|id| self.clients.get(id)) {
                client.heard + timeout_of(session)
            } else if Bug::ZkOrphanNeverExpires.is_injected() {
                continue;
            } else {
                timers.disconnected.entry(session.id).or_insert((attachment, clock)).1 + timeout_of(session)
            };
            if clock > due && timers.expiring.insert(session.id, session.clone()).is_none() {
                let expire = Expire {
                    attachment,
                    term: timers.term,
                    last_batch,
                };
                outbox.push(Command::Expire(expire), Waiter::Expiry(session.id));
            }
        }
    }
}

impl Server {
    pub(crate) fn expiry_applied(&mut self, session: i64, outcome: &Outcome) {
        if let (Some(session), Outcome::Ok) = (self.timers.expiring.remove(&session), outcome) {
            self.counters.sessions_expired += 1;
            let Session {
                id,
                address,
                timeout_ms,
                master,
                ..
            } = session;
            tracing::info!(session = format_args!("{id:#x}"), client = %address, timeout_ms, master, "a ZooKeeper session expired");
        }
    }

    fn sweep(&mut self, now: Instant) {
        let is_in_charge = self.leads || self.settings.sweeps_as_follower;
        if !is_in_charge || self.timers.sweeps_pending > 0 || now - self.timers.swept_at < self.settings.sweep_interval
        {
            return;
        }
        for path in self.tree.expired_nodes(self.time_ms()).take(SWEEPS_MAX) {
            self.outbox.push(Command::Sweep(path), Waiter::Sweep);
            self.timers.sweeps_pending += 1;
        }
        if self.timers.sweeps_pending < SWEEPS_MAX {
            self.timers.swept_at = now;
        }
    }
}
