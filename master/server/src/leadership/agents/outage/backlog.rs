//! Whether the leader itself keeps agents waiting, for a handshake or for its actor. Their silence then proves nothing.

use std::time::Duration;

use tokio::time::Instant;

/// Shorter delays make no agent give up an attempt.
const DELAY_MIN: Duration = Duration::from_secs(1);
/// Delays that are this close are one backlog: agents pause for as long before they retry.
const GAP_MAX: Duration = Duration::from_secs(10);
/// Agents retry at least once a minute, and an attempt takes up to ten seconds.
const RETRY_MAX: Duration = Duration::from_secs(75);

/// The beginning and the end of the latest one, as far as it is known.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Backlog {
    latest: Option<(Instant, Instant)>,
    excuses_until: Option<Instant>,
}

impl Backlog {
    /// Somebody has been waiting for this long.
    pub(crate) fn note(&mut self, delay: Duration, now: Instant) {
        if delay < DELAY_MIN {
            return;
        }
        let began = now.checked_sub(delay).unwrap_or(now);
        let ongoing = self.latest.filter(|(_, end)| began <= *end + GAP_MAX);
        let began = ongoing.map_or(began, |(earlier, _)| earlier.min(began));
        self.latest = Some((began, now));
        // An agent doubles its pauses, so its next attempt can be about as far away as its first.
        let until = now + (2 * (now - began)).min(RETRY_MAX);
        self.excuses_until = self.excuses_until.max(Some(until));
    }

    pub(crate) fn excuses_agents(&self, now: Instant) -> bool {
        self.excuses_until.is_some_and(|until| now < until)
    }
}
