//! The product's mechanisms and the classes of faults, and which of them have met in a run.

use std::collections::BTreeMap;

use chaos::fault::FaultKind;
use serde::{Deserialize, Serialize};

use crate::coverage::Counters;
use crate::guarantees::SEEDS;
use crate::plan::Plan;
use crate::time::{SECOND, now_micros};

/// Two mechanisms have met if they were at work within this time of each other.
const WINDOW: u64 = SECOND;
/// The beginning of the names of the pairs' counters.
const MET: &str = "met/";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Mechanism {
    Election,
    Handover,
    Repair,
    Scrub,
    Snapshot,
    SnapshotTransfer,
    Promotion,
    Swap,
    Removal,
    Restore,
    VersionRaise,
    #[strum(serialize = "hold-or-pause")]
    Control,
    Restart,
    PowerLoss,
    #[strum(serialize = "paused-process")]
    Pause,
    Partition,
    BadLink,
    #[strum(serialize = "partial-failure")]
    Partial,
    DiskFault,
    Damage,
    #[strum(serialize = "clock-fault")]
    Clock,
    Mistake,
    #[strum(serialize = "agent-or-framework-fault")]
    AgentFault,
}

const NAMES: &[&str] = <Mechanism as strum::VariantNames>::VARIANTS;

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
        self.into()
    }

    /// The class of a fault. `None` for a request, which counts when the product acts on it.
    pub(crate) fn of(fault: FaultKind) -> Option<Mechanism> {
        use {FaultKind as K, Mechanism as M};
        Some(match fault {
            K::AddMember
            | K::RemoveMember
            | K::ReplaceMember
            | K::Transfer
            | K::Snapshot
            | K::Restore
            | K::ReplaceAllMasters => {
                return None;
            }
            K::Kill | K::KillAll | K::Stop | K::Upgrade => M::Restart,
            K::DiskLost | K::HostOutage => M::PowerLoss,
            K::Pause => M::Pause,
            K::Delay | K::Loss | K::Duplicate | K::Reorder | K::Reset => M::BadLink,
            K::DiskError | K::DiskFull | K::DiskSlow => M::DiskFault,
            K::Wipe | K::Corrupt | K::DamagedEntries | K::LatentDamage | K::FlippedMemory => M::Damage,
            K::ClockJump | K::ClockSkew => M::Clock,
            K::AgentKill | K::AgentPause | K::FrameworkKill => M::AgentFault,
            _ if fault.is_basic() || fault == K::IsolatedMasters => M::Partition,
            _ if fault.is_partial() => M::Partial,
            K::HoldVersion | K::PauseAutopilot => M::Control,
            _ => M::Mistake,
        })
    }

    /// Whether a run with these faults is likely to set it to work.
    pub(crate) fn may_follow(self, plan: &Plan, faults: &[FaultKind]) -> bool {
        use {FaultKind as K, Mechanism as M};
        let has = |kinds: &[K]| faults.iter().any(|fault| kinds.contains(fault));
        match self {
            M::Handover => has(&[
                K::Transfer,
                K::Stop,
                K::Upgrade,
                K::HoldVersion,
                K::DiskFull,
                K::DiskSlow,
            ]),
            M::Repair => faults.iter().any(|it| it.damages_master()),
            M::Snapshot => has(&[K::Snapshot]) || plan.snapshot_every <= 100,
            M::SnapshotTransfer => plan.snapshot_every <= 30 && plan.topology.members() > 1,
            M::Promotion => has(&[K::AddMember]) || faults.iter().any(|it| it.replaces_member()),
            M::Swap => plan.topology.spares > 0 && plan.is_long(),
            M::Restore => faults.contains(&FaultKind::Restore),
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
