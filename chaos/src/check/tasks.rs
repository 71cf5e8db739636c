//! What the rules about tasks share: how states follow each other, which reports there were, and which frameworks and
//! agents are excused because they ended.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::facts::{At, Facts};
use crate::history::note::Note;
use crate::history::{Call, Micros, Operation, Sight};
use crate::workload::sights::FAILOVER_TIMEOUT_SECONDS;

/// Framework id and task id.
pub(super) type TaskKey<'a> = (&'a str, &'a str);

/// What a state says of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// It lives: staging, starting, running, killing, in this order. A task only moves forward.
    Step(u8),
    /// It ended as its agent says: finished, failed, killed, error. It stays so.
    Final,
    /// The master lost it out of sight (unreachable, lost, dropped, gone, unknown). Says nothing about what is next: the
    /// agent may come back with it.
    Gone,
}

/// What a state says; `None` for the empty text, which says that there is no such task.
pub(super) fn class(state: &str) -> Option<Class> {
    Some(match state {
        "" => return None,
        "TASK_STAGING" => Class::Step(1),
        "TASK_STARTING" => Class::Step(2),
        "TASK_RUNNING" => Class::Step(3),
        "TASK_KILLING" => Class::Step(4),
        "TASK_FINISHED" | "TASK_FAILED" | "TASK_KILLED" | "TASK_ERROR" => Class::Final,
        _ => Class::Gone,
    })
}

/// One report of an agent, from its first sending to the acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report<'a> {
    pub(super) line: usize,
    pub(super) call: &'a Call,
    pub(super) agent: &'a str,
    pub(super) task: TaskKey<'a>,
    pub(super) state: &'a str,
    pub(super) uuid: &'a str,
}

/// All reports, in the order in which they were first made.
pub(super) fn reports<'a>(facts: &Facts<'a>) -> Vec<Report<'a>> {
    let mut reports: Vec<Report<'a>> = facts.calls.iter().filter_map(report).collect();
    reports.sort_by_key(|report| (report.call.called, report.call.id));
    reports
}

fn report<'a>(call: &At<'a, Call>) -> Option<Report<'a>> {
    match &call.is.operation {
        Operation::Report {
            agent,
            framework,
            task,
            state,
            uuid,
        } => Some(Report {
            line: call.line,
            call: call.is,
            agent,
            task: (framework, task),
            state,
            uuid,
        }),
        _ => None,
    }
}

/// An update that a framework saw.
#[derive(Clone, Copy, Debug)]
pub(super) struct Update<'a> {
    pub(super) line: usize,
    pub(super) at: Micros,
    pub(super) observer: &'a str,
    pub(super) task: TaskKey<'a>,
    pub(super) state: &'a str,
    /// Empty for one that the master made.
    pub(super) uuid: &'a str,
}

/// All updates that frameworks saw, in order.
pub(super) fn updates<'a>(facts: &Facts<'a>) -> impl Iterator<Item = Update<'a>> {
    facts.sights().filter_map(|(line, seen, sight)| match sight {
        Sight::Updated {
            framework,
            task,
            state,
            uuid,
            ..
        } => Some(Update {
            line,
            at: seen.at,
            observer: &seen.observer,
            task: (framework, task),
            state,
            uuid,
        }),
        _ => None,
    })
}

/// A read of a task that was answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct TaskRead<'a> {
    pub(super) line: usize,
    pub(super) call: &'a Call,
    pub(super) task: TaskKey<'a>,
    /// `TASK_…`, or empty when the master knew no such task.
    pub(super) state: &'a str,
}

/// All answered reads of tasks, in the order in which they ended.
pub(super) fn reads<'a>(facts: &Facts<'a>) -> impl Iterator<Item = TaskRead<'a>> {
    facts.calls.iter().filter_map(|call| match &call.is.operation {
        Operation::ReadTask { framework, task, .. } => Some(TaskRead {
            line: call.line,
            call: call.is,
            task: (framework, task),
            state: call.is.value()?,
        }),
        _ => None,
    })
}

/// A state that the masters gave for a task, at some point in `time`.
#[derive(Clone, Debug)]
pub(super) struct Statement<'a> {
    pub(super) line: usize,
    pub(super) time: Range<Micros>,
    pub(super) task: TaskKey<'a>,
    pub(super) state: &'a str,
}

/// Those of updates and events in the order of their arrival, and then those of reads.
pub(super) fn statements<'a>(facts: &Facts<'a>) -> impl Iterator<Item = Statement<'a>> {
    let seen = facts.sights().filter_map(|(line, seen, sight)| {
        let (task, state) = match sight {
            Sight::Updated {
                framework, task, state, ..
            } => ((framework.as_str(), task.as_str()), state),
            Sight::StreamEvent { subject, state, .. } => (stream_subject(subject)?, state),
            _ => return None,
        };
        // A stream that resumes repeats old events.
        let since = if matches!(sight, Sight::Updated { .. }) {
            seen.at
        } else {
            0
        };
        Some(Statement {
            line,
            time: since..seen.at,
            task,
            state,
        })
    });
    seen.chain(reads(facts).map(|read| Statement {
        line: read.line,
        time: read.call.called..read.call.latest(),
        task: read.task,
        state: read.state,
    }))
}

/// Frameworks that ended, or may have, each with the earliest time at which it can have: its teardown was called, or its
/// failover timeout had passed since it last heard from a master. The masters' word alone would excuse a wrong removal.
pub(super) fn ended_frameworks<'a>(facts: &Facts<'a>) -> BTreeMap<&'a str, Micros> {
    let mut ended = BTreeMap::new();
    for call in &facts.calls {
        if let Operation::Teardown { framework } = &call.is.operation
            && !call.is.is_refused()
        {
            let known = ended.entry(framework.as_str()).or_insert(call.is.called);
            *known = call.is.called.min(*known);
        }
    }
    let (mut heard, mut rejected, mut removed) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
    for (_, seen, sight) in facts.sights() {
        match sight {
            Sight::StreamEvent { event, subject, .. } if event == "FRAMEWORK_REMOVED" => {
                removed.insert(subject.as_str());
            }
            Sight::Ended { framework, .. } => {
                rejected.insert(framework.as_str());
            }
            Sight::Subscribed { framework, .. } => {
                rejected.remove(framework.as_str());
                heard.insert(framework.as_str(), seen.at);
            }
            Sight::Offered { framework, .. } | Sight::Updated { framework, .. } => {
                heard.insert(framework.as_str(), seen.at);
            }
            _ => {}
        }
    }
    for framework in removed.union(&rejected) {
        let expiry = heard.get(framework).copied().unwrap_or(0) + Micros::from(FAILOVER_TIMEOUT_SECONDS) * 1_000_000;
        if expiry <= facts.end {
            ended.entry(framework).or_insert(expiry);
        }
    }
    ended
}

/// The times in which each hollow agent was killed or paused, by its hostname.
pub(super) fn outages(facts: &Facts<'_>) -> BTreeMap<String, Vec<Range<Micros>>> {
    let mut outages: BTreeMap<String, Vec<Range<Micros>>> = BTreeMap::new();
    for (at, note) in facts.notes() {
        match note {
            Note::AgentAway { host } => outages.entry(host).or_default().push(at..Micros::MAX),
            Note::AgentBack { host } => {
                let open = outages.get_mut(&host).into_iter().flatten();
                open.for_each(|outage| outage.end = outage.end.min(at));
            }
            _ => {}
        }
    }
    outages
}

/// Agents whose own words are in the history. Real agents do not write: of those only what others saw is known.
pub(super) fn agents_that_write<'a>(facts: &Facts<'a>) -> BTreeSet<&'a str> {
    let saw = facts.sights().filter_map(|(_, _, sight)| match sight {
        Sight::LaunchReceived { agent, .. } => Some(agent.as_str()),
        _ => None,
    });
    saw.chain(reports(facts).into_iter().map(|report| report.agent))
        .collect()
}

/// Agents that were told to stop or died with their tasks, and those whose name registered under a new id later.
pub(super) fn ended_agents<'a>(facts: &Facts<'a>) -> BTreeSet<&'a str> {
    let mut ended = BTreeSet::new();
    let mut ids: BTreeMap<&str, &str> = BTreeMap::new();
    for (_, seen, sight) in facts.sights() {
        match sight {
            Sight::AgentEnded { agent, .. } => {
                ended.insert(agent.as_str());
            }
            Sight::Registered { agent, .. } => {
                if let Some(former) = ids.insert(&seen.observer, agent)
                    && former != agent
                {
                    ended.insert(former);
                }
            }
            _ => {}
        }
    }
    ended
}

/// The time from which each agent is connected with the leader until the end, not before `from`. A registration, a launch
/// and an acknowledgement prove a connection; an outage and a further registration show that it broke.
pub(super) fn connected_since<'a>(facts: &Facts<'a>, from: Micros) -> BTreeMap<&'a str, Micros> {
    let (outages, mut earliest) = (outages(facts), BTreeMap::new());
    let mut proofs = Vec::from_iter(reports(facts).iter().map(|it| (it.agent, it.call.latest())));
    for (_, seen, sight) in facts.sights() {
        if let Sight::Registered { agent, .. } = sight {
            let back = outages.get(&seen.observer).and_then(|it| it.last());
            earliest.insert(agent.as_str(), back.map_or(seen.at, |it| it.end.max(seen.at)));
        }
        if let Sight::Registered { agent, .. } | Sight::LaunchReceived { agent, .. } = sight {
            proofs.push((agent, seen.at));
        }
    }
    proofs.retain(|(agent, at)| (from..Micros::MAX).contains(at) && earliest.get(agent) <= Some(at));
    // The earliest proof comes last, and stays.
    proofs.sort_by_key(|(_, at)| std::cmp::Reverse(*at));
    let mut connected = BTreeMap::new();
    connected.extend(proofs);
    connected
}

/// The times in which each framework was subscribed.
pub(super) fn subscriptions<'a>(facts: &Facts<'a>) -> BTreeMap<&'a str, Vec<Range<Micros>>> {
    let mut subscriptions: BTreeMap<&str, Vec<Range<Micros>>> = BTreeMap::new();
    for (_, seen, sight) in facts.sights() {
        if let Sight::Subscribed { framework, .. }
        | Sight::Disconnected { framework }
        | Sight::Ended { framework, .. } = sight
        {
            let times = subscriptions.entry(framework).or_default();
            if let Some(last) = times.last_mut() {
                last.end = last.end.min(seen.at);
            }
            times.extend(matches!(sight, Sight::Subscribed { .. }).then_some(seen.at..facts.end));
        }
    }
    subscriptions
}

/// `framework/task` as the operator event stream names a task.
pub(super) fn stream_subject(subject: &str) -> Option<TaskKey<'_>> {
    subject.split_once('/')
}
