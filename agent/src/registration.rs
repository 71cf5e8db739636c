//! When to (re)register: pure timing of attempts.
//!
//! The first attempt comes after a random time, so that a fleet does not speak at once; the pause between attempts is
//! random below a bound that doubles up to a minute, and at least an eighth of it. Source: Mesos agent, `registration_backoff_factor`.

use std::time::Duration;

use tokio::time::Instant;

/// Longest bound of the pause between two attempts.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Speed of a poor link (300 ms round trips with 2 % loss), in bytes a second.
const SLOW_LINK_BYTES_PER_SECOND: usize = 32 * 1024;

/// Attempts to register with one leader.
#[derive(Debug)]
pub(crate) struct Registration {
    at: Instant,
    bound: Duration,
}

impl Registration {
    /// Attempts that begin within `first` from `now`; `random` is any number.
    pub(crate) fn begin(now: Instant, first: Duration, factor: Duration, random: u64) -> Self {
        Registration {
            at: now + below(first, random),
            bound: factor,
        }
    }

    /// When the next attempt is due.
    pub(crate) fn at(&self) -> Instant {
        self.at
    }

    /// Whether the pauses have stopped growing.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.bound >= RETRY_MAX
    }

    /// The next attempt is due at `at`, no earlier and no later.
    pub(crate) fn put_off(&mut self, at: Instant) {
        self.at = at;
    }

    /// An attempt of so many bytes was made just now. It gets the time to cross a slow link: copies would queue up behind it,
    /// and the agent's pongs behind those.
    pub(crate) fn attempted(&mut self, now: Instant, bytes: usize, random: u64) {
        let transfer = Duration::from_secs((bytes / SLOW_LINK_BYTES_PER_SECOND) as u64).min(RETRY_MAX);
        self.bound = (self.bound * 2).min(RETRY_MAX);
        // A retry that crosses the answer costs the leader another authentication, and with TLS another handshake.
        self.at = now + (transfer + below(self.bound, random)).max(self.bound / 8);
    }
}

/// A time from zero up to `bound`.
pub(crate) fn below(bound: Duration, random: u64) -> Duration {
    let micros = u64::try_from(bound.as_micros()).unwrap_or(u64::MAX);
    Duration::from_micros(random % micros.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn bounds_double_up_to_a_minute() {
        let now = Instant::now();
        let mut registration = Registration::begin(now, Duration::from_millis(100), Duration::from_secs(1), 100_000);
        assert_eq!(registration.at() - now, Duration::from_millis(100));
        let mut bounds = Vec::new();
        for _ in 0..8 {
            let bound = (registration.bound * 2).min(RETRY_MAX);
            registration.attempted(now, 1_000, u64::try_from(bound.as_micros()).unwrap());
            bounds.push((registration.at() - now).as_secs());
        }
        assert_eq!(bounds, [2, 4, 8, 16, 32, 60, 60, 60]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_retry_follows_its_attempt_at_once() {
        let now = Instant::now();
        let mut registration = Registration::begin(now, Duration::ZERO, Duration::from_secs(1), 0);
        registration.attempted(now, 1_000, 0);
        assert_eq!(registration.at() - now, Duration::from_millis(250));
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_registration_is_not_repeated_before_it_can_have_arrived() {
        let now = Instant::now();
        let mut registration = Registration::begin(now, Duration::ZERO, Duration::from_secs(1), 0);
        registration.attempted(now, 1 << 20, 0);
        assert_eq!(registration.at() - now, Duration::from_secs(32));
    }
}
