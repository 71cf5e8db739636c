//! The masters as this one sees them, and what is wrong with them. Needs no leader.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use master_core::Encoded;
use pages::view::{Leader, Master, MasterRole, Masters, Problem, Quorum, Severity};
use pages::{path, text};
use proto::v1::MasterInfo;
use replicated_log::{Presence, Status};
use tokio::time::Instant;

use super::{Web, failovers, locked};
use crate::actor::Context;
use crate::leader::LeaderView;

/// For how long a master may take to answer, and for how long the answers are used.
const ROLL_CALL: Duration = Duration::from_secs(1);
/// A follower so many entries behind would take noticeable time to take part in a decision again.
const LAG_MAX: u64 = 10_000;

/// The last roll call.
#[derive(Debug, Default)]
pub(super) struct Roll {
    /// Held during a roll call, so that all who ask meanwhile share it.
    called_at: tokio::sync::Mutex<Option<Instant>>,
    present: Mutex<BTreeMap<u64, Presence>>,
    /// Also of those that do not answer now.
    addresses: Mutex<BTreeMap<u64, String>>,
}

impl Roll {
    pub(super) async fn refresh(&self, context: &Context) {
        let mut called_at = self.called_at.lock().await;
        if called_at.is_some_and(|at| at.elapsed() < ROLL_CALL) {
            return;
        }
        let present = context.log.roll_call(ROLL_CALL).await;
        let said = present
            .iter()
            .filter_map(|(node_id, it)| Some((*node_id, it.client_address.clone()?)));
        // They become part of the content security policy.
        let is_plain = |address: &str| {
            address
                .chars()
                .all(|it| it.is_ascii_alphanumeric() || ".-_:".contains(it))
        };
        locked(&self.addresses).extend(said.filter(|(_, address)| is_plain(address)));
        *locked(&self.present) = present;
        *called_at = Some(Instant::now());
    }

    /// Where the members' pages are; they are asked while one is not known.
    pub(super) async fn addresses(&self, context: &Context) -> Vec<String> {
        let members: Vec<u64> = context
            .log
            .status()
            .borrow()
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
            self.refresh(context).await;
        }
        known()
    }
}

fn address(info: &Encoded<MasterInfo>) -> String {
    let info = info.decode().unwrap_or_default();
    format!("{}:{}", info.hostname(), info.port)
}

pub(super) fn masters(web: &Web) -> Masters {
    let context = &web.context;
    let status = context.log.status().borrow().clone();
    // A master that has died before anybody asked it is known if it has ever led.
    let published = context.published.load();
    let announced = published.registry.cluster().masters.iter();
    let mut addresses: BTreeMap<_, _> = announced.map(|(node_id, info)| (*node_id, address(info))).collect();
    addresses.extend(locked(&web.roll.addresses).clone());
    let is_named = *context.leader.borrow() != LeaderView::Unknown;
    let leader = context
        .last_leader
        .borrow()
        .as_ref()
        .filter(|_| is_named)
        .map(|record| Leader {
            node_id: record.node_id,
            address: address(&record.master),
            term: record.term,
            since: record.announced_at.0,
        });
    let masters = members(&status, &locked(&web.roll.present), &addresses);
    let quorum = quorum(&masters);
    Masters {
        node_id: status.node_id,
        term: status.term,
        cluster_version: context.log.version(),
        problems: problems(&status, leader.is_some(), &masters, &quorum),
        leader,
        quorum,
        masters,
        leaderships: failovers::failovers(web).failovers,
    }
}

fn members(status: &Status, present: &BTreeMap<u64, Presence>, addresses: &BTreeMap<u64, String>) -> Vec<Master> {
    let longest = present
        .values()
        .filter_map(|presence| presence.last_log)
        .max()
        .unwrap_or(0);
    let member = |(node_id, raft_address): (u64, &str)| {
        let presence = present.get(&node_id);
        let votes = status.voters.contains_key(&node_id);
        let last_log_index = presence.and_then(|presence| presence.last_log);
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
            address: addresses.get(&node_id).cloned(),
            raft_address: raft_address.to_owned(),
            term: presence.and_then(|presence| presence.term),
            last_log_index,
            lag: presence.map(|_| longest - last_log_index.unwrap_or(0)),
            disk_full: presence.and_then(|presence| presence.disk_full),
            version: presence
                .map(|presence| presence.program.clone())
                .filter(|program| !program.is_empty()),
        }
    };
    status.members().map(member).collect()
}

/// What keeps a master from taking part in decisions, and what to do about it.
fn ailment(master: &Master, masters: &[Master]) -> Option<(String, &'static str)> {
    let node_id = master.node_id;
    if master.role == MasterRole::Unreachable {
        let text = format!("Master {node_id} does not answer at {}.", master.raft_address);
        return Some((
            text,
            "Start it, or check the network. If its disk is lost, replace the member.",
        ));
    }
    if master.disk_full == Some(true) {
        let text = format!("The disk of master {node_id} is full.");
        return Some((text, "Free space on the disk of its --work_dir; it resumes by itself."));
    }
    if master.role == MasterRole::Leaderless && masters.iter().any(|other| other.role == MasterRole::Leader) {
        return Some((
            format!("Master {node_id} does not hear from the leader."),
            "Check the network between their Raft ports.",
        ));
    }
    let lag = master.lag.filter(|lag| *lag > LAG_MAX)?;
    let text = format!("Master {node_id} is {} log entries behind.", text::number(lag));
    Some((text, "If it does not catch up, check its disk and its network."))
}

fn quorum(masters: &[Master]) -> Quorum {
    let voters = masters.iter().filter(|master| master.votes);
    let healthy = voters
        .clone()
        .filter(|master| ailment(master, masters).is_none())
        .count();
    let voters = voters.count();
    let needed = voters / 2 + 1;
    Quorum {
        voters,
        healthy,
        needed,
        failure_tolerance: healthy.saturating_sub(needed),
    }
}

fn problems(status: &Status, has_leader: bool, masters: &[Master], quorum: &Quorum) -> Vec<Problem> {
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
    let Quorum {
        voters,
        healthy,
        needed,
        ..
    } = *quorum;
    if voters == 0 {
        let advice = "Start every master of --initial_cluster, or check --join.";
        say(
            Severity::Critical,
            "This master is waiting for the others to form a cluster.",
            advice,
        );
    } else if healthy < needed {
        let text = format!("No quorum: {healthy} of {voters} masters healthy, {needed} needed.");
        say(
            Severity::Critical,
            &text,
            "Tasks keep running, but nothing can change until more masters are back.",
        );
    } else if !has_leader {
        say(
            Severity::Critical,
            "No leader is elected.",
            "If this lasts, check that the masters reach each other's Raft ports.",
        );
    } else if healthy == needed && healthy < voters {
        say(
            Severity::Critical,
            "No other master may fail.",
            "Do not restart one until the rest are healthy.",
        );
    }
    for (text, advice) in masters.iter().filter_map(|master| ailment(master, masters)) {
        say(Severity::Warning, &text, advice);
    }
    for notice in &status.notices {
        say(Severity::Warning, &format!("Master {}: {notice}", status.node_id), "");
    }
    problems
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
            (None, Some("Master 3 does not answer at m3:1.")),
            (
                Some(Presence {
                    disk_full: Some(true),
                    ..well()
                }),
                Some("The disk of master 3 is full."),
            ),
            (
                Some(Presence { leader: None, ..well() }),
                Some("Master 3 does not hear from the leader."),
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
            let masters = members(&status, &present, &BTreeMap::new());
            let quorum = quorum(&masters);
            assert_eq!(quorum.failure_tolerance, usize::from(expected.is_none()));
            let problems = problems(&status, true, &masters, &quorum);
            assert_eq!(problems.last().map(|problem| problem.text.as_str()), expected);
        }
    }
}
