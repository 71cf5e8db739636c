//! `/metrics`, in the Prometheus text format.

use kubernetes_api::{Database, Phase, Status};

/// A cluster without a value has no sample.
type Gauge = (&'static str, fn(&Status) -> Option<u64>);

fn largest(cluster: &Status, value: fn(&Database) -> u64) -> Option<u64> {
    cluster.details.databases.iter().map(value).max()
}

const GAUGES: [Gauge; 14] = [
    ("ready", |it| Some((it.phase == Phase::Ready).into())),
    ("members_wanted", |it| Some(it.wanted_members as u64)),
    ("members_healthy", |it| Some(it.healthy_members() as u64)),
    ("nodes_wanted", |it| Some(it.nodes.wanted as u64)),
    ("nodes_ready", |it| Some(it.node_counts()?.ready as u64)),
    ("waits", |it| Some(it.waits.len() as u64)),
    ("certificates_expire_seconds", |it| Some(it.certificates_expire)),
    ("etcd_size_bytes", |it| largest(it, |it| it.size_mb << 20)),
    ("etcd_used_bytes", |it| largest(it, |it| it.used_mb << 20)),
    ("etcd_quota_bytes", |it| {
        it.details.databases.iter().map(|it| it.quota_mb << 20).min()
    }),
    ("etcd_alarms", |it| largest(it, |it| it.alarms.len() as u64)),
    ("memory_kills", |it| Some(it.details.memory_kills as u64)),
    ("backup_interval_seconds", |it| {
        Some(it.details.backups.as_ref()?.interval_seconds)
    }),
    ("backup_age_seconds", |it| {
        let backups = it.details.backups.as_ref()?;
        Some(crate::now().saturating_sub(backups.newest.unwrap_or(backups.scheduled_since)))
    }),
];

pub(super) fn text(is_active: bool, clusters: &[Status]) -> String {
    let name = "mesoraft_kubernetes_manager_active";
    let mut text = format!("# TYPE {name} gauge\n{name} {}\n", u8::from(is_active));
    for (suffix, value) in GAUGES {
        let name = format!("mesoraft_kubernetes_cluster_{suffix}");
        let sample = |it: &Status| Some(format!("{name}{{name={:?}}} {}\n", it.name, value(it)?));
        text += &format!("# TYPE {name} gauge\n");
        text.extend(clusters.iter().filter_map(sample));
    }
    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_alert_rules_and_the_manual_match_the_gauges() {
        let (served, rules) = (
            super::text(true, &[]),
            include_str!("../../../../docs/monitoring/kubernetes-alerts.yaml"),
        );
        let words = rules.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        let watched: Vec<_> = words.filter(|word| word.starts_with("mesoraft_")).collect();
        assert!(watched.len() > 8);
        for name in watched {
            assert!(served.contains(&format!("# TYPE {name} ")), "{name}");
        }
        for (suffix, _) in super::GAUGES {
            let manual = include_str!("../../../../docs/reference/metrics.md");
            assert!(manual.contains(&format!("`cluster_{suffix}`")), "{suffix}");
        }
    }
}
