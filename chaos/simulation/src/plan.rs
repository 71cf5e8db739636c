//! What a seed decides before a run begins: how large the cluster is, its timers, who uses it, and every fault.
//!
//! A run is short and full: what finds defects is that faults meet each other and the load, not that time goes by. So every
//! wait is shorter than in a real cluster ([`PACE`]), and a seed does not try everything there is, but some of it more often
//! (Groce et al. 2012, "Swarm testing").
//!
//! Liveness needs time, though: a limping leader has 10 s to hand over. So some seeds are long, with little load and few faults
//! that last.

use chaos::fault::FaultKind;
use chaos::workload::{Workload, ZkWorkload};
use serde::{Deserialize, Serialize};

use crate::lifecycle::{self, LifecyclePlan};
use crate::partial;
use crate::random::Random;

/// How many times faster than in a real cluster agents and clients wait and repeat.
pub(crate) const PACE: u32 = 5;
/// Lengths of the phase with faults, milliseconds.
const FAULT_PHASES: [u64; 3] = [2_500, 4_000, 7_000];
/// The last fault begins so long before the end of the phase, milliseconds.
const LAST_FAULT: u64 = 500;
/// Faults of one run.
const FAULTS_MIN: u64 = 4;
const FAULTS_MAX: u64 = 12;
/// Of more kinds of faults than this half of the seeds draw so many at most.
const KINDS_MAX: usize = 6;
/// What uses the cluster beside tasks, with how many seeds of a hundred have it.
const COMPANIONS: [(Workload, u64); 6] = [
    (Workload::Frameworks, 45),
    (Workload::Events, 45),
    (Workload::Registers, 45),
    (Workload::Reservations, 20),
    (Workload::Volumes, 25),
    (Workload::Upkeep, 25),
];
/// Seeds of a hundred whose masters have the ZooKeeper store, and how many of those run each of its workloads.
const STORE_PERCENT: u64 = 30;
const ZK_WORKLOAD_PERCENT: u64 = 60;
/// Seeds of a hundred whose cluster takes over the state of another one, and whose tasks die when their agent is away.
const IMPORTS_PERCENT: u64 = 10;
const WITHOUT_CHECKPOINT_PERCENT: u64 = 10;

/// Seeds of a hundred that have explicit Raft timers, and which ones. All others have the defaults.
const EXPLICIT_TIMERS_PERCENT: u64 = 30;
const EXPLICIT_TIMERS: [(u64, u64, u64); 3] = [(30, 100, 200), (50, 150, 300), (100, 300, 600)];
/// Seeds of a hundred with default timers that are long.
const LONG_PERCENT: u64 = 30;
/// Load of a long seed.
const LONG_LOAD: f64 = 0.1;
/// Milliseconds after a change from which the liveness check expects the cluster to have adapted.
const ADAPTED: u64 = 10_500;
/// Conditions under which a long seed may bootstrap, with how many seeds of a hundred do.
const THROUGHOUT: [(FaultKind, u64); 3] = [(FaultKind::Delay, 50), (FaultKind::DiskSlow, 30), (FaultKind::Loss, 15)];
/// Faults of long seeds; one that is listed twice is drawn twice as often.
const LASTING: &[FaultKind] = &[
    FaultKind::Delay,
    FaultKind::Delay,
    FaultKind::DiskSlow,
    FaultKind::DiskSlow,
    FaultKind::Loss,
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Partition,
    FaultKind::Partition,
    FaultKind::PartitionOneWay,
    FaultKind::PartitionRing,
    FaultKind::PartitionMajorityRing,
    FaultKind::ReplaceMember,
];

/// Lifecycle seeds of a hundred with one master, and with the default Raft timers in place of the ones below.
const ONE_MASTER_PERCENT: u64 = 75;
const LIFECYCLE_DEFAULT_TIMERS_PERCENT: u64 = 5;
const LIFECYCLE_TIMERS: Timers = Timers {
    heartbeat: 250,
    election_min: 600,
    election_max: 1_200,
};
/// Faults of one lifecycle seed, beside the operator's actions.
const LIFECYCLE_FAULTS_MAX: u64 = 6;
const PARTIAL_FIVE_MASTERS_PERCENT: u64 = 10;

/// Faults that this simulator injects. All that [`FaultKind::in_simulation`] names, or a test fails.
pub(crate) fn injectable() -> Vec<FaultKind> {
    FaultKind::ALL
        .iter()
        .copied()
        .filter(|kind| kind.in_simulation())
        .collect()
}

/// The kinds that were asked for; all if none was.
pub(crate) fn kinds_or_all(asked: &[FaultKind]) -> Vec<FaultKind> {
    match asked.is_empty() {
        true => injectable(),
        false => asked.to_vec(),
    }
}

/// How long a fault is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Span {
    /// From before the bootstrap until everything is repaired.
    Throughout,
    /// Longer than the cluster may take to adapt.
    Lasting,
    /// A few seconds at most.
    Brief,
}

/// One fault, before anybody knows who leads: the rest follows from `entropy` when it begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fault {
    /// Number in the run.
    pub(crate) number: u64,
    /// What kind.
    pub(crate) kind: FaultKind,
    /// When it begins, milliseconds after the phase did.
    pub(crate) at: u64,
    /// How long it lasts, milliseconds.
    pub(crate) lasts: u64,
    /// Whether it is brief or lasts.
    pub(crate) span: Span,
    /// From which targets and amounts follow.
    pub(crate) entropy: u64,
}

/// Raft timers, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timers {
    /// Between two heartbeats.
    pub(crate) heartbeat: u64,
    /// Lower bound of the election timeout.
    pub(crate) election_min: u64,
    /// Upper bound.
    pub(crate) election_max: u64,
}

/// Everything about a run that is decided before it begins.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// From which all of it follows.
    pub(crate) seed: u64,
    /// Masters at the beginning.
    pub(crate) masters: usize,
    /// Explicit Raft timers; `None` for the defaults.
    pub(crate) timers: Option<Timers>,
    /// Applied entries between two snapshots.
    pub(crate) snapshot_every: u64,
    /// Entries kept behind a snapshot.
    pub(crate) entries_kept: u64,
    /// Most time a message takes, microseconds.
    pub(crate) latency_max: u64,
    /// Most time a sync of a disk takes, microseconds.
    pub(crate) sync_max: u64,
    /// Agents.
    pub(crate) agents: usize,
    /// Updates sent ahead to a framework that has not read them.
    pub(crate) updates_ahead: usize,
    /// How much load there is, compared with what the workloads take for usual.
    pub(crate) load: f64,
    /// What uses the cluster.
    pub(crate) workloads: Vec<Workload>,
    /// The workloads of the ZooKeeper store, which is off if there are none.
    pub(crate) zk_workloads: Vec<ZkWorkload>,
    /// Whether the cluster begins with the state of another one.
    pub(crate) imports: bool,
    /// Whether tasks survive that their agent is away.
    pub(crate) checkpoint: bool,
    /// Length of the phase with faults, milliseconds.
    pub(crate) fault_phase: u64,
    /// The faults, in the order in which they begin.
    pub(crate) faults: Vec<Fault>,
    /// Present if real agents and an operator replace the hollow agents and the workloads.
    pub(crate) lifecycle: Option<LifecyclePlan>,
    /// Present if partial failures replace the faults and that operator.
    pub(crate) partial: Option<chaos::partial::Settings>,
}

impl Plan {
    /// The plan of a seed. `masters` overrides what it draws; faults are drawn from `kinds`.
    pub(crate) fn of(seed: u64, masters: Option<usize>, kinds: &[FaultKind]) -> Plan {
        let mut random = Random::of(seed, "plan");
        let drawn = if random.percent(70) { 3 } else { 5 };
        let (heartbeat, election_min, election_max) = *random.one_of(&EXPLICIT_TIMERS);
        let timers = random.percent(EXPLICIT_TIMERS_PERCENT).then_some(Timers {
            heartbeat,
            election_min,
            election_max,
        });
        let mut plan = Plan {
            seed,
            masters: masters.unwrap_or(drawn),
            timers,
            snapshot_every: *random.one_of(&[10, 30, 100, 400]),
            entries_kept: *random.one_of(&[0, 5, 30]),
            latency_max: *random.one_of(&[2_000, 5_000, 15_000]),
            sync_max: *random.one_of(&[500, 2_000, 8_000, 25_000]),
            agents: usize::try_from(random.between(1, 3)).unwrap_or(1),
            updates_ahead: *random.one_of(&[1, 4, 8_192]),
            load: *random.one_of(&[0.3, 0.6, 1.2]),
            workloads: vec![Workload::Tasks],
            zk_workloads: zk_workloads(seed),
            imports: random.percent(IMPORTS_PERCENT),
            checkpoint: !random.percent(WITHOUT_CHECKPOINT_PERCENT),
            fault_phase: *random.one_of(&FAULT_PHASES),
            faults: Vec::new(),
            lifecycle: None,
            partial: None,
        };
        if seed >= partial::FIRST_SEED {
            plan.make_partial(&mut random, masters);
            return plan;
        }
        if seed >= lifecycle::FIRST_SEED {
            plan.make_lifecycle(&mut random, masters, kinds);
            return plan;
        }
        let companions = COMPANIONS.iter().filter(|(_, percent)| random.percent(*percent));
        plan.workloads.extend(companions.map(|(workload, _)| *workload));
        let lasting: Vec<FaultKind> = LASTING.iter().copied().filter(|kind| kinds.contains(kind)).collect();
        if timers.is_none() && !lasting.is_empty() && random.percent(LONG_PERCENT) {
            plan.lengthen(&mut random, &lasting);
            return plan;
        }
        let count = random.between(FAULTS_MIN, FAULTS_MAX);
        let kinds = some(&mut random, kinds);
        if !kinds.is_empty() {
            let fault = |number| fault(seed, number, &kinds, plan.fault_phase);
            plan.faults = (0..count).map(fault).collect();
            plan.faults.sort_by_key(|fault| (fault.at, fault.number));
        }
        plan
    }

    /// Makes it a lifecycle run. It lasts many times longer than others, so most have few masters and slow heartbeats.
    fn make_lifecycle(&mut self, random: &mut Random, masters: Option<usize>, kinds: &[FaultKind]) {
        let lifecycle = LifecyclePlan::of(self.seed);
        // With relays the odds are reversed, because failovers are their purpose.
        let has_one_master = random.percent(ONE_MASTER_PERCENT) != lifecycle.settings.has_relays;
        self.masters = masters.unwrap_or(if has_one_master { 1 } else { 3 });
        self.timers = (!random.percent(LIFECYCLE_DEFAULT_TIMERS_PERCENT)).then_some(LIFECYCLE_TIMERS);
        self.agents = *random.one_of(&[1, 2, 2]);
        self.imports = false;
        self.workloads.clear();
        self.zk_workloads.clear();
        self.fault_phase = u64::try_from(lifecycle.duration.as_millis()).unwrap_or(u64::MAX);
        self.lifecycle = Some(lifecycle);
        let kinds = some(random, &lifecycle::fault_kinds(kinds, self.masters));
        if !kinds.is_empty() {
            let fault = |number| fault(self.seed, number, &kinds, self.fault_phase);
            self.faults = (0..random.between(0, LIFECYCLE_FAULTS_MAX)).map(fault).collect();
            self.faults.sort_by_key(|fault| (fault.at, fault.number));
        }
    }

    /// Makes it a partial run: the machines of a lifecycle run, with default timeouts for agents.
    fn make_partial(&mut self, random: &mut Random, masters: Option<usize>) {
        let masters = masters.unwrap_or(if random.percent(PARTIAL_FIVE_MASTERS_PERCENT) {
            5
        } else {
            3
        });
        self.make_lifecycle(random, Some(masters), &[]);
        self.lifecycle.iter_mut().for_each(|it| it.has_default_timeouts = true);
        self.agents = *random.one_of(&[3, 3, 3, 4]);
        self.partial = Some(partial::settings(self.seed, masters, self.agents));
    }

    /// Makes it a long run: conditions from the start, then one or two faults that last.
    fn lengthen(&mut self, random: &mut Random, kinds: &[FaultKind]) {
        let mut drawn = Vec::new();
        for (kind, percent) in THROUGHOUT {
            if kinds.contains(&kind) && random.percent(percent) {
                drawn.push((kind, Span::Throughout, 0, 0));
            }
        }
        let mut at = random.between(0, 1_000) + if random.percent(60) { ADAPTED } else { 0 };
        for _ in 0..random.between(1, 2) {
            let lasts = ADAPTED + random.between(1_500, 8_000);
            drawn.push((*random.one_of(kinds), Span::Lasting, at, lasts));
            // The next one begins once the cluster has adapted to this one, and outlasts it.
            at += ADAPTED + random.between(0, 1_000);
        }
        let phase = drawn.iter().map(|(_, _, at, lasts)| at + lasts).max().unwrap_or(0);
        let fault = |((kind, span, at, lasts), number)| Fault {
            number,
            kind,
            at,
            lasts: if span == Span::Throughout { phase } else { lasts },
            span,
            entropy: random.next(),
        };
        self.faults = drawn.into_iter().zip(0..).map(fault).collect();
        self.fault_phase = phase;
        self.load = LONG_LOAD;
    }

    /// Whether its faults last longer than the cluster may take to adapt.
    pub(crate) fn is_long(&self) -> bool {
        self.faults.iter().any(|fault| fault.span != Span::Brief)
    }

    /// Leaves out every fault that is not named.
    pub(crate) fn keep_only(&mut self, numbers: &[u64]) {
        self.faults.retain(|fault| numbers.contains(&fault.number));
    }
}

fn zk_workloads(seed: u64) -> Vec<ZkWorkload> {
    let mut random = Random::of(seed, "zookeeper");
    let has_store = random.percent(STORE_PERCENT);
    let all = ZkWorkload::ALL.iter().copied();
    all.filter(|_| has_store && random.percent(ZK_WORKLOAD_PERCENT))
        .collect()
}

/// All of them, or, of many, in half of all cases a few that come again and again.
fn some(random: &mut Random, kinds: &[FaultKind]) -> Vec<FaultKind> {
    let mut left = kinds.to_vec();
    if kinds.len() > KINDS_MAX && random.percent(50) {
        let count = usize::try_from(random.between(2, KINDS_MAX as u64)).unwrap_or(KINDS_MAX);
        while left.len() > count {
            let out = random.next() % left.len() as u64;
            left.swap_remove(usize::try_from(out).unwrap_or(0));
        }
    }
    left
}

/// Each fault has a stream of its own, so that leaving one out changes no other.
fn fault(seed: u64, number: u64, kinds: &[FaultKind], phase: u64) -> Fault {
    let mut random = Random::of(seed, &format!("fault/{number}"));
    let lasts = match random.next() % 4 {
        0 => random.between(20, 200),
        1 | 2 => random.between(200, 1_200),
        _ => random.between(1_200, 4_000),
    };
    Fault {
        number,
        kind: *random.one_of(kinds),
        at: random.between(0, phase - LAST_FAULT),
        lasts,
        span: Span::Brief,
        entropy: random.next(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_faults_out_changes_no_other() {
        let whole = Plan::of(7, None, &injectable());
        let last = whole.faults.last().unwrap();
        let number = last.number;
        let mut small = Plan::of(7, None, &injectable());
        small.keep_only(&[number]);
        assert_eq!(small.faults, std::slice::from_ref(last));
        assert_eq!(
            (small.masters, small.snapshot_every),
            (whole.masters, whole.snapshot_every)
        );
    }

    #[test]
    fn every_workload_runs_in_some_seed_and_few_kinds_are_all_drawn_from() {
        let plans: Vec<Plan> = (0..200).map(|seed| Plan::of(seed, None, &injectable())).collect();
        for (workload, _) in COMPANIONS {
            assert!(
                plans.iter().any(|plan| plan.workloads.contains(&workload)),
                "{workload}"
            );
        }
        assert!(plans.iter().any(|plan| plan.imports) && plans.iter().any(|plan| !plan.checkpoint));
        let few = [FaultKind::Kill, FaultKind::Transfer];
        assert_eq!(some(&mut Random::of(1, "x"), &few), few);
    }

    #[test]
    fn most_seeds_have_default_timers_and_only_those_get_lasting_conditions() {
        let plans: Vec<Plan> = (0..500).map(|seed| Plan::of(seed, None, &injectable())).collect();
        let (default, explicit): (Vec<&Plan>, Vec<&Plan>) = plans.iter().partition(|plan| plan.timers.is_none());
        assert!(default.len() > explicit.len() && !explicit.is_empty());
        let has = |plans: &[&Plan], span| {
            plans
                .iter()
                .flat_map(|plan| &plan.faults)
                .any(|fault| fault.span == span)
        };
        for span in [Span::Throughout, Span::Lasting] {
            assert!(has(&default, span) && !has(&explicit, span), "{span:?}");
        }
    }

    #[test]
    fn every_fault_that_a_simulator_can_inject_is_drawn_by_some_seed() {
        let drawn: std::collections::BTreeSet<FaultKind> = (0..500)
            .flat_map(|seed| Plan::of(seed, None, &injectable()).faults)
            .map(|fault| fault.kind)
            .collect();
        assert_eq!(drawn.into_iter().collect::<Vec<_>>(), injectable());
    }
}
