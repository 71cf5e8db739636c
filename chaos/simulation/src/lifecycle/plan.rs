//! What a lifecycle seed decides beyond an ordinary one.
//!
//! Agents always have their default timeouts. Those of the masters, and the operator's pace, are shorter in most seeds,
//! so that more happens in the same simulated time.

use std::time::Duration;

use chaos::fault::FaultKind;
use chaos::lifecycle::{Operation, Settings};

use crate::cluster::millis;
use crate::random::Random;

/// Seeds from this one on are lifecycle seeds.
pub(crate) const FIRST_SEED: u64 = 1_000_000;

/// Seeds of a hundred whose masters have the default timeouts for agents.
const DEFAULT_TIMEOUTS_PERCENT: u64 = 3;
/// Seeds of a hundred that repeat a few operations instead of drawing from all.
const FEW_OPERATIONS_PERCENT: u64 = 50;

/// Seeds of a hundred whose masters are relays.
const RELAYS_PERCENT: u64 = 5;

/// Faults that need no second master.
const OF_ONE_MASTER: &[FaultKind] = &[
    FaultKind::Kill,
    FaultKind::Stop,
    FaultKind::Pause,
    FaultKind::PartitionClients,
    FaultKind::AgentPause,
    FaultKind::Reset,
    FaultKind::ClockJump,
    FaultKind::ClockSkew,
    FaultKind::Snapshot,
    FaultKind::DiskLost,
    FaultKind::DiskFull,
    FaultKind::DiskSlow,
];

/// The faults of `kinds` that apply. The operator kills agents and schedulers itself.
pub(crate) fn fault_kinds(kinds: &[FaultKind], masters: usize) -> Vec<FaultKind> {
    let applies = |kind: &FaultKind| match masters {
        1 => OF_ONE_MASTER.contains(kind),
        _ => !matches!(kind, FaultKind::AgentKill | FaultKind::FrameworkKill),
    };
    kinds.iter().copied().filter(applies).collect()
}

#[derive(Clone, Debug)]
pub(crate) struct LifecyclePlan {
    pub(crate) settings: Settings,
    pub(crate) has_default_timeouts: bool,
    /// Length of the phase with faults and operations.
    pub(crate) duration: Duration,
}

impl LifecyclePlan {
    pub(crate) fn of(seed: u64) -> LifecyclePlan {
        let mut random = Random::of(seed, "lifecycle");
        let mut settings = Settings::new(seed);
        settings.frameworks = *random.one_of(&[1, 2, 2, 3]);
        settings.has_relays = Random::of(seed, "relays").percent(RELAYS_PERCENT);
        // A function of the simulated network, which takes 0 for any port.
        settings.ports = || 0;
        if random.percent(FEW_OPERATIONS_PERCENT) {
            settings.operations = (0..random.between(2, 5))
                .map(|_| *random.one_of(Operation::ALL))
                .collect();
        }
        let has_default_timeouts = random.percent(DEFAULT_TIMEOUTS_PERCENT);
        let mut duration = Duration::from_secs(100);
        if !has_default_timeouts {
            duration = millis(*random.one_of(&[6_000, 10_000, 16_000]));
            settings.warm_up = millis(2_500);
            settings.operation_pause = millis(*random.one_of(&[400, 800, 1_500]));
            settings.launch_pause = millis(*random.one_of(&[500, 1_000, 2_000]));
            settings.hold = millis(2_500);
            settings.absence = (millis(4_000), millis(8_000));
            settings.failover_timeout = millis(4_000);
            settings.poll = millis(300);
            // Enough for the backoff that an update reaches in so short a run, and for the master's follow-up.
            settings.bound = Duration::from_secs(150);
        }
        LifecyclePlan {
            settings,
            has_default_timeouts,
            duration,
        }
    }

    /// The masters' timeouts for agents.
    pub(crate) fn timeouts(&self, mut config: master_server::MasterConfig) -> master_server::MasterConfig {
        if self.has_default_timeouts {
            return config;
        }

        config.agent_ping_timeout = millis(1_000);
        config.max_agent_ping_timeouts = 3;
        config.agent_reregister_timeout = millis(5_000);
        config.allocation_interval = millis(300);
        config
    }
}
