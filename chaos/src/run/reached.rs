//! What a run has to reach to count: every fault it was to inject, and what these faults are for.

use std::collections::BTreeMap;
use std::time::Duration;

use super::nemesis::Tally;
use crate::fault::FaultKind;

/// A run of this length has time for everything.
const LONG: Duration = Duration::from_secs(600);

/// Packets that name spaces as a network have dropped.
pub(super) const PACKETS_DROPPED: &str = "network/packets_dropped";

/// A counter that is not 0 after a long run in which one of these faults could come.
struct Expected {
    counter: &'static str,
    after: &'static [FaultKind],
}

const EXPECTED: &[Expected] = &[
    Expected {
        counter: "raft/elections_by_takeover",
        after: &[FaultKind::Kill],
    },
    Expected {
        counter: "raft/elections_by_timer",
        after: &[FaultKind::Pause, FaultKind::Partition],
    },
    Expected {
        counter: "raft/elections_by_transfer",
        after: &[FaultKind::Transfer, FaultKind::Stop],
    },
    Expected {
        counter: "raft/snapshots_installed",
        after: &[FaultKind::Snapshot],
    },
    Expected {
        counter: "raft/snapshots_loaded",
        after: &[FaultKind::Kill],
    },
    Expected {
        counter: "raft/log_purges",
        after: &[FaultKind::Snapshot],
    },
    Expected {
        counter: "raft/log_truncations",
        after: &[FaultKind::Partition, FaultKind::PartitionOneWay],
    },
    Expected {
        counter: "raft/voters_removed",
        after: &[FaultKind::RemoveMember, FaultKind::ReplaceMember],
    },
    Expected {
        counter: "raft/voters_promoted",
        after: &[FaultKind::AddMember, FaultKind::ReplaceMember],
    },
    Expected {
        counter: "raft/disk_full_episodes",
        after: &[FaultKind::DiskFull],
    },
    Expected {
        counter: "master/slave_reregistrations_recovered",
        after: &[FaultKind::Kill],
    },
];

/// Commands of clusters that take over the state of another one, and for frameworks that do not checkpoint: the simulator has both.
const ONLY_SIMULATED: [&str; 2] = ["command/import_state", "command/lose_tasks"];
/// These need flags, relays or resource providers that a run does not have.
const NOT_CONFIGURED: [&str; 6] = [
    "command/update_enrollment",
    "command/update_settings",
    "command/prune_agents",
    "command/update_providers",
    "command/subscribe_relayed",
    "command/accept_relayed",
];

/// Kinds of commands that a long run did not reach; of one with every workload and every fault.
pub(super) fn missing_commands(duration: Duration, counted: &BTreeMap<String, u64>) -> Vec<String> {
    if duration < LONG {
        return Vec::new();
    }
    let never = counted.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name);
    never
        .filter(|name| name.starts_with("command/") && !ONLY_SIMULATED.contains(&name.as_str()))
        .filter(|name| !NOT_CONFIGURED.contains(&name.as_str()))
        .map(|name| format!("not reached: {name}"))
        .collect()
}

/// Why the run does not count: faults that never came, and what a long run did not reach.
pub(super) fn missing(
    kinds: &[FaultKind],
    duration: Duration,
    tally: &Tally,
    counted: &BTreeMap<String, u64>,
) -> Vec<String> {
    let absent = kinds.iter().filter(|kind| !tally.done.contains_key(kind.name()));
    let mut missing: Vec<String> = absent
        .map(|kind| {
            let reason = tally.not_possible.get(kind.name()).map(|reason| format!(": {reason}"));
            format!(
                "run too short: fault '{kind}' never completed{}",
                reason.unwrap_or_default()
            )
        })
        .collect();
    let drops_packets = |name: &&str| name.starts_with("partition") || *name == FaultKind::Loss.name();
    if counted.get(PACKETS_DROPPED) == Some(&0) && tally.done.keys().any(drops_packets) {
        missing.push("network faults were injected, but no packet was dropped".to_owned());
    }
    if duration >= LONG {
        let expected = EXPECTED
            .iter()
            .filter(|expected| expected.after.iter().any(|kind| kinds.contains(kind)));
        let unreached = expected.filter(|expected| counted.get(expected.counter).copied().unwrap_or(0) == 0);
        missing.extend(unreached.map(|expected| format!("not reached: {}", expected.counter)));
    }
    missing
}

/// Why the run does not count if the leader was to be killed more often than it was.
pub(super) fn missing_kills(wanted: u64, tally: &Tally) -> Option<String> {
    let killed = tally.leader_kills;
    (killed < wanted).then(|| format!("run too short: the leader was killed {killed} times, expected {wanted}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_reaches_every_kind_of_command_but_those_of_the_simulator() {
        let counts = [
            ("command/kill_task", 2),
            ("command/drain_agent", 0),
            (ONLY_SIMULATED[0], 0),
            ("raft/elections_won", 0),
        ];
        let counted = counts.map(|(name, count)| (name.to_owned(), count)).into();
        assert_eq!(missing_commands(LONG, &counted), ["not reached: command/drain_agent"]);
        assert_eq!(missing_commands(LONG / 2, &counted), [""; 0]);
    }

    #[test]
    fn a_fault_that_never_came_and_what_a_long_run_did_not_reach_are_named() {
        let kinds = [FaultKind::Kill, FaultKind::Snapshot];
        let mut tally = Tally::default();
        tally.done.insert(FaultKind::Kill.name(), 3);
        let counted = BTreeMap::from([("raft/elections_by_takeover".to_owned(), 1)]);
        tally.leader_kills = 1;
        assert_eq!(missing_kills(1, &tally), None);
        assert!(missing_kills(3, &tally).is_some_and(|said| said.contains("1 times, expected 3")));
        let short = missing(&kinds, Duration::from_secs(60), &tally, &counted);
        assert_eq!(short.len(), 1);
        assert!(short[0].contains("'snapshot'"), "{short:?}");
        tally.done.insert(FaultKind::Snapshot.name(), 1);
        tally.done.insert(FaultKind::Partition.name(), 1);
        let deaf = BTreeMap::from([(PACKETS_DROPPED.to_owned(), 0)]);
        let cut = missing(&kinds, Duration::from_secs(60), &tally, &deaf);
        assert!(cut.len() == 1 && cut[0].contains("no packet"), "{cut:?}");
        let long = missing(&kinds, LONG, &tally, &counted);
        assert!(
            long.contains(&"not reached: raft/snapshots_installed".to_owned()),
            "{long:?}"
        );
        assert!(
            !long
                .iter()
                .any(|line| line.contains("takeover") || line.contains("disk_full"))
        );
    }
}
