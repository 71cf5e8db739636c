//! The product's mechanisms and the classes of faults, and which of them have met in a run.

use std::collections::BTreeMap;

use chaos::fault::{AnyFault, FaultKind};
use serde::{Deserialize, Serialize};

use crate::coverage::Counters;
use crate::guarantees::SEEDS;
use crate::plan::Plan;
use crate::time::{SECOND, now_micros};

/// Two mechanisms have met if they were at work within this time of each other.
const WINDOW: u64 = SECOND;
/// The beginning of the names of the pairs' counters.
const MET: &str = "met/";

macro_rules! mechanisms {
    ($($kind:ident = $name:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub(crate) enum Mechanism { $($kind,)* }

        const NAMES: &[&str] = &[$($name,)*];
    };
}

mechanisms! {
    Election = "election",
    Handover = "handover",
    Repair = "repair",
    Scrub = "scrub",
    Snapshot = "snapshot",
    SnapshotTransfer = "snapshot-transfer",
    Promotion = "promotion",
    Swap = "swap",
    Removal = "removal",
    Restore = "restore",
    VersionRaise = "version-raise",
    Control = "hold-or-pause",
    Restart = "restart",
    PowerLoss = "power-loss",
    Pause = "paused-process",
    Partition = "partition",
    BadLink = "bad-link",
    Partial = "partial-failure",
    DiskFault = "disk-fault",
    Damage = "damage",
    Clock = "clock-fault",
    Mistake = "mistake",
    AgentFault = "agent-or-framework-fault",
}

/// Those at whose steps faults strike.
pub(crate) const TRIGGERS: [Mechanism; 8] = {
    use Mechanism as M;
    [
        M::Election,
        M::Handover,
        M::Repair,
        M::Snapshot,
        M::SnapshotTransfer,
        M::Promotion,
        M::Swap,
        M::Restore,
    ]
};

impl Mechanism {
    pub(crate) fn name(self) -> &'static str {
        NAMES[self as usize]
    }

    /// The class of a fault. `None` for a request, which counts when the product acts on it.
    pub(crate) fn of(fault: AnyFault) -> Option<Mechanism> {
        use {AnyFault as F, FaultKind as K, Mechanism as M};
        Some(match fault {
            F::Basic(K::AddMember | K::RemoveMember | K::ReplaceMember | K::Transfer | K::Snapshot)
            | F::Restore
            | F::ReplaceAllMasters => {
                return None;
            }
            F::Basic(K::Kill | K::KillAll | K::Stop | K::Upgrade) => M::Restart,
            F::Basic(K::DiskLost) | F::HostOutage => M::PowerLoss,
            F::Basic(K::Pause) => M::Pause,
            F::Basic(K::Delay | K::Loss | K::Duplicate | K::Reorder | K::Reset) => M::BadLink,
            F::Basic(K::DiskError | K::DiskFull | K::DiskSlow) => M::DiskFault,
            F::Basic(K::Wipe | K::Corrupt) | F::DamagedEntries | F::LatentDamage | F::FlippedMemory => M::Damage,
            F::Basic(K::ClockJump | K::ClockSkew) => M::Clock,
            F::Basic(K::AgentKill | K::AgentPause | K::FrameworkKill) => M::AgentFault,
            F::Basic(_) | F::IsolatedMasters => M::Partition,
            F::Partial(_) => M::Partial,
            F::HoldVersion | F::PauseAutopilot => M::Control,
            _ => M::Mistake,
        })
    }

    /// Whether a run with these faults is likely to set it to work.
    pub(crate) fn may_follow(self, plan: &Plan, faults: &[AnyFault]) -> bool {
        use {FaultKind as K, Mechanism as M};
        let has = |kinds: &[K]| faults.iter().any(|fault| kinds.contains(&fault.recorded_as()));
        match self {
            M::Handover => has(&[K::Transfer, K::Stop, K::Upgrade, K::DiskFull, K::DiskSlow]),
            M::Repair => has(&[K::Wipe, K::Corrupt]),
            M::Snapshot => has(&[K::Snapshot]) || plan.snapshot_every <= 100,
            M::SnapshotTransfer => plan.snapshot_every <= 30 && plan.topology.members() > 1,
            M::Promotion => has(&[K::AddMember, K::ReplaceMember]),
            M::Swap => plan.topology.spares > 0 && plan.is_long(),
            M::Restore => faults.contains(&AnyFault::Restore),
            _ => true,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Meetings {
    last: [Option<u64>; NAMES.len()],
    /// The earlier one in the list comes first.
    met: [[bool; NAMES.len()]; NAMES.len()],
}

fn pairs() -> impl Iterator<Item = (usize, usize)> {
    (0..NAMES.len()).flat_map(|second| (0..second).map(move |first| (first, second)))
}

fn counter((first, second): (usize, usize)) -> String {
    format!("{MET}{}+{}", NAMES[first], NAMES[second])
}

impl Meetings {
    /// It is at work now.
    pub(crate) fn note(&mut self, mechanism: Mechanism) {
        let (own, now) = (mechanism as usize, now_micros());
        self.last[own] = Some(now);
        for (other, last) in self.last.iter().enumerate() {
            self.met[own.min(other)][own.max(other)] |= last.is_some_and(|last| now - last <= WINDOW);
        }
    }

    pub(crate) fn count(&self, counters: &Counters) {
        pairs()
            .filter(|(first, second)| self.met[*first][*second])
            .for_each(|pair| counters.add(&counter(pair), 1));
    }
}

/// Prints the counters, a table of the pairs, and the pairs that never met.
pub(crate) fn print_coverage(coverage: &BTreeMap<String, u64>) {
    for (name, count) in coverage
        .iter()
        .filter(|(name, _)| !name.starts_with(MET) && !name.starts_with(SEEDS))
    {
        println!("{count:>12} {name}");
    }
    let seeds = |pair| coverage.get(&counter(pair)).copied().unwrap_or(0);
    println!("\nseeds in which two mechanisms met; a column belongs to the name above it:");
    for (second, name) in NAMES.iter().enumerate() {
        let cells = String::from_iter((0..second).map(|first| format!("{:<6}", seeds((first, second)))));
        println!("{cells}{name}");
    }
    for (first, second) in pairs().filter(|pair| seeds(*pair) == 0) {
        println!("never met: {} and {}", NAMES[first], NAMES[second]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::set_now;

    #[test]
    fn only_mechanisms_that_are_close_in_time_have_met() {
        let (mut meetings, counters) = (Meetings::default(), Counters::default());
        for (at, mechanism) in [
            (0, Mechanism::Swap),
            (WINDOW, Mechanism::Repair),
            (3 * WINDOW, Mechanism::Restore),
        ] {
            set_now(at);
            meetings.note(mechanism);
        }
        meetings.count(&counters);
        assert_eq!(Vec::from_iter(counters.all().into_keys()), ["met/repair+swap"]);
    }
}
