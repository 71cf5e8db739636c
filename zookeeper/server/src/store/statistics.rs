//! What a read-only server counts.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Why a connection was refused or ended by the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// Nobody is known to lead.
    NoLeader,
    /// As many connections are open as may be.
    TooManySessions,
    /// The client has seen a newer leader at another master.
    ClientIsAhead,
    /// The client wanted more watches than it may have.
    TooManyWatches,
    /// What came was not the protocol.
    Malformed,
}

impl Refusal {
    const NAMES: [&'static str; 5] = [
        "refused_no_leader",
        "refused_too_many_sessions",
        "refused_client_ahead",
        "closed_too_many_watches",
        "closed_malformed",
    ];
}

/// Gauges and counters of one server, since it was started.
#[derive(Debug, Default)]
pub struct Statistics {
    pub(super) sessions: AtomicUsize,
    pub(super) watches: AtomicUsize,
    pub(super) sessions_opened: AtomicU64,
    pub(super) events: AtomicU64,
    refusals: [AtomicU64; Refusal::NAMES.len()],
}

impl Statistics {
    pub(super) fn refused(&self, refusal: Refusal) {
        self.refusals[refusal as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// What there is now: sessions and their watches.
    pub fn gauges(&self) -> [(&'static str, usize); 2] {
        [
            ("sessions", self.sessions.load(Ordering::Relaxed)),
            ("watches", self.watches.load(Ordering::Relaxed)),
        ]
    }

    /// What there has been: sessions opened, events told, refusals by their reason.
    pub fn counters(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let refusals = Refusal::NAMES.into_iter().zip(&self.refusals);
        [("sessions_opened", &self.sessions_opened), ("events", &self.events)]
            .into_iter()
            .chain(refusals)
            .map(|(name, counter)| (name, counter.load(Ordering::Relaxed)))
    }
}
