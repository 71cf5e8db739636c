//! The rate limit. Each request reserves time on one shared timeline, and its connection pauses until that time has
//! passed. Clients thus take turns, however many requests each has waiting.

use std::time::Duration;

use tokio::time::Instant;

use super::settings::Settings;

/// A request counts once more for every so many bytes.
const BYTES_PER_REQUEST: usize = 1024;
/// Reads that count as one write. They count only while the master is busy.
const READS_PER_WRITE: u64 = 10;
/// Other commands per second from which the master is busy.
const BUSY_COMMAND_RATE: f64 = 500.0;
/// Bridges the gaps between rounds of offers.
const BUSY_HOLD: Duration = Duration::from_secs(1);
/// Unused time that can be spent at once.
const BURST: Duration = Duration::from_millis(100);
/// For how long a flood can delay requests after it has ended.
const BACKLOG_MAX: Duration = Duration::from_secs(10);
/// Pauses end at multiples of this, so that the requests after them share a log entry.
const SLOT_MS: u64 = 20;

pub(crate) struct Pace {
    origin: Instant,
    /// The end of the last reservation, since `origin`.
    reserved: Duration,
    measured_at: Instant,
    busy_until: Instant,
    idle_rate: u64,
    busy_rate: u64,
}

impl Pace {
    pub(crate) fn new(settings: &Settings, now: Instant) -> Pace {
        Pace {
            origin: now,
            reserved: Duration::ZERO,
            measured_at: now,
            busy_until: now,
            idle_rate: settings.write_rate_max,
            busy_rate: settings.busy_write_rate.min(settings.write_rate_max),
        }
    }

    /// The log has applied so many other commands since the last call.
    pub(crate) fn measure(&mut self, commands: u64, now: Instant) {
        let elapsed = now - std::mem::replace(&mut self.measured_at, now);
        if commands as f64 > BUSY_COMMAND_RATE * elapsed.as_secs_f64() {
            self.busy_until = now + BUSY_HOLD;
        }
    }

    pub(crate) fn is_busy(&self, now: Instant) -> bool {
        now < self.busy_until
    }

    /// Until when the client pauses after a write, if at all.
    pub(crate) fn write(&mut self, operations: usize, bytes: usize, now: Instant) -> Option<Instant> {
        let rate = if self.is_busy(now) {
            self.busy_rate
        } else {
            self.idle_rate
        };
        self.reserve(operations.max(1) + bytes / BYTES_PER_REQUEST, rate, now)
    }

    /// The same for a read while the master is busy.
    pub(crate) fn read(&mut self, bytes: usize, now: Instant) -> Option<Instant> {
        self.reserve(
            1 + bytes / BYTES_PER_REQUEST,
            self.busy_rate.saturating_mul(READS_PER_WRITE),
            now,
        )
    }

    fn reserve(&mut self, requests: usize, rate: u64, now: Instant) -> Option<Instant> {
        let elapsed = now - self.origin;
        let cost = Duration::from_nanos(requests as u64 * 1_000_000_000 / rate);
        self.reserved = (self.reserved.max(elapsed.saturating_sub(BURST)) + cost).min(elapsed + BACKLOG_MAX);
        let slot = (self.reserved.as_millis() as u64 + 1).next_multiple_of(SLOT_MS);
        (self.reserved > elapsed).then(|| self.origin + Duration::from_millis(slot))
    }
}
