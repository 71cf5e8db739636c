//! What a seed decides before a run begins: the topology, who uses the cluster, and every fault.
//!
//! Defects show where faults meet each other and the load. So in most seeds the timeouts of minutes are cut to seconds.

mod faults;
mod topology;

use std::ops::Range;
use std::time::Duration;

use chaos::fault::FaultKind;
use chaos::lifecycle::{Operation, Settings};
use chaos::workload::Workload;

pub(crate) use self::faults::{Fault, Span, Tempo, kinds_or_all};
pub(crate) use self::topology::{Hosts, Topology};
use crate::cluster::millis;
use crate::network::HostId;
use crate::random;

/// How many times faster than in a real cluster hollow agents and clients retry.
pub(crate) const PACE: u32 = 5;
/// Seeds of a hundred with hollow agents and workloads, without and beside real agents.
const WORKLOADS_PERCENT: (usize, usize) = (70, 15);
/// What uses the cluster beside tasks, with how many seeds of a hundred have it.
const COMPANIONS: [(Workload, usize); 6] = [
    (Workload::Frameworks, 45),
    (Workload::Events, 45),
    (Workload::Registers, 45),
    (Workload::Reservations, 20),
    (Workload::Volumes, 25),
    (Workload::Upkeep, 25),
];
/// Seeds of a hundred whose masters have the ZooKeeper store, and how many of those run each of its workloads.
const STORE_PERCENT: usize = 30;
const ZK_WORKLOAD_PERCENT: usize = 60;
/// Seeds of a hundred whose cluster takes over the state of another one, and whose tasks die when their agent is away.
const IMPORTS_PERCENT: usize = 10;
const WITHOUT_CHECKPOINT_PERCENT: usize = 10;
/// Seeds of a hundred with real agents in which those authenticate.
const TICKETS_PERCENT: usize = 60;

/// Seeds of a hundred that have explicit Raft timers, and which ones.
const EXPLICIT_TIMERS_PERCENT: usize = 10;
const EXPLICIT_TIMERS: [[u64; 3]; 3] = [[30, 100, 200], [50, 150, 300], [100, 300, 600]];
/// Load of a seed that is not brief.
const LONG_LOAD: f64 = 0.1;

/// What uses the real agents.
#[derive(Clone, Debug)]
pub(crate) enum RealAgents {
    None,
    /// The operator and the frameworks of routine operations.
    Operated(Box<Settings>),
    /// One framework whose tasks must survive, with the product's own timeouts. A single partial failure may come first.
    Canary(Option<chaos::partial::Settings>),
}

/// Everything about a run that is decided before it begins.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) topology: Topology,
    pub(crate) tempo: Tempo,
    pub(crate) real_agents: RealAgents,
    /// The heartbeat and the bounds of the election timeout; `None` for the defaults.
    pub(crate) timers: Option<[Duration; 3]>,
    /// Applied entries between two snapshots.
    pub(crate) snapshot_every: u64,
    /// Entries kept behind a snapshot.
    pub(crate) entries_kept: u64,
    /// Most time a message takes, microseconds.
    pub(crate) latency_max: u64,
    /// Most time a sync of a disk takes, microseconds.
    pub(crate) sync_max: u64,
    /// They run only with workloads.
    pub(crate) hollow_agents: usize,
    /// Updates sent ahead to a framework that has not read them.
    pub(crate) updates_ahead: usize,
    /// How much load there is, compared with what the workloads take for usual.
    pub(crate) load: f64,
    /// What uses the cluster.
    pub(crate) workloads: Vec<Workload>,
    /// The workloads of the ZooKeeper store, which is off if there are none.
    pub(crate) zk_workloads: Vec<Workload>,
    /// Whether the cluster begins with the state of another one.
    pub(crate) imports: bool,
    /// Whether the real agents authenticate, and return to the next leader with a ticket.
    pub(crate) has_tickets: bool,
    /// Whether tasks survive that their agent is away.
    pub(crate) checkpoint: bool,
    /// Length of the phase with faults, milliseconds.
    pub(crate) fault_phase: u64,
    /// In the order in which they are due.
    pub(crate) faults: Vec<Fault>,
}

impl Plan {
    /// The plan of a seed. `masters` overrides the voters that it draws; faults are drawn from `kinds`.
    pub(crate) fn of(seed: u64, masters: Option<usize>, kinds: &[FaultKind]) -> Plan {
        let mut random = random::stream(seed, "plan");
        let mut topology = Topology::draw(seed, masters);
        let (real_agents, count) = match random.between(1, 100) {
            1..=25 => (
                RealAgents::Operated(operations(seed, topology.has_relays).into()),
                *random.one_of(&[1, 2, 2]),
            ),
            26..=37 => (RealAgents::Canary(crate::partial::trial(seed, &topology, 3)), 3),
            _ => (RealAgents::None, 0),
        };
        topology.agents = count;
        let tempo = Tempo::draw(&mut random, &topology, &real_agents);
        let has_timers = tempo == Tempo::Brief && random.percent(EXPLICIT_TIMERS_PERCENT);
        let mut plan = Plan {
            seed,
            topology,
            tempo,
            real_agents,
            timers: has_timers.then(|| random.one_of(&EXPLICIT_TIMERS).map(millis)),
            snapshot_every: *random.one_of(&[10, 30, 100, 400, 50_000]),
            entries_kept: *random.one_of(&[0, 5, 30]),
            latency_max: *random.one_of(&[2_000, 5_000, 15_000]),
            sync_max: *random.one_of(&[500, 2_000, 8_000, 25_000]),
            hollow_agents: *random.one_of(&[1, 2, 3]),
            updates_ahead: *random.one_of(&[1, 4, 8_192]),
            load: if tempo == Tempo::Brief {
                *random.one_of(&[0.3, 0.6, 1.2])
            } else {
                LONG_LOAD
            },
            workloads: Vec::new(),
            zk_workloads: Vec::new(),
            imports: false,
            has_tickets: count > 0 && random::stream(seed, "tickets").percent(TICKETS_PERCENT),
            checkpoint: !random.percent(WITHOUT_CHECKPOINT_PERCENT),
            fault_phase: 0,
            faults: Vec::new(),
        };
        if random.percent(if count == 0 {
            WORKLOADS_PERCENT.0
        } else {
            WORKLOADS_PERCENT.1
        }) {
            let companions = COMPANIONS.iter().filter(|(_, percent)| random.percent(*percent));
            plan.workloads = [Workload::Tasks]
                .into_iter()
                .chain(companions.map(|(workload, _)| *workload))
                .collect();
            // It would overwrite the operator's maintenance schedule.
            plan.workloads
                .retain(|workload| *workload != Workload::Upkeep || count == 0);
            plan.zk_workloads = zk_workloads(seed);
            plan.imports = count == 0 && random.percent(IMPORTS_PERCENT);
        }
        (plan.faults, plan.fault_phase) = faults::draw(&plan, kinds);
        if plan.has_fault(FaultKind::ReplaceAllMasters) {
            plan.topology.idle += plan.topology.voters;
        }
        plan
    }

    pub(crate) fn hosts(&self) -> Hosts {
        self.topology.hosts()
    }

    pub(crate) fn has_fault(&self, kind: FaultKind) -> bool {
        self.faults.iter().any(|fault| fault.kind == kind)
    }

    /// The machines in the `--master` of the real agents and of the canary. Where these always run, and masters only move in
    /// order, they have to learn the others.
    pub(crate) fn configured_masters(&self) -> Range<HostId> {
        let abrupt = [FaultKind::ForgottenProcess, FaultKind::Restore, FaultKind::RemoveMember];
        match self.real_agents {
            RealAgents::Canary(_) if !abrupt.into_iter().any(|kind| self.has_fault(kind)) => 0..self.topology.members(),
            _ => self.hosts().machines,
        }
    }

    /// Whether its faults may last longer than the cluster takes to adapt.
    pub(crate) fn is_long(&self) -> bool {
        self.tempo != Tempo::Brief
    }

    pub(crate) fn operations(&self) -> Option<&Settings> {
        match &self.real_agents {
            RealAgents::Operated(settings) => Some(settings),
            _ => None,
        }
    }

    pub(crate) fn trial(&self) -> Option<&chaos::partial::Settings> {
        match &self.real_agents {
            RealAgents::Canary(trial) => trial.as_ref(),
            _ => None,
        }
    }

    /// How long a master may sleep, in microseconds. A voter waits 5 ms for the others' replies when the leader is dead.
    pub(crate) fn master_sleep_max(&self) -> u64 {
        self.latency_max.min(8_000)
    }

    /// Leaves out every fault that is not named.
    pub(crate) fn keep_only(&mut self, numbers: &[u64]) {
        self.faults.retain(|fault| numbers.contains(&fault.number));
    }
}

fn operations(seed: u64, has_relays: bool) -> Settings {
    let mut random = random::stream(seed, "lifecycle");
    let mut settings = Settings::new(seed);
    settings.frameworks = *random.one_of(&[1, 2, 2, 3]);
    settings.has_relays = has_relays;
    // The simulated network takes 0 for any port.
    settings.ports = || 0;
    if random.percent(50) {
        settings.operations = (0..random.between(2, 5))
            .map(|_| *random.one_of(Operation::ALL))
            .collect();
    }
    settings.warm_up = millis(2_500);
    settings.operation_pause = millis(*random.one_of(&[400, 800, 1_500]));
    settings.launch_pause = millis(*random.one_of(&[500, 1_000, 2_000]));
    settings.hold = millis(2_500);
    settings.absence = (millis(4_000), millis(8_000));
    settings.failover_timeout = millis(4_000);
    settings.poll = millis(300);
    // Enough for the backoff that an update reaches in so short a run, and for the master's follow-up.
    settings.bound = Duration::from_secs(150);
    settings
}

fn zk_workloads(seed: u64) -> Vec<Workload> {
    let mut random = random::stream(seed, "zookeeper");
    let has_store = random.percent(STORE_PERCENT);
    let all = Workload::ALL.iter().copied().filter(|it| it.needs_store());
    all.filter(|_| has_store && random.percent(ZK_WORKLOAD_PERCENT))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_meets_every_workload_and_every_size_of_cluster() {
        let kinds = kinds_or_all(&[]);
        let plans = Vec::from_iter((0..3_000).map(|seed| Plan::of(seed, None, &kinds)));
        for kind in kinds {
            let plans = Vec::from_iter(
                plans
                    .iter()
                    .filter(|plan| plan.faults.iter().any(|fault| fault.kind == kind)),
            );
            for (workload, _) in COMPANIONS {
                assert!(
                    plans.iter().any(|plan| plan.workloads.contains(&workload)),
                    "{kind} {workload}"
                );
            }
            for voters in [1, 3, 5] {
                assert!(
                    plans.iter().any(|plan| plan.topology.voters == voters),
                    "{kind} {voters}"
                );
            }
            assert!(plans.iter().any(|plan| plan.operations().is_some()), "{kind}");
        }
    }

    #[test]
    fn only_the_selected_faults_are_drawn() {
        let kinds = [FaultKind::OldImage, FaultKind::Restore];
        let faults = Vec::from_iter((0..300).flat_map(|seed| Plan::of(seed, None, &kinds).faults));
        assert!(!faults.is_empty() && faults.iter().all(|fault| kinds.contains(&fault.kind)));
    }
}
