//! How often the allocator runs, for how long, and how long a run waits: Mesos's `allocator/mesos/allocation_run*`.

use std::sync::{Mutex, MutexGuard, PoisonError};

use metrics::Sample;
use tokio::time::Instant;

use crate::metrics::timer::Timer;

#[derive(Clone, Debug, Default)]
struct Measured {
    count: u64,
    durations: Timer,
    latencies: Timer,
    requests: usize,
    requested_at: Option<Instant>,
}

/// Written by the actor, read by scrapes.
#[derive(Debug, Default)]
pub(crate) struct AllocationRuns(Mutex<Measured>);

impl AllocationRuns {
    /// So many requests for a run wait now. Returns since when the oldest does.
    pub(crate) fn set_requests(&self, requests: usize) -> Option<Instant> {
        let mut measured = self.lock();
        measured.requests = requests;
        measured.requested_at = (requests > 0).then(|| measured.requested_at.unwrap_or_else(Instant::now));
        measured.requested_at
    }

    pub(crate) fn record(&self, due: Instant, began: Instant, ended: Instant) {
        let mut measured = self.lock();
        measured.count += 1;
        measured.durations.record(began, ended);
        measured.latencies.record(due, began);
    }

    pub(crate) fn samples(&self, now: Instant) -> Vec<Sample> {
        let measured = self.lock().clone();
        let mut samples = vec![
            Sample::counter("allocator/mesos/allocation_runs", measured.count),
            Sample::gauge("allocator/mesos/event_queue_dispatches", measured.requests as f64),
            // Its older name.
            Sample::gauge("allocator/event_queue_dispatches", measured.requests as f64),
        ];
        samples.extend(measured.durations.samples("allocator/mesos/allocation_run_ms", now));
        samples.extend(
            measured
                .latencies
                .samples("allocator/mesos/allocation_run_latency_ms", now),
        );
        samples
    }

    fn lock(&self) -> MutexGuard<'_, Measured> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use master_core::fixture::Fixture;

    use super::*;
    use crate::leadership::fixture::{Led, master};
    use crate::metrics::timer::WINDOW;

    fn value(samples: &[Sample], name: &str) -> f64 {
        let name = format!("allocator/mesos/{name}");
        samples.iter().find(|sample| sample.name == name).unwrap().value
    }

    #[test]
    fn statistics_are_over_the_latest_runs_of_the_last_hour() {
        let (runs, due) = (AllocationRuns::default(), Instant::now());
        let began = due + Duration::from_millis(3);
        for took in (1..=1_500).rev() {
            runs.record(due, began, began + Duration::from_millis(took));
        }
        let samples = runs.samples(due + WINDOW);
        let of = |end| value(&samples, &format!("allocation_run_ms{end}"));
        assert_eq!(
            ["", "/count", "/min", "/p50", "/p99", "/max"].map(of),
            [1.0, 1_000.0, 1.0, 500.0, 990.0, 1_000.0]
        );
        assert_eq!(value(&samples, "allocation_run_latency_ms/max"), 3.0);
        let later = runs.samples(due + 2 * WINDOW);
        assert_eq!(value(&later, "allocation_run_ms/count"), 0.0);
        assert_eq!(value(&later, "allocation_runs"), 1_500.0);
    }

    #[tokio::test]
    async fn a_scrape_sees_a_run_wait_and_then_what_it_took() {
        let master = master().await;
        let scrape = || crate::http::monitoring::metrics::collect(master.context());
        let mut log = Fixture::new();
        log.framework(&[]);
        let mut led = Led::new(master.context(), log);
        led.leadership.offering().note_requested_runs();
        let counts = |samples: &[Sample]| ["event_queue_dispatches", "allocation_runs"].map(|it| value(samples, it));
        assert_eq!(counts(&scrape().await), [1.0, 0.0]);
        led.leadership.end_turn();
        let samples = scrape().await;
        assert_eq!(counts(&samples), [0.0, 1.0]);
        assert!(value(&samples, "allocation_run_ms") > 0.0 && value(&samples, "allocation_run_latency_ms") > 0.0);
        let own = Sample::gauge("master/event_queue_http_requests", 0.0);
        assert!(samples.contains(&own), "a scrape does not count itself");
        master.shutdown(false).await;
    }
}
