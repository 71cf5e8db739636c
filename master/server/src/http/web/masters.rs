//! The masters as this one sees them, and what is wrong with them. Needs no leader.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use master_core::Encoded;
use pages::path;
use pages::view::{
    Autopilot, AutopilotEvent, Leader, Master, MasterHealth, MasterRole, Masters, Problem, Quorum, Severity,
};
use proto::v1::MasterInfo;
use replicated_log::{Presence, Status};
use seams::Peek;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::query::Query;
use super::{Web, failovers, locked};
use crate::actor::Context;
use crate::actor::leader::LeaderView;
use crate::health::{Assessment, Finding, FindingKind, Member, Responses, assess, reported};

/// For how long the responses to a roll call are used.
const ROLL_CALL_LIFETIME: Duration = Duration::from_secs(1);

/// The last roll call.
#[derive(Default)]
pub(super) struct Roll {
    /// Held during a roll call, so that all who ask meanwhile share it.
    called: tokio::sync::Mutex<Option<(Instant, Responses)>>,
    /// The same with what the other members tell a reader, by its `Authorization`.
    readers: Mutex<BTreeMap<Option<String>, Arc<OnceCell<Responses>>>>,
    /// Also of those that do not answer now.
    addresses: Mutex<BTreeMap<u64, String>>,
}

/// Leaves out the readers' credentials.
impl fmt::Debug for Roll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Roll").finish_non_exhaustive()
    }
}

impl Roll {
    /// Without warnings, and without the other members' certificates.
    pub(super) async fn for_anyone(&self, context: &Context) -> Responses {
        let mut responses = self.call(context).await;
        responses.add_own(context, reported::own(context, None));
        responses
    }

    /// The other members are asked in the name of the page's reader.
    pub(super) async fn for_reader(&self, web: &Web, query: &Query) -> Responses {
        let (context, mut responses) = (&web.context, self.call(&web.context).await);
        let cached = Arc::clone(locked(&self.readers).entry(query.authorization.clone()).or_default());
        let fetch = || async {
            let authorization = query.authorization.as_deref();
            responses.add_others(context, &web.client, authorization).await;
            responses
        };
        let mut responses = cached.get_or_init(fetch).await.clone();
        responses.add_own(context, reported::own(context, Some(&query.rights)));
        responses
    }

    pub(super) fn forget_readers(&self) {
        locked(&self.readers).clear();
    }

    async fn call(&self, context: &Context) -> Responses {
        let mut called = self.called.lock().await;
        if let Some((_, responses)) = called.as_ref().filter(|(at, _)| at.elapsed() < ROLL_CALL_LIFETIME) {
            return responses.clone();
        }
        let responses = Responses::collect(context).await;
        let said = responses
            .present
            .iter()
            .filter_map(|(node_id, it)| Some((*node_id, it.client_address.clone()?)));
        // They become part of the content security policy.
        let is_plain = |address: &str| {
            address
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || ".-_:".contains(it))
        };
        locked(&self.addresses).extend(said.filter(|(_, address)| is_plain(address)));
        self.forget_readers();
        *called = Some((Instant::now(), responses.clone()));
        responses
    }

    /// Where the members' pages are; they are asked while one is not known.
    pub(super) async fn addresses(&self, context: &Context) -> Vec<String> {
        let members: Vec<u64> = context
            .log
            .status()
            .peek()
            .members()
            .map(|(node_id, _)| node_id)
            .collect();
        let known = || -> Vec<String> {
            members
                .iter()
                .filter_map(|id| locked(&self.addresses).get(id).cloned())
                .collect()
        };
        if known().len() < members.len() {
            self.call(context).await;
        }
        known()
    }
}

fn address(info: &Encoded<MasterInfo>) -> String {
    let info = info.decode().unwrap_or_default();
    format!("{}:{}", info.hostname(), info.port)
}

pub(super) fn masters(web: &Web, responses: &Responses) -> Masters {
    let context = &web.context;
    let status = context.log.status().peek().clone();
    // A master that has died before anybody asked it is known if it has ever led.
    let published = context.published.load();
    let announced = published.registry.cluster().masters.iter();
    let mut addresses: BTreeMap<_, _> = announced.map(|(node_id, info)| (*node_id, address(info))).collect();
    addresses.extend(locked(&web.roll.addresses).clone());
    let is_named = *context.leader.peek() != LeaderView::Unknown;
    let leader = context
        .last_leader
        .peek()
        .as_ref()
        .filter(|_| is_named)
        .map(|record| Leader {
            node_id: record.node_id,
            address: address(&record.master),
            term: record.term,
            since: record.announced_at.0,
        });
    let members = responses.members(&status);
    let verdict = assess(responses.leader(), &members);
    let row = |member: &Member| {
        let (presence, address) = (responses.present.get(&member.node_id), addresses.get(&member.node_id));
        master(member, presence, address.cloned(), &status)
    };
    let autopilot = context.log.autopilot();
    let events = autopilot.events.into_iter().map(|it| AutopilotEvent {
        at: it.at,
        node_id: it.node_id,
        action: it.action,
        reason: it.reason,
    });
    Masters {
        node_id: status.node_id,
        term: status.term,
        cluster_version: context.log.version(),
        problems: problems(&status, leader.is_some(), &verdict, responses),
        leader,
        quorum: Quorum {
            voters: status.voters.len(),
            healthy: verdict.ready.len(),
            needed: status.voters.len() / 2 + 1,
            failure_tolerance: verdict.failure_tolerance,
        },
        masters: members.iter().map(row).collect(),
        leaderships: failovers::failovers(web).failovers,
        health: members.iter().filter_map(health).collect(),
        autopilot: Autopilot {
            paused: autopilot.paused,
            plan: autopilot.plan,
            events: events.collect(),
        },
    }
}

pub(super) fn page(web: &Web, responses: &Responses) -> Masters {
    let mut masters = masters(web, responses);
    masters.problems.extend(warnings(responses));
    masters
}

fn master(member: &Member, presence: Option<&Presence>, address: Option<String>, status: &Status) -> Master {
    let Member { node_id, votes, .. } = *member;
    Master {
        node_id,
        role: match presence.map(|presence| presence.leader) {
            None => MasterRole::Unreachable,
            Some(None) => MasterRole::Leaderless,
            Some(Some(leader)) if leader == node_id => MasterRole::Leader,
            Some(_) if votes => MasterRole::Follower,
            Some(_) => MasterRole::Learner,
        },
        votes,
        address,
        raft_address: status.address_of(node_id).unwrap_or_default().to_owned(),
        term: presence.and_then(|presence| presence.term),
        last_log_index: presence.and_then(|presence| presence.last_log),
        lag: member.lag,
        disk_full: presence.and_then(|presence| presence.disk_full),
        version: presence
            .map(|presence| presence.program.clone())
            .filter(|program| !program.is_empty()),
    }
}

fn health(member: &Member) -> Option<MasterHealth> {
    let report = member.health.as_ref()?;
    Some(MasterHealth {
        node_id: member.node_id,
        sync_micros: report.sync_micros,
        round_trip_micros: report.round_trip_micros.clone(),
        unreachable: report.unreachable.clone(),
        certificates_expire_at: report.certificates.iter().filter_map(|it| it.expires_at).min(),
    })
}

/// The text of a finding with a capital letter and a full stop.
fn sentence(finding: &Finding) -> String {
    let (first, rest) = finding.text.split_at_checked(1).unwrap_or(("", &finding.text));
    format!("{}{rest}.", first.to_ascii_uppercase())
}

fn problems(status: &Status, has_leader: bool, verdict: &Assessment, responses: &Responses) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut say = |severity, text: &str, advice: &str| {
        problems.push(Problem {
            severity,
            text: text.to_owned(),
            advice: advice.to_owned(),
            page: path::MASTERS.to_owned(),
        });
    };
    if let Some(fatal) = &status.fatal {
        say(
            Severity::Critical,
            &format!("Master {} has failed: {fatal}", status.node_id),
            "See its log.",
        );
    }
    let (voters, working) = (status.voters.len(), verdict.working);
    let needed = voters / 2 + 1;
    if voters == 0 {
        let advice = "Start every master of --initial_cluster, or check --join.";
        say(
            Severity::Critical,
            "This master is waiting for the others to form a cluster.",
            advice,
        );
    } else if working < needed {
        let text = format!("No quorum: {working} of {voters} masters healthy, {needed} needed.");
        say(
            Severity::Critical,
            &text,
            "Tasks keep running, but nothing can change until more masters are healthy.",
        );
    } else if !has_leader {
        say(
            Severity::Critical,
            "No leader is elected.",
            "If this lasts, check that the masters reach each other's Raft ports.",
        );
    } else if verdict.failure_tolerance == 0 && voters > 2 {
        say(
            Severity::Critical,
            "No other master may fail.",
            FindingKind::NoFailover.advice(),
        );
    }
    // The headline above stands for `NoFailover`.
    let assessed = verdict
        .findings
        .iter()
        .filter(|finding| finding.kind != FindingKind::NoFailover);
    let reported = responses.findings.values().flatten().filter(|finding| finding.degrades);
    problems.extend(assessed.map(|finding| problem(finding, &[])));
    problems.extend(reported.map(|finding| {
        Problem {
            text: finding
                .node_id
                .map_or_else(|| sentence(finding), |id| format!("Master {id}: {}", finding.text)),
            ..problem(finding, &[])
        }
    }));
    problems
}

/// The warnings that masters report by themselves, each once.
pub(super) fn warnings(responses: &Responses) -> Vec<Problem> {
    let mut by_text: BTreeMap<&str, (&Finding, Vec<String>)> = BTreeMap::new();
    for (node_id, findings) in &responses.findings {
        for warning in findings.iter().filter(|finding| !finding.degrades) {
            let (_, masters) = by_text.entry(&warning.text).or_insert((warning, Vec::new()));
            masters.push(node_id.to_string());
        }
    }
    by_text
        .values()
        .map(|(warning, masters)| problem(warning, masters))
        .collect()
}

fn problem(finding: &Finding, reported_by: &[String]) -> Problem {
    let advice = finding.kind.advice();
    let page = match finding.kind {
        FindingKind::NoOffers => path::WHY_NOT,
        FindingKind::Kubernetes | FindingKind::KubernetesWarning => path::KUBERNETES,
        _ => path::MASTERS,
    };
    let source = match reported_by {
        [] => None,
        [only] => Some(format!("Reported by master {only}.")),
        all => Some(format!("Reported by masters {}.", all.join(", "))),
    };
    let runbook = finding.kind.runbook().map(|entry| format!("See {entry}."));
    let advice = (!advice.is_empty()).then(|| advice.to_owned());
    Problem {
        severity: Severity::Warning,
        text: sentence(finding),
        advice: Vec::from_iter([advice, source, runbook].into_iter().flatten()).join(" "),
        page: page.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_master_that_cannot_take_part_is_named_and_lowers_the_tolerance() {
        let status = Status {
            voters: (1..=3).map(|node_id| (node_id, format!("m{node_id}:1"))).collect(),
            ..Status::default()
        };
        let well = || Presence {
            leader: Some(1),
            last_log: Some(20_001),
            ..Presence::default()
        };
        for (third, expected) in [
            (Some(well()), None),
            (None, Some("Master 3 does not respond at m3:1.")),
            (
                Some(Presence {
                    disk_full: Some(true),
                    ..well()
                }),
                Some("The disk of master 3 is full."),
            ),
            (
                Some(Presence { leader: None, ..well() }),
                Some("Master 3 has no contact with the leader."),
            ),
            (
                Some(Presence {
                    last_log: Some(1),
                    ..well()
                }),
                Some("Master 3 is 20,000 log entries behind."),
            ),
        ] {
            let present = (1..).zip([well(), well()].into_iter().chain(third)).collect();
            let responses = Responses {
                present,
                ..Responses::default()
            };
            let verdict = assess(responses.leader(), &responses.members(&status));
            assert_eq!(verdict.failure_tolerance, usize::from(expected.is_none()));
            let problems = problems(&status, true, &verdict, &responses);
            assert_eq!(problems.last().map(|problem| problem.text.as_str()), expected);
        }
    }
}
