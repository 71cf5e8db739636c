//! Whether the leader takes the absence of its peers for an outage of the masters.

use std::time::Duration;

use tokio::time::Instant;

use super::backlog::Backlog;

/// Checks without a word from any agent after which some are pinged. Counting checks holds a pause of the leader against nobody.
const CHECKS_TO_PROBE: u32 = 2;
/// The same after which the fleet is silent.
pub(crate) const CHECKS_TO_SILENCE: u32 = 4;

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Normal,
    Ongoing {
        since: Instant,
    },
    /// The first peer to return must not get the others removed.
    Recovering {
        since: Instant,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Outage {
    quiet_checks: u32,
    phase: Phase,
    pub(crate) backlog: Backlog,
}

impl Outage {
    /// Counts a check. Returns whether to ping some agents.
    pub(crate) fn check(&mut self, has_heard: bool) -> bool {
        self.quiet_checks = match has_heard {
            true => 0,
            false => self.quiet_checks.saturating_add(1),
        };
        self.quiet_checks == CHECKS_TO_PROBE
    }

    pub(crate) fn is_fleet_silent(&self) -> bool {
        self.quiet_checks >= CHECKS_TO_SILENCE
    }

    pub(crate) fn is_ongoing(&self) -> bool {
        matches!(self.phase, Phase::Ongoing { .. })
    }

    pub(crate) fn begin(&mut self, now: Instant) {
        self.phase = Phase::Ongoing { since: now };
    }

    /// Ends an ongoing outage, and returns its length.
    pub(crate) fn end(&mut self, now: Instant) -> Option<Duration> {
        let Phase::Ongoing { since } = self.phase else {
            return None;
        };
        self.phase = Phase::Recovering { since: now };
        Some(now - since)
    }

    /// Ends a recovery that has lasted for `grace`. Returns whether it did.
    pub(crate) fn finish_recovery(&mut self, grace: Duration, now: Instant) -> bool {
        let is_over = matches!(self.phase, Phase::Recovering { since } if now - since >= grace);
        if is_over {
            self.phase = Phase::Normal;
        }
        is_over
    }

    pub(crate) fn suspends_removals(&self) -> bool {
        self.protects(None)
    }

    /// Whether a peer that last connected at that moment is kept. If it has returned and left again, that is its own doing.
    pub(crate) fn protects(&self, connected_at: Option<Instant>) -> bool {
        match self.phase {
            Phase::Normal => false,
            Phase::Ongoing { .. } => true,
            Phase::Recovering { since } => connected_at.is_none_or(|at| at <= since),
        }
    }
}
