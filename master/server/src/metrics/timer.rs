//! Recent durations of an operation, reported like a Mesos timer.

use std::collections::VecDeque;
use std::time::Duration;

use metrics::Sample;
use tokio::time::Instant;

/// Statistics cover this period, as in Mesos.
pub(crate) const WINDOW: Duration = Duration::from_secs(3_600);

/// Only this many of the latest measurements are kept.
const MEASUREMENTS_MAX: usize = 1_000;

const STATISTICS: [(&str, f64); 8] = [
    ("min", 0.0),
    ("p50", 0.5),
    ("p90", 0.9),
    ("p95", 0.95),
    ("p99", 0.99),
    ("p999", 0.999),
    ("p9999", 0.9999),
    ("max", 1.0),
];

/// Start and end of each measurement, latest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timer(VecDeque<(Instant, Instant)>);

impl Timer {
    pub(crate) fn record(&mut self, start: Instant, end: Instant) {
        self.0.truncate(MEASUREMENTS_MAX - 1);
        self.0.push_front((start, end));
    }

    /// The latest duration under `name` and statistics below it, in milliseconds. All are 0 without a measurement, so
    /// that exporters find them on followers too.
    pub(crate) fn samples(&self, name: &str, now: Instant) -> Vec<Sample> {
        let recent = self.0.iter().take_while(|(_, end)| now - *end <= WINDOW);
        let mut times: Vec<f64> = recent
            .map(|&(start, end)| (end - start).as_nanos() as f64 / 1e6)
            .collect();
        let mut samples = vec![
            Sample::gauge(name, times.first().copied().unwrap_or(0.0)),
            Sample::gauge(format!("{name}/count"), times.len() as f64),
        ];
        times.sort_by(f64::total_cmp);
        samples.extend(STATISTICS.map(|(statistic, share)| {
            let rank = (share * times.len() as f64).ceil() as usize;
            let time = times.get(rank.saturating_sub(1)).copied();
            Sample::gauge(format!("{name}/{statistic}"), time.unwrap_or(0.0))
        }));
        samples
    }
}
