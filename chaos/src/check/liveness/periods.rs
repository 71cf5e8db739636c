//! The periods of a run in which the conditions are constant, and the bound on writes in each.
//!
//! | situation | longest time without an acknowledged write |
//! | --- | --- |
//! | steady conditions, also when the leader falls silent in them | [`DETECTION`] + 10 round trips + 5 syncs |
//! | after any other change | [`ADAPTATION`] more, counted from the change |
//! | erratic links, membership changes, explicit timers | [`ADAPTATION`] more, at all times |
//! | no majority, or conditions that are unknown or beyond what explicit timers tolerate | none |
//!
//! Round trips and syncs are those of the best majority: a slow leader has to hand over, unless the autopilot is paused.

use std::collections::{BTreeMap, BTreeSet};

use crate::check::excuses::{NO_MAJORITY, UNSUPPORTED_CONDITIONS};
use crate::check::facts::{At, Facts};
use crate::conditions::Conditions;
use crate::fault::FaultKind;
use crate::history::{FaultRecord, Micros, Phase};
use crate::probe;

/// Time to detect and replace a silent leader, apart from round trips and syncs.
pub(super) const DETECTION: Micros = 200_000;
/// Time in which a limping leader hands over, the timers adapt, or the fallback timers expire.
pub(super) const ADAPTATION: Micros = 10_000_000;
/// The probe pauses before it asks for the leader, and its idle lanes start one pause late.
pub(super) const PROBING: Micros = 2 * probe::INTERVAL.as_micros() as Micros;
/// Real processes share their CPUs and their disk with the load and everything else on the machine.
pub(super) const BUSY_MACHINE: Micros = 5_000_000;

/// A time in which no fault of the masters begins or ends.
#[derive(Clone, Debug)]
pub(crate) struct Period {
    pub(crate) from: Micros,
    pub(crate) to: Micros,
    /// Lines of the faults in force, and of the change that began the period.
    pub(super) faults: Vec<usize>,
    /// Or the excuse, when no progress is required.
    pub(crate) bound: Result<Bound, &'static str>,
}

/// How long writes may pause in a period.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bound {
    pub(super) round_trip: Micros,
    pub(super) sync: Micros,
    /// Longest pause once the cluster has adapted.
    pub(super) pause: Micros,
    /// Time by which it has adapted.
    pub(crate) adapted: Micros,
}

impl Bound {
    /// When a write is due if none was acknowledged after `since`.
    pub(crate) fn deadline(&self, since: Micros) -> Micros {
        since.max(self.adapted) + self.pause
    }
}

/// What a fault does to the masters while it is in force.
#[derive(Clone, Debug)]
enum Impact {
    /// Nothing lasting, but it may cause an election.
    Momentary,
    /// Its targets fall silent at once.
    Silences,
    /// Its targets go down in steps.
    Stops,
    /// Its targets leave or join, at times that the history does not state.
    Reconfigures,
    /// Links or disks are worse.
    Degrades(Conditions),
    /// A slow leader stays.
    PausesAutopilot,
    /// Clients cannot reach the leader, or the fault states no conditions.
    Unknown,
}

impl Impact {
    /// `None` for faults that must not affect writes at all.
    fn of(fault: &FaultRecord) -> Option<Impact> {
        use FaultKind as K;
        if let (_, Some(conditions)) = Conditions::split(&fault.detail) {
            return Some(Impact::Degrades(conditions));
        }
        let is_agent = |host: &String| host.starts_with("agent") || host.starts_with("hollow");
        Some(match fault.kind {
            K::PauseAutopilot => Impact::PausesAutopilot,
            // It lasts from the backup to the restore, which divides the history.
            K::Restore => Impact::Momentary,
            kind if kind.cuts_off_clients() && !fault.targets.is_empty() && fault.targets.iter().all(is_agent) => {
                return None;
            }
            K::ClockJump | K::ClockSkew | K::AgentKill | K::AgentPause | K::FrameworkKill | K::Overload => return None,
            K::Reset | K::Duplicate | K::Transfer => Impact::Momentary,
            K::Kill | K::Pause | K::Partition => Impact::Silences,
            K::KillAll | K::Stop | K::Upgrade | K::HoldVersion | K::DiskLost | K::DiskError => Impact::Stops,
            K::AddMember | K::RemoveMember | K::Snapshot => Impact::Reconfigures,
            kind if kind.damages_master() || kind.replaces_member() => Impact::Reconfigures,
            K::DiskFull => Impact::Degrades(Conditions::hung()),
            _ => Impact::Unknown,
        })
    }
}

/// The cluster at one moment.
struct State<'a> {
    baseline: Conditions,
    slack: Micros,
    /// Number of members, including one that is joining or leaving.
    members: usize,
    /// Hosts that faults may still name although they have left.
    removed: BTreeSet<&'a str>,
    active: BTreeMap<u64, (At<'a, FaultRecord>, Impact)>,
}

/// The periods from the begin of the faults to the end of the load; none if the run states no conditions.
pub(crate) fn periods(facts: &Facts<'_>) -> Vec<Period> {
    let (Some(run), Some(begin)) = (facts.run, facts.began(Phase::Faults)) else {
        return Vec::new();
    };
    let (_, Some(baseline)) = Conditions::split(&run.machine) else {
        return Vec::new();
    };
    let end = facts.began(Phase::End).unwrap_or(facts.end);
    let mut state = State {
        baseline,
        slack: PROBING + if run.harness == "simulation" { 0 } else { BUSY_MACHINE },
        members: run.masters,
        removed: BTreeSet::new(),
        active: BTreeMap::new(),
    };
    let mut periods = Vec::new();
    let mut current = state.period(begin, begin + ADAPTATION, None);
    for fault in facts.faults.iter().filter(|fault| fault.is.at < end) {
        let Some(impact) = Impact::of(fault.is) else { continue };
        let at = fault.is.at.max(begin);
        let has_recovered = |bound: Bound| at >= bound.adapted.max(current.from + bound.pause);
        // Where some masters are slower than others, the successor of a silent leader may have to hand over in turn.
        let is_steady = current.bound.is_ok_and(has_recovered) && state.is_uniform();
        let is_plain_failure = is_steady && !fault.is.ended && matches!(impact, Impact::Silences);
        state.apply(*fault, impact);
        let adapted = if is_plain_failure { at } else { at + ADAPTATION };
        let next = state.period(at, adapted, Some(fault.line));
        current.to = at;
        periods.push(std::mem::replace(&mut current, next));
    }
    current.to = end;
    periods.push(current);
    periods.retain(|period| period.from < period.to);
    periods
}

impl<'a> State<'a> {
    fn apply(&mut self, fault: At<'a, FaultRecord>, impact: Impact) {
        let targets = fault.is.targets.iter().map(String::as_str);
        match (fault.is.kind, fault.is.ended) {
            (FaultKind::AddMember, false) => {
                self.members += 1;
                self.removed = &self.removed - &targets.collect();
            }
            (FaultKind::RemoveMember, true) => {
                self.members = self.members.saturating_sub(1);
                self.removed.extend(targets);
            }
            _ => {}
        }
        match fault.is.ended {
            true => self.active.remove(&fault.is.number),
            false => self.active.insert(fault.is.number, (fault, impact)),
        };
    }

    /// Whether all masters that are up have the same conditions.
    fn is_uniform(&self) -> bool {
        self.active.values().all(|(_, impact)| match impact {
            Impact::Degrades(conditions) => conditions.everywhere,
            _ => true,
        })
    }

    fn period(&self, from: Micros, adapted: Micros, change: Option<usize>) -> Period {
        let lines = self.active.values().map(|(fault, _)| fault.line);
        Period {
            from,
            to: from,
            faults: lines.chain(change).collect(),
            bound: self.bound(adapted),
        }
    }

    fn bound(&self, adapted: Micros) -> Result<Bound, &'static str> {
        let mut topology = Topology::default();
        let mut slow = Vec::new();
        let is_paused = self
            .active
            .values()
            .any(|(_, it)| matches!(it, Impact::PausesAutopilot));
        let mut is_unsteady = self.baseline.fixed_timers || self.baseline.erratic;
        for (fault, impact) in self.active.values() {
            let targets = fault.is.targets.iter().map(String::as_str);
            match impact {
                Impact::Unknown => return Err(UNSUPPORTED_CONDITIONS),
                Impact::Degrades(it) if self.baseline.fixed_timers || (it.erratic && it.everywhere) => {
                    return Err(UNSUPPORTED_CONDITIONS);
                }
                Impact::Degrades(it) if is_paused && (it.erratic || it.hangs) => return Err(UNSUPPORTED_CONDITIONS),
                Impact::Momentary | Impact::PausesAutopilot => {}
                Impact::Silences | Impact::Stops => topology.unusable.extend(targets),
                Impact::Reconfigures => {
                    is_unsteady = true;
                    topology.unusable.extend(targets);
                }
                Impact::Degrades(conditions) => {
                    is_unsteady |= conditions.erratic;
                    let cut = conditions.cut.iter().map(|(from, to)| (from.as_str(), to.as_str()));
                    topology.cut.extend(cut);
                    if conditions.erratic || conditions.hangs {
                        topology.unusable.extend(targets);
                    } else if conditions.cut.is_empty() {
                        slow.push((conditions, targets));
                    }
                }
            }
        }
        if !self.has_majority(&topology) {
            return Err(NO_MAJORITY);
        }
        let cost = |round_trip: Micros, sync: Micros| 10 * round_trip + 5 * sync;
        let (mut round_trip, mut sync) = (self.baseline.round_trip, self.baseline.sync);
        slow.sort_by_key(|(conditions, _)| std::cmp::Reverse(cost(conditions.round_trip, conditions.sync)));
        for (conditions, targets) in slow {
            let mut without = topology.clone();
            without.unusable.extend(targets);
            if !conditions.everywhere && !is_paused && self.has_majority(&without) {
                topology = without;
            } else {
                round_trip += conditions.round_trip;
                sync += conditions.sync;
            }
        }
        let fallback = if is_unsteady { ADAPTATION } else { 0 };
        Ok(Bound {
            round_trip,
            sync,
            pause: DETECTION + cost(round_trip, sync) + self.slack + fallback,
            adapted: adapted - fallback.min(adapted),
        })
    }

    /// Whether there is a group of usable masters in which each reaches, in both directions, enough others to make a majority.
    /// The one with the most complete log can then be elected. One master alone with such links is not enough: its log may
    /// be behind, and Raft then elects nobody.
    fn has_majority(&self, topology: &Topology<'_>) -> bool {
        let on_cut_links = topology.cut.iter().flat_map(|(from, to)| [*from, *to]);
        let mut group: BTreeSet<&str> = on_cut_links.chain(topology.unusable.iter().copied()).collect();
        group.retain(|host| !self.removed.contains(host));
        // Members that no fault names reach every other one.
        let unaffected = self.members.saturating_sub(group.len());
        group.retain(|host| !topology.unusable.contains(host));
        let majority = self.members / 2 + 1;
        loop {
            let reached = |host: &str| unaffected + group.iter().filter(|other| topology.links(host, other)).count();
            match group.iter().copied().find(|host| reached(host) < majority) {
                Some(host) => group.remove(host),
                None => return unaffected + group.len() >= majority,
            };
        }
    }
}

/// The masters and directions that do not work.
#[derive(Clone, Debug, Default)]
struct Topology<'a> {
    unusable: BTreeSet<&'a str>,
    cut: BTreeSet<(&'a str, &'a str)>,
}

impl Topology<'_> {
    fn links(&self, a: &str, b: &str) -> bool {
        !self.cut.contains(&(a, b)) && !self.cut.contains(&(b, a))
    }
}
