//! Health as metrics: this master's own measurements, and its latest verdict on the cluster.

use authorization::Rights;
use metrics::Sample;

use super::{FindingKind as Kind, Port, own_report, reported};
use crate::actor::Context;

pub(crate) fn collect(context: &Context) -> Vec<Sample> {
    let (report, verdict) = (own_report(context), context.health.assessment.load());
    let (flag, seconds) = (|set: bool| f64::from(u8::from(set)), |micros: u64| micros as f64 / 1e6);
    let mut samples = vec![
        Sample::gauge("raft/healthy", flag(verdict.is_healthy)),
        Sample::gauge("raft/survives_leader_loss", flag(verdict.survives_leader_loss)),
        Sample::gauge("raft/failure_tolerance", verdict.failure_tolerance as f64),
        Sample::gauge("raft/sync_secs", report.sync_micros.map_or(0.0, seconds)),
        Sample::gauge("raft/peers_unreachable", report.unreachable.len() as f64),
        Sample::gauge("raft/recent_repairs", report.integrity.repairs.len() as f64),
    ];
    let mut push = |name: String, value| samples.push(Sample::gauge(name, value));
    for kind in Kind::of_verdict() {
        let count = verdict.findings.iter().filter(|finding| finding.kind == kind).count();
        push(format!("raft/health/{}/findings", kind.name()), count as f64);
    }
    // A count names nobody, so it needs no rights.
    let own = reported::own(context, Some(&Rights::default()));
    let all = Vec::from_iter(own.iter().chain(&verdict.findings));
    push(
        "health/degraded".to_owned(),
        f64::from(all.iter().any(|finding| finding.degrades)),
    );
    for topic in std::collections::BTreeSet::from_iter(Kind::topics()) {
        let count = all.iter().filter(|finding| finding.kind.topic() == topic).count();
        push(format!("health/{topic}/findings"), count as f64);
    }
    for (peer, time) in &report.round_trip_micros {
        push(format!("raft/peer/{peer}/round_trip_secs"), seconds(*time));
        if !report.unreachable.contains_key(peer) {
            push(format!("raft/peer/{peer}/reachable"), 1.0);
        }
    }
    // By peer, because a master whose port is unreachable cannot be scraped.
    let unfit = [
        Kind::Stuck,
        Kind::PortUnreachable,
        Kind::AgentsUnreachable,
        Kind::DriversUnreachable,
    ];
    for peer in report.round_trip_micros.keys().chain([&context.config.node_id]) {
        let mut findings = verdict.findings.iter().filter(|it| it.node_id == Some(*peer));
        push(
            format!("raft/peer/{peer}/unfit"),
            flag(findings.any(|it| unfit.contains(&it.kind))),
        );
    }
    let warnings = report.service.as_ref().map_or(0, |it| it.warnings.len());
    push("system/host_warnings".to_owned(), warnings as f64);
    for peer in report.unreachable.keys() {
        push(format!("raft/peer/{peer}/reachable"), 0.0);
    }
    let now = seconds(context.seams.clock.now_micros());
    for (port, name) in [(Port::Api, "api"), (Port::Raft, "raft")] {
        let certificates = report.certificates.iter().find(|it| it.port == port);
        let (defects, expiring, rejected) = certificates.map_or((0, 0, false), |it| {
            (it.defects.len(), it.expiring.len(), it.reload_error.is_some())
        });
        push(format!("tls/{name}/certificate_defects"), defects as f64);
        push(format!("tls/{name}/certificates_expiring"), expiring as f64);
        push(format!("tls/{name}/renewal_rejected"), flag(rejected));
        let peers = certificates.map_or(0, |it| it.peers_expiring.count + it.peers_blocked.count);
        push(format!("tls/{name}/peer_certificates_expiring"), peers as f64);
        if let Some(end) = certificates.and_then(|it| it.expires_at) {
            push(format!("tls/{name}/expires_in_secs"), seconds(end) - now);
        }
    }
    samples
}
