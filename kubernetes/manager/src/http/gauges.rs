//! `/metrics`, in the Prometheus text format.

use kubernetes_api::{Phase, Status};

type Gauge = (&'static str, fn(&Status) -> u64);

const GAUGES: [Gauge; 7] = [
    ("ready", |it| (it.phase == Phase::Ready).into()),
    ("members_wanted", |it| it.wanted_members as u64),
    ("members_healthy", |it| it.healthy_members() as u64),
    ("nodes_wanted", |it| it.nodes.wanted as u64),
    ("nodes_ready", |it| it.nodes.ready as u64),
    ("waits", |it| it.waits.len() as u64),
    ("certificates_expire_seconds", |it| it.certificates_expire),
];

pub(super) fn text(is_active: bool, clusters: &[Status]) -> String {
    let name = "mesoraft_kubernetes_manager_active";
    let mut text = format!("# TYPE {name} gauge\n{name} {}\n", u8::from(is_active));
    for (suffix, value) in GAUGES {
        let name = format!("mesoraft_kubernetes_cluster_{suffix}");
        text += &format!("# TYPE {name} gauge\n");
        text.extend(
            clusters
                .iter()
                .map(|it| format!("{name}{{name={:?}}} {}\n", it.name, value(it))),
        );
    }
    text
}
