//! An ephemeral node exists exactly as long as its session.

use std::collections::BTreeMap;

use super::{Observation, Observed, expiry_bound, observations};
use crate::check::starvation::Starvation;
use crate::check::verdict::Findings;
use crate::check::{Facts, Finding, Rule};
use crate::history::{Micros, Phase};

pub(crate) const RULE: Rule = Rule {
    name: "zk-ephemerals",
    what: "an ephemeral node exists while its session is alive, and not after it closes, expires or stays silent",
    judge,
};

/// Times with the lines that prove them.
#[derive(Default)]
struct Member {
    timeout: Micros,
    joined: Option<(Micros, usize)>,
    alive: Option<(Micros, usize)>,
    gone: Option<(Micros, usize)>,
    /// The part of the time until `gone` that is a time bound.
    bound: Micros,
}

/// The time from which there are no faults and no elections, which restart the sessions' timers.
fn stable_since(facts: &Facts<'_>) -> Option<Micros> {
    let last_term = facts.replicas.iter().map(|sample| sample.is.term).max();
    let elected = facts.replicas.iter().find(|sample| Some(sample.is.term) == last_term);
    Some(
        facts
            .began(Phase::Healed)?
            .max(elected.map_or(0, |sample| sample.is.at)),
    )
}

fn judge(facts: &Facts<'_>) -> Finding {
    let mut findings = Findings::default();
    let (stable, pace) = (stable_since(facts), facts.run.map_or(1, |run| run.pace));
    let mut members: BTreeMap<&str, Member> = BTreeMap::new();
    let mut lists = Vec::new();
    for Observed {
        line,
        at,
        session,
        what,
    } in observations(facts)
    {
        let member = members.entry(session).or_default();
        match what {
            Observation::Opened { timeout, .. } => member.timeout = timeout,
            Observation::Joined => member.joined = member.joined.or(Some((at, line))),
            Observation::Alive { sent } => member.alive = Some((sent, line)),
            Observation::Abandoned => {
                member.bound = expiry_bound(member.timeout, pace);
                member.gone = stable.map(|stable| (at.max(stable) + member.bound, line));
            }
            Observation::Closed | Observation::Expired => (member.gone, member.bound) = (Some((at, line)), 0),
            Observation::Listed { sent, sessions } => lists.push((sent, at, line, sessions)),
            _ => {}
        }
    }
    let starvation = Starvation::of(facts);
    for (sent, _, line, sessions) in &lists {
        findings.look();
        for session in sessions {
            if let Some(member) = members.get(session.as_str())
                && let Some((gone, proof)) = member.gone
                && gone < *sent
            {
                let what = format!("session {session} still has its node after it ended or was due to expire");
                let starved = starvation.explains(&(gone - member.bound..*sent), member.bound);
                findings.late(starved.filter(|_| member.bound > 0), what, [proof, *line]);
            }
        }
    }
    // One client makes the lists, so they are sorted by both times.
    for (session, member) in members {
        let Some(((joined, first), (alive, last))) = member.joined.zip(member.alive) else {
            continue;
        };
        let after = &lists[lists.partition_point(|(sent, ..)| *sent <= joined)..];
        for (_, _, line, sessions) in after.iter().take_while(|(_, returned, ..)| *returned < alive) {
            if !sessions.iter().any(|listed| listed == session) {
                findings.violated(
                    format!("the node of the live session {session} is missing"),
                    [first, *line, last],
                );
            }
        }
    }
    findings.finding()
}
