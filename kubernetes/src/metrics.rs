//! What this process has done and what it waits for, for operators.

use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// One label and its value.
type Label = [(&'static str, &'static str); 1];

/// First bucket of a pod's way to its first running container, in seconds, and how many follow, each twice the one before.
const START_BUCKETS: (f64, u16) = (0.05, 14);

/// Counters and gauges. Cheap to clone; clones count together.
#[derive(Clone)]
pub(crate) struct Metrics {
    registry: Arc<Registry>,
    /// 1 while this process is the framework, not a standby.
    pub(crate) leading: Gauge,
    /// 1 while a master has this framework subscribed.
    pub(crate) subscribed: Gauge,
    pub(crate) subscriptions: Counter,
    pods: Family<Label, Gauge>,
    launches: Family<Label, Counter>,
    pub(crate) offers: Counter,
    pub(crate) declined: Counter,
    pub(crate) updates: Counter,
    status_writes: Family<Label, Counter>,
    start_seconds: Histogram,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("mesoraft_kubernetes");
        let (first, count) = START_BUCKETS;
        let start_seconds = Histogram::new(exponential_buckets(first, 2.0, count));
        let mut metrics = Metrics {
            registry: Arc::default(),
            leading: Gauge::default(),
            subscribed: Gauge::default(),
            subscriptions: Counter::default(),
            pods: Family::default(),
            launches: Family::default(),
            offers: Counter::default(),
            declined: Counter::default(),
            updates: Counter::default(),
            status_writes: Family::default(),
            start_seconds,
        };
        registry.register(
            "leading",
            "Whether this process is the leader, not a standby",
            metrics.leading.clone(),
        );
        registry.register(
            "subscribed",
            "Whether the framework is subscribed to a Mesos master",
            metrics.subscribed.clone(),
        );
        registry.register(
            "subscriptions",
            "Subscriptions, including the first",
            metrics.subscriptions.clone(),
        );
        registry.register("pods", "Pods by state", metrics.pods.clone());
        registry.register("launches", "Pod launches by outcome", metrics.launches.clone());
        registry.register("offers", "Offers received", metrics.offers.clone());
        registry.register("declined_offers", "Offers declined", metrics.declined.clone());
        registry.register("task_updates", "Task status updates received", metrics.updates.clone());
        registry.register(
            "status_writes",
            "Pod status writes by outcome",
            metrics.status_writes.clone(),
        );
        registry.register(
            "pod_start_seconds",
            "Time from pod creation, which has a resolution of one second, to its first running container",
            metrics.start_seconds.clone(),
        );
        metrics.registry = Arc::new(registry);
        metrics
    }
}

impl Metrics {
    /// How many pods do this.
    pub(crate) fn set_pods(&self, state: &'static str, count: usize) {
        self.pods
            .get_or_create(&[("state", state)])
            .set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    pub(crate) fn launched(&self, outcome: &'static str) {
        self.launches.get_or_create(&[("outcome", outcome)]).inc();
    }

    pub(crate) fn status_written(&self, outcome: &'static str) {
        self.status_writes.get_or_create(&[("outcome", outcome)]).inc();
    }

    /// A container of the pod runs for the first time.
    pub(crate) fn started(&self, pod: &Pod) {
        if let Some(created) = &pod.metadata.creation_timestamp {
            let waited = Timestamp::now().duration_since(created.0);
            self.start_seconds.observe(waited.as_secs_f64().max(0.0));
        }
    }

    /// Everything in the text format of OpenMetrics.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        if let Err(error) = encode(&mut text, &self.registry) {
            tracing::error!(%error, "cannot encode the metrics");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_count_together_and_everything_is_shown() {
        let metrics = Metrics::default();
        let other = metrics.clone();
        other.launched("sent");
        metrics.launched("sent");
        other.set_pods("running", 3);
        let text = metrics.text();
        assert!(
            text.contains("mesoraft_kubernetes_launches_total{outcome=\"sent\"} 2\n"),
            "{text}"
        );
        assert!(
            text.contains("mesoraft_kubernetes_pods{state=\"running\"} 3\n"),
            "{text}"
        );
        assert!(text.ends_with("# EOF\n"));
    }
}
