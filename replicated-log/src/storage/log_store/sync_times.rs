//! How long the disk takes to make a write durable.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::types::recent::Recent;

/// An idle disk is measured this often, so that one that has become slow or hangs is known before an election needs it.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// Measurements keep an idle disk busy for at most one part in so many: a real write may have to wait for one.
const IDLE_SHARE: u32 = 20;
/// Samples that differ by less than this, or by less than a factor of two, count as equal.
const NOISE: Duration = Duration::from_millis(5);
/// A write that takes this much longer than three typical ones hangs.
const STALL: Duration = Duration::from_secs(1);

/// The speed of a disk at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskSpeed {
    /// The median of the latest writes, each with its sync; `None` before the first.
    pub(crate) typical: Option<Duration>,
    /// The age of the write in flight, or zero.
    pub(crate) pending: Duration,
}

impl DiskSpeed {
    /// What a write would take now, as far as is known.
    pub(crate) fn current(self) -> Duration {
        self.typical.unwrap_or_default().max(self.pending)
    }

    /// Also true while the disk is full.
    pub(crate) fn is_stalled(self) -> bool {
        self.is_late_by(STALL)
    }

    /// Whether the write in flight has taken this much longer than three typical ones.
    pub(crate) fn is_late_by(self, time: Duration) -> bool {
        self.pending > time + 3 * self.typical.unwrap_or_default()
    }
}

/// Written by the writer, read by everybody. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncTimes(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    samples: Recent<3>,
    began: Option<Instant>,
    ended: Option<Instant>,
}

impl SyncTimes {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn measure<T>(&self, write: impl Future<Output = T>) -> T {
        let began = Instant::now();
        self.state().began = Some(began);
        let result = write.await;
        let (mut state, now) = (self.state(), Instant::now());
        state.samples.push(now - began);
        (state.began, state.ended) = (None, Some(now));
        result
    }

    pub(super) fn speed(&self) -> DiskSpeed {
        let state = self.state();
        DiskSpeed {
            typical: state.samples.median(),
            pending: state.began.map(|began| began.elapsed()).unwrap_or_default(),
        }
    }

    /// Whether a write should be made just to measure it: the last one is old, or was an outlier that may be a lasting change.
    pub(super) fn needs_sample(&self) -> bool {
        let state = self.state();
        if state.began.is_some() {
            return false;
        }
        let (Some(ended), Some(last), Some(typical)) = (state.ended, state.samples.last(), state.samples.median())
        else {
            return true;
        };
        let is_outlier = last.max(typical) > 2 * last.min(typical) + NOISE;
        is_outlier || ended.elapsed() >= IDLE_INTERVAL.max(typical * IDLE_SHARE)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_idle_disk_is_measured_again_soon_after_an_outlier_and_rarely_otherwise() {
        let (times, millis) = (SyncTimes::default(), Duration::from_millis);
        assert!(times.needs_sample());
        for _ in 0..2 {
            times.measure(sleep(millis(1))).await;
        }
        assert!(!times.needs_sample());
        advance(IDLE_INTERVAL).await;
        assert!(times.needs_sample());
        times.measure(sleep(millis(500))).await;
        assert!(times.needs_sample());
        assert_eq!(times.speed().typical, Some(millis(1)));
        times.measure(sleep(millis(500))).await;
        assert_eq!(times.speed().typical, Some(millis(500)));
        advance(IDLE_INTERVAL).await;
        assert!(!times.needs_sample());
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_hangs_counts_with_its_age() {
        let (times, age) = (SyncTimes::default(), Duration::from_secs(3));
        let observed = tokio::select! {
            biased;
            () = times.measure(std::future::pending()) => unreachable!(),
            () = sleep(age) => times.speed(),
        };
        assert_eq!(observed.current(), age);
        assert!(observed.is_stalled());
    }
}
