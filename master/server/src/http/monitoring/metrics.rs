//! `/metrics/snapshot`, GET_METRICS and Prometheus `/metrics`: what this replica counts, and on the leader what it leads.
//!
//! Names are Mesos's where Mesos has the metric. A scrape is answered by every replica itself and needs no quorum: it has to
//! work above all when the cluster does not.

use std::collections::BTreeMap;

use libprocess::{HttpRequest, HttpResponse};
use metrics::{Sample, host, prometheus};
use proto::v1::Metric;
use replicated_log::Status;
use seams::Peek;

use super::gauges::{self, Gauges};
use crate::actor::{self, Context};
use crate::http::shared::answer::{encode, json, parameters};
use crate::leadership::stuck::STUCK_REQUESTS;

/// Counters that exist from the start, so that their first event is an increase and not a new series.
const COUNTERS: [&str; 29] = [
    "master/dropped_messages",
    "master/messages_accept",
    "master/messages_acknowledge",
    "master/messages_authenticate",
    "master/messages_deactivate_framework",
    "master/messages_decline",
    "master/messages_executor_to_framework",
    "master/messages_exited_executor",
    "master/messages_kill",
    "master/messages_reconcile",
    "master/messages_register_framework",
    "master/messages_register_slave",
    "master/messages_reregister_framework",
    "master/messages_reregister_slave",
    "master/messages_revive",
    "master/messages_status_update",
    "master/messages_subscribe",
    "master/messages_suppress",
    "master/messages_unregister_slave",
    "master/messages_update_slave",
    crate::metrics::SLOW_EVENT_STREAMS,
    "master/tasks_dropped",
    "master/tasks_error",
    "master/tasks_failed",
    "master/tasks_finished",
    "master/tasks_gone",
    "master/tasks_gone_by_operator",
    "master/tasks_killed",
    "master/tasks_lost",
];

/// Mesos counts these scheduler calls under the names of the v0 messages that they replaced.
const V0_NAMES: [(&str, &str); 9] = [
    ("acknowledge", "status_update_acknowledgement"),
    ("decline", "decline_offers"),
    ("kill", "kill_task"),
    ("message", "framework_to_executor"),
    ("reconcile", "reconcile_tasks"),
    ("request", "resource_request"),
    ("revive", "revive_offers"),
    ("suppress", "suppress_offers"),
    ("teardown", "unregister_framework"),
];

/// What this replica has counted since it was started, by name.
pub(crate) fn counters(context: &Context) -> BTreeMap<String, u64> {
    let mut counters = context.metrics.snapshot();
    for name in COUNTERS {
        counters.entry(name.to_owned()).or_insert(0);
    }
    counters.insert("logging/dropped_lines".to_owned(), log_file::dropped_lines());
    counters.insert("audit/lost_lines".to_owned(), context.config.audit_log.lost_lines());
    // The older names of the same, which exporters read.
    for what in ["scheduled", "completed", "canceled"] {
        let count = counters.get(&format!("master/slave_unreachable_{what}")).copied();
        counters.insert(format!("master/slave_shutdowns_{what}"), count.unwrap_or(0));
    }
    for (call, message) in V0_NAMES {
        let calls = counters.get(&format!("master/messages_{call}")).copied();
        *counters.entry(format!("master/messages_{message}")).or_default() += calls.unwrap_or(0);
    }
    for (event, count) in context.log.counters().all() {
        counters.insert(format!("raft/{}", event.name()), count);
    }
    for (name, count) in context.detection.iter().flat_map(|statistics| statistics.counters()) {
        counters.insert(format!("detection/{name}"), count);
    }
    for (name, count) in context.store.iter().flat_map(|store| store.counters()) {
        counters.insert(format!("zookeeper/{name}"), count);
    }
    counters
}

/// All samples, ordered by name.
pub(crate) async fn collect(context: &Context) -> Vec<Sample> {
    let counters = counters(context).into_iter();
    let mut all: Vec<Sample> = counters.map(|(name, count)| Sample::counter(name, count)).collect();
    all.extend(host::samples());
    all.extend(metrics::tls::samples(&*context.seams.network));
    let uptime = context.seams.clock.now_micros().saturating_sub(context.started_at);
    let gauges = process_gauges(context.metrics.is_elected(), uptime, &context.log.status().peek());
    all.extend(gauges.into_iter().map(gauge));
    all.extend(crate::health::samples::collect(context));
    let versions = [
        ("raft/cluster_version", context.log.version()),
        ("raft/supported_version", context.config.supported_version),
    ];
    all.extend(versions.map(|(name, version)| gauge((name.to_owned(), f64::from(version)))));
    let streams = context.event_streams.len() as f64;
    all.push(gauge(("master/operator_event_stream_subscribers".to_owned(), streams)));
    let detection = context.detection.iter().flat_map(|statistics| statistics.gauges());
    all.extend(detection.map(|(name, count)| gauge((format!("detection/{name}"), count as f64))));
    let store = context.store.iter().flat_map(|store| store.gauges());
    all.extend(store.map(|(name, count)| gauge((format!("zookeeper/{name}"), count as f64))));
    if context.store.is_some() {
        let exceeded = crate::zookeeper::store::exceeded_quotas(context.published.load().registry.zookeeper()).count();
        all.push(Sample::gauge("zookeeper/quotas_exceeded", exceeded as f64));
    }
    all.extend(
        context
            .backups
            .iter()
            .flat_map(|backups| backups.samples(&context.seams)),
    );
    let impaired = context.impaired_agents.load().len();
    all.push(Sample::gauge("master/slaves_impaired", impaired as f64));
    all.extend(context.relay.iter().flat_map(|relay| relay.samples()));
    // Before the actor is asked: by the time it answers, what waited is through.
    all.extend(context.mailbox.samples());
    all.extend(context.metrics.allocation_runs.samples(tokio::time::Instant::now()));
    let read = actor::ask(context, |it| {
        let view = it.view();
        (view.soft_state(), view.samples(), view.framework_metrics())
    })
    .await;
    all.extend(
        gauges::cluster(read.as_ref().map(|(state, ..)| state))
            .into_iter()
            .map(gauge),
    );
    match read {
        Some((state, samples, frameworks)) => {
            all.extend(samples);
            all.extend(frameworks.iter().flat_map(|it| it.samples(&state.registry)));
        }
        None => all.push(Sample::gauge(STUCK_REQUESTS, 0.0)),
    }
    let registry = context.published.load().registry.clone();
    all.extend(
        context
            .metrics
            .registrar
            .samples(context.seams.blocking, registry)
            .await,
    );
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

fn gauge((name, value): (String, f64)) -> Sample {
    Sample::gauge(name, value)
}

/// What every replica knows of itself.
fn process_gauges(elected: bool, uptime_micros: u64, status: &Status) -> Gauges {
    let flag = |set: bool| f64::from(u8::from(set));
    let index = |index: Option<u64>| index.unwrap_or(0) as f64;
    [
        ("master/elected", flag(elected)),
        ("master/uptime_secs", uptime_micros as f64 / 1e6),
        (
            "raft/applied_index",
            index(status.applied.map(|position| position.index)),
        ),
        (
            "raft/commit_index",
            index(status.committed.map(|position| position.index)),
        ),
        ("raft/disk_full", flag(status.disk_full)),
        ("raft/is_leader", flag(status.is_leader())),
        ("raft/last_log_index", index(status.last_log)),
        ("raft/leader_id", index(status.leader)),
        ("raft/learners", status.learners.len() as f64),
        ("raft/node_id", status.node_id as f64),
        (
            "raft/snapshot_index",
            index(status.snapshot.map(|position| position.index)),
        ),
        ("raft/term", status.term as f64),
        ("raft/voters", status.voters.len() as f64),
        // Mesos's names for two of these.
        ("registrar/log/ensemble_size", status.voters.len() as f64),
        ("registrar/log/recovered", flag(status.running)),
        // mesos_exporter expects the overlay network module of DC/OS, which does not exist here.
        ("overlay/log/ensemble_size", 0.0),
        ("overlay/log/recovered", 0.0),
    ]
    .into_iter()
    .map(|(name, value)| (name.to_owned(), value))
    .collect()
}

/// `/metrics/snapshot`: a flat object of name to number.
pub(crate) async fn snapshot(context: &Context, request: &HttpRequest) -> HttpResponse {
    struct Flat(Vec<Sample>);
    impl serde::Serialize for Flat {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_map(self.0.iter().map(|sample| (&sample.name, sample.value)))
        }
    }
    let parameters = parameters(request);
    if let Some(problem) = parameters.get("timeout").and_then(|timeout| invalid_timeout(timeout)) {
        return HttpResponse::text(400, problem);
    }
    let samples = Flat(collect(context).await);
    encode(&context.seams, move || json(&parameters, &samples)).await
}

/// The text for a timeout that is none. All values are at hand, so a valid one makes no difference.
fn invalid_timeout(timeout: &str) -> Option<String> {
    let problem = proto::duration::parse(timeout).err()?;
    Some(format!("Invalid timeout '{timeout}': {problem}.\n"))
}

/// The samples as GET_METRICS answers them.
pub(crate) async fn messages(context: &Context) -> Vec<Metric> {
    let message = |sample: Sample| Metric {
        name: sample.name,
        value: Some(sample.value),
    };
    collect(context).await.into_iter().map(message).collect()
}

/// `/metrics`: the text exposition format.
pub(crate) async fn exposition(context: &Context) -> HttpResponse {
    let samples = collect(context).await;
    encode(&context.seams, move || {
        HttpResponse::ok(prometheus::CONTENT_TYPE, prometheus::text(&samples))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_that_is_none_is_refused() {
        assert_eq!(
            invalid_timeout("x").as_deref(),
            Some("Invalid timeout 'x': Failed to convert '' to number.\n")
        );
        assert_eq!(
            invalid_timeout("5").as_deref(),
            Some("Invalid timeout '5': Unknown duration unit ''.\n")
        );
        for valid in ["5secs", "1.5mins", "100ms"] {
            assert_eq!(invalid_timeout(valid), None, "{valid}");
        }
    }

    #[test]
    fn counters_that_exist_from_the_start_are_in_order_and_unique() {
        assert!(COUNTERS.is_sorted_by(|a, b| a < b));
    }
}
