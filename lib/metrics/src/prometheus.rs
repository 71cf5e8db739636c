//! The Prometheus names and labels of Mesos's metrics, in the text exposition format, version 0.0.4.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use crate::{Kind, Sample};

/// As Prometheus expects it.
pub const CONTENT_TYPE: &str = prometheus_text::CONTENT_TYPE;

type Labels = Vec<(&'static str, String)>;

/// One sample as a series.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    /// Metric name: `mesoraft_…`, snake case; counters end in `_total`, times in `_seconds`.
    name: String,
    labels: Labels,
}

/// The series of one scrape with their values, sorted.
#[derive(Debug)]
struct Scrape(Vec<(Series, f64, Kind)>);

/// The text: samples grouped by metric, each group under its `# TYPE`.
pub fn text(samples: &[Sample]) -> String {
    let mut all: Vec<(Series, f64, Kind)> = samples.iter().filter_map(converted).collect();
    all.sort_by(|(a, ..), (b, ..)| a.cmp(b));
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(Scrape(all)));
    prometheus_text::encode(&mut text, &registry).expect("writing to a String cannot fail");
    text
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for group in self.0.chunk_by(|(a, ..), (b, ..)| a.name == b.name) {
            let (Series { name, .. }, _, kind) = &group[0];
            // The encoder appends the suffix of a counter.
            let (name, metric_type) = match kind {
                Kind::Counter => (name.strip_suffix("_total").unwrap_or(name), MetricType::Counter),
                Kind::Gauge => (name.as_str(), MetricType::Gauge),
            };
            let mut metric = encoder.encode_descriptor(name, "", None, metric_type)?;
            for (series, value, _) in group {
                let mut sample = metric.encode_family(&series.labels)?;
                // Scripts compare whole numbers as text, so these have no ".0".
                let whole = *value as i64;
                match kind {
                    Kind::Counter => sample.encode_counter::<NoLabelSet, _, u64>(&(*value as u64), None)?,
                    Kind::Gauge if whole as f64 == *value => sample.encode_gauge(&whole)?,
                    Kind::Gauge => sample.encode_gauge(value)?,
                }
            }
        }
        Ok(())
    }
}

fn converted(sample: &Sample) -> Option<(Series, f64, Kind)> {
    let (series, value) = match sample.name.strip_prefix("master/frameworks/") {
        Some(rest) => (of_framework(rest, sample.kind)?, sample.value),
        None => timer(sample).unwrap_or_else(|| (series(sample), sample.value)),
    };
    Some((series, value, sample.kind))
}

/// `NAME/ID/calls/accept` has three labels. `None` for the totals over all types, which a query would count twice.
fn of_framework(name: &str, kind: Kind) -> Option<Series> {
    let (framework, rest) = name.split_once('/')?;
    let framework = String::from_iter(form_urlencoded::parse(framework.as_bytes()).map(|(name, _)| name));
    let (id, rest) = rest.split_once('/')?;
    let (family, detail) = match rest.split_once('/') {
        None if rest == "subscribed" => (rest.to_owned(), Labels::new()),
        None => return None,
        Some(("roles", role)) => (
            "suppressed".to_owned(),
            label("role", role.strip_suffix("/suppressed")?),
        ),
        Some(("tasks", rest)) => {
            let (group, state) = rest.split_once('/')?;
            (format!("tasks_{group}"), label("state", state))
        }
        Some(("offers", outcome)) => (format!("offers_{outcome}"), Labels::new()),
        Some((family, name)) => (family.to_owned(), label("type", name)),
    };
    let suffix = if kind == Kind::Counter { "_total" } else { "" };
    Some(Series {
        name: format!("mesoraft_master_framework_{family}{suffix}"),
        labels: [label("framework", &framework), label("framework_id", id), detail].concat(),
    })
}

/// `allocator/mesos/allocation_run_ms/p99` is in seconds here, with the statistic as a label.
fn timer(sample: &Sample) -> Option<(Series, f64)> {
    let is_timer = |name: &str| name.starts_with("allocator/mesos/allocation_") || name.starts_with("registrar/state_");
    let (stem, statistic) = sample.name.split_once("_ms").filter(|(stem, _)| is_timer(stem))?;
    let (unit, labels, value) = match statistic.strip_prefix('/').unwrap_or("last") {
        "count" => ("samples", Labels::new(), sample.value),
        statistic => ("seconds", label("statistic", statistic), sample.value / 1e3),
    };
    let name = format!("mesoraft_{}_{unit}", stem.replace('/', "_"));
    Some((Series { name, labels }, value))
}

/// `frameworks/batch/messages_received` has the principal, which may be any text, as a label.
fn principal_messages(name: &str) -> Option<Series> {
    let (principal, what) = name.strip_prefix("frameworks/")?.rsplit_once("/messages_")?;
    Some(Series {
        name: format!("mesoraft_frameworks_messages_{what}_total"),
        labels: label("principal", principal),
    })
}

/// The role is a label, because `a/b` and `a-b` would otherwise be one series.
fn role_gauge(name: &str) -> Option<Series> {
    let families = [
        ("allocator/mesos/roles/", "/shares/dominant"),
        ("allocator/mesos/offer_filters/roles/", "/active"),
    ];
    families.iter().find_map(|(prefix, suffix)| {
        let role = name.strip_prefix(prefix)?.strip_suffix(suffix)?;
        Some(Series {
            name: format!("mesoraft_{prefix}{}", &suffix[1..]).replace('/', "_"),
            labels: label("role", role),
        })
    })
}

fn label(name: &'static str, value: &str) -> Labels {
    vec![(name, value.to_owned())]
}

/// Families whose next segment is a label: `raft/peer/2/reachable` is `mesoraft_raft_peer_reachable{peer="2"}`.
const LABELLED: [(&str, &str); 5] = [
    ("health/", "topic"),
    ("master/stuck/", "agent"),
    ("raft/health/", "kind"),
    ("raft/peer/", "peer"),
    ("tls/", "port"),
];

/// The name without the segment that is a label, and that label.
fn split_label(name: &str) -> Option<(String, Labels)> {
    LABELLED.iter().find_map(|(family, label_name)| {
        let (value, rest) = name.strip_prefix(family)?.split_once('/')?;
        Some((format!("{family}{rest}"), label(label_name, value)))
    })
}

fn series(sample: &Sample) -> Series {
    if let Some(series) = [task_reason, principal_messages, role_gauge]
        .iter()
        .find_map(|convert| convert(&sample.name))
    {
        return series;
    }
    let (path, labels) = split_label(&sample.name).unwrap_or_else(|| (sample.name.clone(), Labels::new()));
    let mut name = String::from("mesoraft_");
    name.extend(path.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
    if let Some(stem) = name.strip_suffix("_secs") {
        name = format!("{stem}_seconds");
    }
    match sample.kind {
        Kind::Counter if !name.ends_with("_total") => name.push_str("_total"),
        // Only counters may end so.
        Kind::Gauge if name.ends_with("_total") => {
            let stem = name.strip_suffix("_total").unwrap_or(&name).to_owned();
            name = stem;
        }
        Kind::Counter | Kind::Gauge => {}
    }
    Series { name, labels }
}

/// `master/task_failed/source_executor/reason_command_executor_failed` is one metric with three labels.
fn task_reason(name: &str) -> Option<Series> {
    let (process @ ("master" | "slave"), rest) = name.split_once("/task_")? else {
        return None;
    };
    let mut parts = rest.split('/');
    let (state, source, reason) = (parts.next()?, parts.next()?, parts.next()?);
    let source = source.strip_prefix("source_")?;
    let reason = reason.strip_prefix("reason_")?;
    let labels = [label("reason", reason), label("source", source), label("state", state)].concat();
    Some(Series {
        name: format!("mesoraft_{process}_task_updates_total"),
        labels,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_are_in_seconds_and_principals_stay_text() {
        let text = text(&[
            Sample::gauge("allocator/mesos/allocation_run_ms", 2.0),
            Sample::gauge("allocator/mesos/allocation_run_ms/count", 7.0),
            Sample::gauge("allocator/mesos/allocation_run_ms/p99", 500.0),
            Sample::counter("frameworks/a/\"b\\\n/messages_received", 3),
            Sample::gauge("allocator/mesos/roles/a/b_ms/shares/dominant", 0.5),
            Sample::gauge("registrar/state_store_ms/max", 4.0),
            Sample::counter("slave/task_failed/source_agent/reason_x", 1),
        ]);
        let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            lines,
            [
                "mesoraft_allocator_mesos_allocation_run_samples 7",
                r#"mesoraft_allocator_mesos_allocation_run_seconds{statistic="last"} 0.002"#,
                r#"mesoraft_allocator_mesos_allocation_run_seconds{statistic="p99"} 0.5"#,
                r#"mesoraft_allocator_mesos_roles_shares_dominant{role="a/b_ms"} 0.5"#,
                r#"mesoraft_frameworks_messages_received_total{principal="a/\"b\\\n"} 3"#,
                r#"mesoraft_registrar_state_store_seconds{statistic="max"} 0.004"#,
                r#"mesoraft_slave_task_updates_total{reason="x",source="agent",state="failed"} 1"#,
            ]
        );
    }

    #[test]
    fn samples_are_grouped_under_their_type() {
        let sample = |name: &str, kind, value| Sample {
            name: name.to_owned(),
            kind,
            value,
        };
        let samples = [
            sample("master/uptime_secs", Kind::Gauge, 1.5),
            sample(
                "master/task_failed/source_slave/reason_executor_terminated",
                Kind::Counter,
                1.0,
            ),
            sample("master/cpus_total", Kind::Gauge, 4.0),
            sample("master/task_killed/source_executor/reason_x", Kind::Counter, 3.0),
            sample("master/messages_accept", Kind::Counter, 2.0),
        ];
        let text = text(&samples);
        let lines = text.split_inclusive('\n').filter(|line| !line.starts_with("# HELP"));
        assert_eq!(
            lines.collect::<String>(),
            "# TYPE mesoraft_master_cpus gauge\n\
             mesoraft_master_cpus 4\n\
             # TYPE mesoraft_master_messages_accept_total counter\n\
             mesoraft_master_messages_accept_total 2\n\
             # TYPE mesoraft_master_task_updates_total counter\n\
             mesoraft_master_task_updates_total{reason=\"executor_terminated\",source=\"slave\",state=\"failed\"} 1\n\
             mesoraft_master_task_updates_total{reason=\"x\",source=\"executor\",state=\"killed\"} 3\n\
             # TYPE mesoraft_master_uptime_seconds gauge\n\
             mesoraft_master_uptime_seconds 1.5\n"
        );
    }
}
