//! The verdict on the masters. Pure: it must never do I/O or read a clock.
//!
//! Slow links and disks are no findings, because elections adapt to them. Only what would stop an election or the work is.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use pages::text;
use replicated_log::Repair;

use super::report::{Member, Port, Report};
use super::service::{Defect, Voters};
use super::{Finding, FindingKind as Kind};

/// A follower this many log entries behind would take noticeable time to take part in a decision again.
const LAG_MAX: u64 = 10_000;
/// A sync that takes this long counts as hanging. Several times the slowest supported disk, whose syncs take 500 ms; the alert
/// `MesoraftDiskHangs` has the same limit.
const SYNC_MICROS_MAX: u64 = 3_000_000;

/// The verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assessment {
    /// Those of the whole cluster first.
    pub findings: Vec<Finding>,
    /// Voters that take part in decisions now.
    pub working: usize,
    /// The node ids of those that could also take part in the next election.
    pub ready: Vec<u64>,
    /// How many voters may fail, whichever they are, with the rest still able to elect a leader.
    pub failure_tolerance: usize,
    /// Whether there is a leader, and the others could elect its successor.
    pub survives_leader_loss: bool,
    /// Whether there is a leader and no finding degrades the cluster. A single master can be healthy without surviving its own loss.
    pub is_healthy: bool,
}

/// Judges a cluster by all its members, learners included.
pub fn assess(leader: Option<u64>, members: &[Member]) -> Assessment {
    let voters: Vec<&Member> = members.iter().filter(|member| member.votes).collect();
    let up: Vec<&Member> = voters.iter().copied().filter(|it| it.failure.is_none()).collect();
    let (mut findings, mut working, mut ready) = (Vec::new(), 0, Vec::new());
    for member in members {
        let outage = repair(member, members).or_else(|| outage(member, leader));
        let certificates = certificates(member);
        let has_defect = certificates.iter().any(|(kind, _)| *kind == Kind::CertificateDefect);
        if member.votes && outage.is_none() {
            working += 1;
            if !has_defect && !is_isolated(member, &up) {
                ready.push(member);
            }
        }
        let all = outage.into_iter().chain(certificates).chain(broken_links(member, &up));
        for (kind, text) in all.chain(reported(member)).chain(integrity(member)) {
            let degrades = match kind {
                Kind::CertificateWarning | Kind::HostWarning | Kind::Repaired => false,
                // A single master has no election to lose.
                Kind::CertificateDefect => members.len() > 1,
                // A learner may be announced before it runs.
                Kind::Down => member.votes,
                _ => true,
            };
            findings.push(Finding::assessed(kind, Some(member.node_id), degrades, text));
        }
    }
    findings.extend(peer_certificates(members));
    if !planted::Bug::PartialBlindStatus.is_injected() {
        findings.extend(service_findings(leader, &up));
    }

    let needed = voters.len() / 2 + 1;
    let followers: Vec<&Member> = ready.iter().copied().filter(|it| Some(it.node_id) != leader).collect();
    let survives_leader_loss = leader.is_some() && can_elect(&followers, needed);
    if leader.is_some() {
        findings.splice(0..0, cluster_findings(voters.len(), survives_leader_loss));
    }
    Assessment {
        working,
        ready: ready.iter().map(|it| it.node_id).collect(),
        failure_tolerance: (1..ready.len())
            .take_while(|failures| tolerates(&ready, 0, *failures, needed))
            .count(),
        survives_leader_loss,
        is_healthy: leader.is_some() && findings.iter().all(|finding| !finding.degrades),
        findings,
    }
}

fn cluster_findings(voters: usize, survives_leader_loss: bool) -> Vec<Finding> {
    let no_failover = (voters > 2 && !survives_leader_loss).then(|| {
        let needed = voters / 2 + 1;
        let text = format!("the cluster would not survive losing its leader: an election needs {needed} other masters that are healthy and reach each other");
        (Kind::NoFailover, text)
    });
    let even = (voters > 0 && voters.is_multiple_of(2)).then(|| {
        let text = format!(
            "{voters} masters tolerate no more failures than {}: add one",
            voters - 1
        );
        (Kind::EvenVoters, text)
    });
    let finding = |(kind, text)| Finding::assessed(kind, None, true, text);
    no_failover.into_iter().chain(even).map(finding).collect()
}

/// A member that is being repaired tells its progress to those who probe it.
fn repair(member: &Member, members: &[Member]) -> Option<(Kind, String)> {
    let mut reasons = members.iter().filter_map(|other| link_error(other, member));
    let progress = reasons.find(|reason| reason.starts_with(Repair::PREFIX))?;
    Some((Kind::Damaged, format!("{} {progress}", member.name)))
}

fn integrity(member: &Member) -> Vec<(Kind, String)> {
    let (name, Some(Report { integrity, .. })) = (&member.name, &member.health) else {
        return Vec::new();
    };
    let repaired = integrity.repairs.last().filter(|_| integrity.damage.is_none());
    let findings = [
        (Kind::Damaged, "reports a storage fault", integrity.damage.as_ref()),
        (Kind::StateDisputed, "reports", integrity.dispute.as_ref()),
        (Kind::Repaired, "was repaired within the last day", repaired),
    ];
    findings
        .into_iter()
        .filter_map(|(kind, verb, text)| Some((kind, format!("{name} {verb}: {}", text?))))
        .collect()
}

/// What a member reports without a comparison to the others.
fn reported(member: &Member) -> Vec<(Kind, String)> {
    let (name, Some(evidence)) = (&member.name, member.health.as_ref().and_then(|it| it.service.as_ref())) else {
        return Vec::new();
    };
    let impaired =
        (evidence.all_agents_impaired).then(|| (Kind::AgentsImpaired, "no agent can start tasks".to_owned()));
    let warning = |text| (Kind::HostWarning, format!("{name} reports: {text}"));
    impaired
        .into_iter()
        .chain(
            evidence
                .unregistered_agents
                .clone()
                .map(|text| (Kind::AgentsUnregistered, text)),
        )
        .chain(evidence.warnings.iter().map(warning))
        .collect()
}

/// What keeps voters from doing a leader's job.
fn service_findings(leader: Option<u64>, up: &[&Member]) -> Vec<Finding> {
    let evidence = |member: &&Member| Some((member.node_id, member.health.as_ref()?.service.clone()?));
    let voters = Voters(up.iter().filter_map(evidence).collect());
    let finding = |member: &&Member| {
        let (node_id, name) = (member.node_id, &member.name);
        let defect = voters.defect(node_id);
        let text = match defect {
            Some(defect) => format!("{name} is unfit to lead: {defect}"),
            None if leader == Some(node_id) && voters.0.get(&node_id)?.reaches_no_agent() => {
                format!("{name} leads and reaches no agent")
            }
            None => return None,
        };
        let kind = match defect {
            Some(Defect::Stuck) => Kind::Stuck,
            Some(Defect::Port(_)) => Kind::PortUnreachable,
            Some(Defect::Drivers) => Kind::DriversUnreachable,
            Some(Defect::Agents) | None => Kind::AgentsUnreachable,
        };
        Some(Finding::assessed(kind, Some(node_id), true, text))
    };
    up.iter().filter_map(finding).collect()
}

/// Why a member takes no part in decisions. Only the first cause is named: the later ones follow from it.
fn outage(member: &Member, leader: Option<u64>) -> Option<(Kind, String)> {
    let (name, health) = (&member.name, member.health.as_ref());
    if let Some(failure) = &member.failure {
        return Some((Kind::Down, format!("{name} {failure}")));
    }
    if member.disk_full {
        return Some((Kind::DiskFull, format!("the disk of {name} is full")));
    }
    let sync_micros = health.and_then(|health| health.sync_micros);
    if let Some(time) = sync_micros.filter(|time| *time >= SYNC_MICROS_MAX).map(text::duration) {
        return Some((
            Kind::DiskHangs,
            format!("the disk of {name} hangs: a sync takes {time}"),
        ));
    }
    if leader.is_some() && (member.leaderless || health.is_some_and(|health| health.leader != leader)) {
        return Some((Kind::NoLeaderContact, format!("{name} has no contact with the leader")));
    }
    let lag = text::number(member.lag.filter(|lag| *lag > LAG_MAX)?);
    Some((Kind::Lag, format!("{name} is {lag} log entries behind")))
}

fn certificates(member: &Member) -> Vec<(Kind, String)> {
    let (name, Some(health)) = (&member.name, &member.health) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for certificates in &health.certificates {
        let port = match certificates.port {
            Port::Api => "HTTP",
            Port::Raft => "Raft",
        };
        let text = |message| format!("{name}, {port} port: {message}");
        let warnings = certificates.expiring.iter().chain(&certificates.reload_error);
        found.extend(
            certificates
                .defects
                .iter()
                .map(|it| (Kind::CertificateDefect, text(it))),
        );
        found.extend(warnings.map(|it| (Kind::CertificateWarning, text(it))));
    }
    let unknown = |error| format!("the certificates of {name} are not known: {error}");
    found.extend((health.certificates_error.iter()).map(|error| (Kind::CertificateWarning, unknown(error))));
    found
}

/// Each once, although several masters see it.
fn peer_certificates(members: &[Member]) -> impl Iterator<Item = Finding> {
    let mut found = BTreeMap::<String, bool>::new();
    for port in members.iter().flat_map(|it| &it.health).flat_map(|it| &it.certificates) {
        for (peers, degrades) in [(&port.peers_blocked, true), (&port.peers_expiring, false)] {
            let (count, state) = (peers.count, if degrades { "have expired" } else { "need renewal" });
            let total = (count > peers.first.len()).then(|| format!("the certificates of {count} peers {state}"));
            for text in peers.first.iter().cloned().chain(total) {
                *found.entry(text).or_default() |= degrades;
            }
        }
    }
    let finding = |(text, degrades)| Finding::assessed(Kind::PeerCertificate, None, degrades, text);
    found.into_iter().map(finding)
}

/// Why `from` does not reach `to`. A link counts only once it has been measured, so a restarted member starts with none.
fn link_error<'a>(from: &'a Member, to: &Member) -> Option<&'a str> {
    let health: &Report = from.health.as_ref().filter(|_| from.node_id != to.node_id)?;
    match health.unreachable.get(&to.node_id) {
        Some(reason) => Some(reason),
        None => (!health.round_trip_micros.contains_key(&to.node_id)).then_some("no response yet"),
    }
}

fn is_isolated(member: &Member, up: &[&Member]) -> bool {
    let mut others = up.iter().filter(|other| other.node_id != member.node_id).peekable();
    others.peek().is_some() && others.all(|other| link_error(member, other).is_some())
}

fn broken_links(member: &Member, up: &[&Member]) -> Option<(Kind, String)> {
    if !member.votes || member.failure.is_some() {
        return None;
    }
    let isolated = is_isolated(member, up);
    // An isolated member has its own finding, which the others need not repeat.
    let targets = up.iter().filter(|other| isolated || !is_isolated(other, up));
    let broken: Vec<String> = targets
        .filter_map(|other| Some(format!("{} ({})", other.name, link_error(member, other)?)))
        .collect();
    let verb = if isolated {
        "reaches no other master: neither"
    } else {
        "cannot reach"
    };
    let text = match &broken[..] {
        [] => return None,
        [only] => format!("{} cannot reach {only}", member.name),
        all => format!(
            "{} {verb} {}",
            member.name,
            all.join(if isolated { " nor " } else { " or " })
        ),
    };
    Some((Kind::Unreachable, text))
}

/// Whether one of `voters` is linked in both directions to enough of them to win their votes and then lead them.
fn can_elect(voters: &[&Member], needed: usize) -> bool {
    voters.iter().any(|candidate| {
        let linked = |voter: &&&Member| link_error(candidate, voter).or(link_error(voter, candidate)).is_none();
        voters.iter().filter(linked).count() >= needed
    })
}

/// Whether `voters` can elect a leader after any `failures` of those from index `from` on.
fn tolerates(voters: &[&Member], from: usize, failures: usize, needed: usize) -> bool {
    if failures == 0 {
        return can_elect(voters, needed);
    }
    (from..voters.len()).all(|lost| {
        let rest = [&voters[..lost], &voters[lost + 1..]].concat();
        tolerates(&rest, lost, failures - 1, needed)
    })
}
