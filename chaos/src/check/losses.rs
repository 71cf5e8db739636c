//! When the masters may say that a task is unreachable, lost, dropped, gone or unknown.
//!
//! A loss needs a cause that does not come from the masters, because a wrong loss would otherwise excuse itself:
//!
//! | cause | explains |
//! | --- | --- |
//! | the framework was removed, the agent has ended, or an operator has removed it | any loss from then on |
//! | a fault, or an outage of the agent, since shortly before the launch or the agent's last registration | any loss but `TASK_UNREACHABLE` of a task that is not known to have started, or whose framework does not checkpoint |
//! | the same, unless the fault only stops or replaces a master | `TASK_UNREACHABLE` |
//! | such a task starts after it was reported as unreachable or lost | any loss, if the task ends: its agent's report may be older than its start |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::excuses::{AGENT_ENDED, AGENT_LOST, FRAMEWORK_REMOVED, LATE_LAUNCH};
use super::facts::Facts;
use super::starvation::Starvation;
use super::tasks::{Class, TaskKey, agents_that_write, class, ended_frameworks, outages, reports, statements, updates};
use crate::conditions::Conditions;
use crate::fault::FaultKind;
use crate::history::note::Note;
use crate::history::{FaultRecord, Micros, Operation, Sight};
use crate::hollow::SHUT_DOWN;
use crate::workload::Workload;

/// After a fault, the timeouts that it has started expire within this time, and their updates arrive.
const AFTERMATH: Micros = 15_000_000;

/// What the history says about a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The agent has reported its end or denied it, or the history does not have the launch.
    True,
    /// It has a cause, with the name of its excuse.
    Excused(&'static str),
    Unexplained,
}

pub(super) struct Losses<'a> {
    /// The agent of each task, and when its launch was called.
    launches: BTreeMap<TaskKey<'a>, (&'a str, Micros)>,
    started: BTreeMap<TaskKey<'a>, Micros>,
    /// Those that started after the masters had lost sight of them.
    late: BTreeSet<TaskKey<'a>>,
    /// When the agent first reported that the task has ended, and that it does not have it.
    ended: BTreeMap<TaskKey<'a>, Micros>,
    denied: BTreeMap<TaskKey<'a>, Micros>,
    frameworks: BTreeMap<&'a str, Micros>,
    no_checkpoint: BTreeSet<String>,
    agents: BTreeMap<&'a str, Agent<'a>>,
    writers: BTreeSet<&'a str>,
    /// Those that may affect any agent.
    faults: Vec<Range<Micros>>,
    /// Those of them that may keep an agent from a working leader.
    separations: Vec<Range<Micros>>,
    /// Those that stop agents or cut them off.
    agent_faults: Vec<Range<Micros>>,
    /// Whether agents may have outages that are not in the history: real ones, and hollow ones.
    unrecorded: (bool, bool),
    aftermath: Micros,
}

#[derive(Default)]
struct Agent<'a> {
    host: &'a str,
    registrations: Vec<Micros>,
    outages: Vec<Range<Micros>>,
    ended: Option<Micros>,
}

impl<'a> Losses<'a> {
    pub(super) fn of(facts: &Facts<'a>) -> Losses<'a> {
        let (mut launches, mut started) = (BTreeMap::new(), BTreeMap::new());
        for call in &facts.calls {
            if let Operation::Launch {
                framework,
                agent,
                tasks,
                ..
            } = &call.is.operation
            {
                let launch = (agent.as_str(), call.is.called);
                launches.extend(tasks.iter().map(|task| ((framework.as_str(), task.as_str()), launch)));
            }
        }
        for (_, seen, sight) in facts.sights() {
            if let Sight::Started { framework, task, .. } = sight {
                started.entry((framework.as_str(), task.as_str())).or_insert(seen.at);
            }
        }
        let late = statements(facts)
            .filter(|it| class(it.state) == Some(Class::Gone) && started.get(&it.task) >= Some(&it.time.end));
        let late = late.map(|it| it.task).collect();
        let (mut ended, mut denied) = (BTreeMap::new(), BTreeMap::new());
        for report in reports(facts) {
            match class(report.state) {
                Some(Class::Final) => ended.entry(report.task).or_insert(report.call.called),
                Some(Class::Gone) => denied.entry(report.task).or_insert(report.call.called),
                _ => continue,
            };
        }
        let is_foreign = facts.run.is_some_and(|run| Conditions::split(&run.machine).1.is_none());
        let writers = agents_that_write(facts);
        // A real agent's reports are known only from its updates. Those of the masters have no UUID.
        for update in updates(facts).filter(|it| !it.uuid.is_empty()) {
            let Some(&(_, launched)) = launches.get(&update.task).filter(|it| !writers.contains(it.0)) else {
                continue;
            };
            match class(update.state) {
                Some(Class::Final) => ended.entry(update.task).or_insert(update.at),
                // Others may see the loss before the framework does.
                Some(Class::Gone) => denied.entry(update.task).or_insert(launched),
                // On a foreign cluster, operators remove agents without a record.
                _ if update.state == "TASK_RUNNING" && !is_foreign => started.entry(update.task).or_insert(update.at),
                _ => continue,
            };
        }
        let no_checkpoint = facts.notes().filter_map(|(_, note)| match note {
            Note::NoCheckpoint { framework } => Some(framework),
            _ => None,
        });
        // Histories of release 0.6.0 lack the outages that this workload causes.
        let stops_agents = |it: &String| it == Workload::Agents.name();
        Losses {
            launches,
            started,
            late,
            ended,
            denied,
            frameworks: ended_frameworks(facts),
            no_checkpoint: no_checkpoint.collect(),
            agents: agents(facts),
            writers,
            faults: faults(facts, |_| true),
            separations: faults(facts, |kind| !is_failover(kind)),
            agent_faults: periods(facts, |it| {
                it.kind.cuts_off_clients()
                    || matches!(
                        it.kind,
                        FaultKind::AgentKill | FaultKind::AgentPause | FaultKind::Restore
                    )
            }),
            unrecorded: (
                is_foreign,
                facts.run.is_some_and(|run| run.workloads.iter().any(stops_agents)) && outages(facts).is_empty(),
            ),
            aftermath: facts.paced(AFTERMATH),
        }
    }

    /// Why the masters may have ended or forgotten the task by then, without a report of its agent.
    pub(super) fn removal(&self, task: TaskKey<'_>, by: Micros) -> Option<&'static str> {
        let agent = self.launches.get(&task).and_then(|(agent, _)| self.agents.get(agent));
        if self.frameworks.get(task.0).is_some_and(|at| *at <= by) {
            return Some(FRAMEWORK_REMOVED);
        }
        agent?.ended.is_some_and(|at| at <= by).then_some(AGENT_ENDED)
    }

    /// Judges a `state` of the class [`Class::Gone`] that the masters stated at some point in `time`.
    pub(super) fn judge(&self, task: TaskKey<'_>, state: &str, time: Range<Micros>) -> Loss {
        let was = |times: &BTreeMap<TaskKey<'_>, Micros>| times.get(&task).is_some_and(|at| *at <= time.end);
        let Some(&(agent, launched)) = self.launches.get(&task) else {
            return Loss::True;
        };
        // A kill or a reconciliation of a task that has ended is answered with `TASK_GONE` or `TASK_UNKNOWN`.
        if was(&self.denied) || (state != "TASK_UNREACHABLE" && was(&self.ended)) {
            return Loss::True;
        }
        if let Some(excuse) = self.removal(task, time.end) {
            return Loss::Excused(excuse);
        }
        let is_suspicion = state == "TASK_UNREACHABLE" || self.no_checkpoint.contains(task.0);
        // A suspicion ends when the agent registers. A task that never started stays lost.
        let since = match (was(&self.started), self.agents.get(agent)) {
            (true, _) if !is_suspicion && self.was_killed_after_late_start(task) => return Loss::Excused(LATE_LAUNCH),
            (true, _) if !is_suspicion => return Loss::Unexplained,
            (true, Some(agent)) if state == "TASK_UNREACHABLE" && !was(&self.ended) => {
                let registered = agent.registrations.iter().rfind(|at| **at < time.start);
                registered.map_or(launched, |at| launched.max(*at))
            }
            _ => launched,
        };
        let faults = if state == "TASK_UNREACHABLE" {
            &self.separations
        } else {
            &self.faults
        };
        match self.was_disturbed(agent, faults, since.saturating_sub(self.aftermath)..time.end) {
            true => Loss::Excused(AGENT_LOST),
            false => Loss::Unexplained,
        }
    }

    fn was_killed_after_late_start(&self, task: TaskKey<'_>) -> bool {
        self.late.contains(&task) && (self.ended.contains_key(&task) || self.removal(task, Micros::MAX).is_some())
    }

    /// Whether one fault of the agents, or one outage of this agent, lasted for all of `time`.
    pub(super) fn was_away(&self, agent: &str, time: Range<Micros>) -> bool {
        let outages = self.agents.get(agent).into_iter().flat_map(|it| &it.outages);
        let mut all = self.agent_faults.iter().chain(outages);
        all.any(|it| it.start <= time.start && it.end >= time.end)
    }

    fn was_disturbed(&self, agent: &str, faults: &[Range<Micros>], time: Range<Micros>) -> bool {
        let (real, hollow) = self.unrecorded;
        let outages = self.agents.get(agent).into_iter().flat_map(|it| &it.outages);
        let mut all = faults.iter().chain(outages);
        hollow || (real && !self.writers.contains(agent)) || all.any(|it| it.start <= time.end && it.end >= time.start)
    }
}

fn agents<'a>(facts: &Facts<'a>) -> BTreeMap<&'a str, Agent<'a>> {
    let (mut agents, outages) = (BTreeMap::<&str, Agent<'_>>::new(), outages(facts));
    for (_, seen, sight) in facts.sights() {
        match sight {
            Sight::Registered { agent, .. } => {
                let agent = agents.entry(agent).or_insert_with(|| Agent {
                    outages: outages.get(&seen.observer).cloned().unwrap_or_default(),
                    host: &seen.observer,
                    ..Agent::default()
                });
                agent.registrations.push(seen.at);
            }
            // An agent that the masters shut down is their doing.
            Sight::AgentEnded { agent, reason } if reason != SHUT_DOWN => {
                let agent = agents.entry(agent).or_default();
                // It takes leave before its end is recorded.
                let outage = agent.outages.iter().rfind(|it| it.start <= seen.at);
                agent.ended.get_or_insert(outage.map_or(seen.at, |it| it.start));
            }
            _ => {}
        }
    }
    for call in facts.calls.iter().filter(|call| !call.is.is_refused()) {
        if let Operation::Write { object, value } = &call.is.operation
            && let Some(id) = object.strip_prefix(super::out_of_use::REGISTERS)
            && !matches!(value.as_str(), "" | "deactivated")
        {
            // Maintenance applies to whichever agent the machine has.
            let host = agents.entry(id).or_default().host;
            let is_there = |it: &Agent<'_>| it.host == host && it.registrations.first() <= Some(&call.is.latest());
            for (_, agent) in agents.iter_mut().filter(|(other, it)| **other == id || is_there(it)) {
                agent.ended = Some(agent.ended.map_or(call.is.called, |at| at.min(call.is.called)));
            }
        }
    }
    agents
}

/// After such a fault, every agent has to find the next leader in time.
fn is_failover(kind: FaultKind) -> bool {
    use FaultKind::{
        AddMember, Kill, KillAll, Pause, RemoveMember, ReplaceMember, Snapshot, Stop, Transfer, Upgrade, Wipe,
    };
    matches!(
        kind,
        Kill | KillAll | Stop | Pause | Wipe | Transfer | Upgrade | Snapshot | AddMember | RemoveMember | ReplaceMember
    )
}

fn faults(facts: &Facts<'_>, counts: fn(FaultKind) -> bool) -> Vec<Range<Micros>> {
    let is_harmless = |fault: &FaultRecord| {
        matches!(
            fault.kind,
            FaultKind::FrameworkKill | FaultKind::ClockJump | FaultKind::ClockSkew
        )
    };
    let rollbacks = super::parts::rollbacks(facts).into_iter().map(|it| it.began..it.ended);
    let starved = Starvation::of(facts).0;
    let faults = periods(facts, |fault| !is_harmless(fault) && counts(fault.kind));
    faults.into_iter().chain(rollbacks).chain(starved).collect()
}

fn periods(facts: &Facts<'_>, counts: impl Fn(&FaultRecord) -> bool) -> Vec<Range<Micros>> {
    let mut faults: BTreeMap<u64, Range<Micros>> = BTreeMap::new();
    for fault in facts.faults.iter().filter(|fault| counts(fault.is)) {
        let time = faults.entry(fault.is.number).or_insert(fault.is.at..Micros::MAX);
        if fault.is.ended {
            time.end = fault.is.at;
        }
    }
    faults.into_values().collect()
}
