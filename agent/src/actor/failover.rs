//! When the agent looks for another leader. In a cluster whose leaders call their agents, it mostly waits for that.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

use libprocess::{Exited, Message};
use tokio::time::Instant;

use super::Actor;
use crate::detector::Hint;
use crate::registration::below;

/// Without a call, the agent searches after this time plus a random share of the time for the whole fleet.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
const PATIENCE_PER_AGENT: Duration = Duration::from_millis(2);
const PATIENCE_MAX: Duration = Duration::from_secs(30);
/// Between two questions to the followers, which together get about the same number from any fleet.
const POLL_PAUSE_PER_AGENT: Duration = Duration::from_millis(3);
const POLL_PAUSE_MIN: Duration = Duration::from_secs(1);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(15);
/// Unauthenticated calls count once in this time for each caller, and for so many callers.
const CALL_INTERVAL: Duration = Duration::from_secs(1);
const CALLERS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Failover {
    /// The number of agents, while this one is registered with a leader whose successors will call it.
    fleet: Option<u32>,
    /// When to try the leader again whose link has broken.
    retry_at: Option<Instant>,
    search_at: Option<Instant>,
    /// Until when each recent caller does not count.
    callers: BTreeMap<SocketAddrV4, Instant>,
}

impl Failover {
    pub(super) fn due(&self) -> Option<Instant> {
        self.retry_at.into_iter().chain(self.search_at).min()
    }

    fn search_by(&mut self, at: Instant) {
        self.search_at = Some(self.search_at.map_or(at, |earlier| earlier.min(at)));
    }
}

impl Actor {
    /// `fleet` is what the leader's pings say, and `None` until the first.
    pub(super) fn expect_calls(&mut self, fleet: Option<u32>) {
        self.failover.fleet = fleet;
        let pause = fleet.map(|count| (POLL_PAUSE_PER_AGENT * count).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX));
        self.detection.finder.poll_every(pause);
    }

    /// The agent turns to a leader.
    pub(super) fn end_failover(&mut self) {
        (self.failover.retry_at, self.failover.search_at) = (None, None);
        self.expect_calls(None);
    }

    pub(super) fn link_ended(&mut self, exited: Exited) {
        let is_leader = self.leader.as_ref().is_some_and(|it| it.pid.address == exited.address);
        if !is_leader || exited.generation != self.link_generation {
            return;
        }
        tracing::info!(address = %exited.address, "lost the connection to the leading master");
        let Some(fleet) = self.failover.fleet else {
            return self.suspect();
        };
        let (now, spread) = (Instant::now(), (PATIENCE_PER_AGENT * fleet).min(PATIENCE_MAX));
        let share = below(spread, self.seams.random_u64());
        // Only this link may have broken. If the leader has died, a whole fleet's attempts at once would slow down its exit.
        self.failover.retry_at = Some(now + share);
        self.failover.search_by(now + PATIENCE_MIN + share);
        self.hint(Hint::Wait(now + PATIENCE_MIN + share));
    }

    /// Has the detector ask all masters who leads.
    pub(super) fn suspect(&mut self) {
        let Some(leader) = &self.leader else { return };
        if self.detection.suspicion.try_send(leader.address.clone()).is_err() {
            tracing::debug!("leader detection is already pending");
        }
    }

    fn hint(&mut self, hint: Hint) {
        if self.detection.hints.try_send(hint).is_err() {
            self.failover.search_by(Instant::now() + CALL_INTERVAL);
        }
    }

    /// A master says that it does not know this agent. That only ever makes the agent ask who leads.
    pub(super) fn called(&mut self, ping: &Message, is_authenticated: bool) {
        let (Some(caller), Some(leader)) = (&ping.from, &self.leader) else {
            return;
        };
        let (caller, now) = (caller.address, Instant::now());
        // The registration in progress has crossed its leader's call.
        if self.is_from_stranger(ping) || (!self.is_registered && caller == leader.pid.address) {
            return;
        }
        if !is_authenticated {
            let callers = &mut self.failover.callers;
            callers.retain(|_, until| now < *until);
            if callers.contains_key(&caller) || callers.len() >= CALLERS_MAX {
                return self.failover.search_by(now + CALL_INTERVAL);
            }
            callers.insert(caller, now + CALL_INTERVAL);
        }
        tracing::info!(%caller, "a master asks this agent to reregister");
        self.hint(Hint::Call(caller));
    }

    pub(super) fn follow_up_on_failover(&mut self, now: Instant) {
        if self.failover.retry_at.take_if(|at| *at <= now).is_some()
            && let Some(leader) = &self.leader
        {
            self.hint(Hint::Retry(leader.pid.address));
        }
        if self.failover.search_at.take_if(|at| *at <= now).is_some() {
            self.suspect();
        }
    }
}
