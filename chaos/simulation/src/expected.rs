//! What a long run has to reach to say something: every fault, every way to a leader, everything a log goes through.

use std::collections::BTreeMap;

use chaos::check::RULES;
use chaos::fault::FaultKind;
use chaos::lifecycle::{Check, Operation};

use crate::plan::kinds_or_all;
use crate::{checks, lifecycle, mechanisms};

/// Things to be reached besides the faults.
const EVENTS: &[&str] = &[
    "membership/transfer-with-late-messages",
    "election/leaderships",
    "conditions/distance",
    "conditions/throttled",
    "conditions/packet-loss",
    "conditions/slow-sync",
    "conditions/hung-disk",
    "conditions/one-peer-only",
    "conditions/chain",
    "master/stopped",
    "master/failed-after-fault",
    "master/repaired",
    "master/scrub-repaired",
    "damage/db",
    "damage/journal",
    "damage/reached",
    "damage/large",
    "damage/snapshot",
    "end/fork",
    "end/stopped",
    "end/recovered",
    "membership/all-replaced",
    "membership/promoted",
    "membership/removed",
    "membership/transferred",
    "membership/transferred-to-named",
    "restore/clients-challenged",
    "restore/interrupted",
    "restore/old-masters-returned",
    "remedy/finish-restore",
    "remedy/old-masters",
    "remedy/resume-repairs",
    "remedy/two-histories",
    "network/reset",
    "network/said-again",
    "network/call-repeated",
    "network/ticket-repeated",
    "log/snapshot-asked",
    "master/launches_redelivered",
    "master/kills_redelivered",
    "master/updates_held_back",
    "master/leads_doubted",
    "master/slave_reregistrations_recovered",
    "master/slaves_nudged",
    "master/slave_tickets_accepted",
    "master/slave_tickets_rejected",
    "master/slave_digests_matched",
    "master/slave_digests_rejected",
    "workload/volumes/GROW_VOLUME",
    "workload/volumes/SHRINK_VOLUME",
    "workload/upkeep/maintenance",
    "workload/upkeep/gone",
    "workload/zk-locks/expired",
    "workload/zk-ephemerals/expired",
    "workload/zk-watches/watches-restored",
];

/// Rules that only real processes can break.
const NOT_SIMULATED: &[&str] = &["memory-and-descriptors-return"];

/// Beginnings of the names of the masters' counters that all have to be above 0.
const COUNTED: &[&str] = &["master/commands_applied/", "raft/"];

const NOT_COUNTED: &[&str] = &[
    // These need flags or resource providers that no run has.
    "master/commands_applied/update_settings",
    "master/commands_applied/prune_agents",
    "master/commands_applied/update_enrollment",
    "master/commands_applied/update_providers",
    // It belongs to the emulation of a later release.
    "master/commands_applied/rehearse",
];

/// What was never reached. `kinds` are the faults there were to draw from, all if empty.
pub(crate) fn missing(coverage: &BTreeMap<String, u64>, kinds: &[FaultKind]) -> Vec<String> {
    let reached = |name: &String| coverage.get(name).is_some_and(|count| *count > 0);
    let mut names = Vec::from_iter(kinds_or_all(kinds).iter().map(|kind| format!("fault/{kind}")));
    if kinds.is_empty() {
        let operations = Operation::ALL.iter().map(|it| format!("done/{}", it.name()));
        let events = operations.chain(["agent/interrupted-commit".to_owned()]);
        names.extend(events.map(|name| format!("{}{name}", lifecycle::COUNTERS)));
        let checks = Check::ALL
            .iter()
            .map(|check| check.name())
            .chain(chaos::partial::CHECKS)
            .chain(checks::ALL);
        names.extend(checks.map(|check| format!("check/{check}")));
        names.extend(mechanisms::TRIGGERS.map(|trigger| format!("struck/{}", trigger.name())));
        names.extend(EVENTS.iter().map(|name| (*name).to_owned()));
        let rules = RULES.iter().map(|rule| rule.name);
        let judged = rules.filter(|name| !NOT_SIMULATED.contains(name));
        names.extend(judged.map(|name| format!("check/{name}")));
    }
    names.retain(|name| !reached(name));
    // What the masters count by themselves: every command kind, every way to a leader, everything a log goes through.
    if kinds.is_empty() {
        let counted = |name: &&String| {
            COUNTED.iter().any(|prefix| name.starts_with(prefix)) && !NOT_COUNTED.contains(&name.as_str())
        };
        let never = coverage.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name);
        names.extend(never.filter(counted).cloned());
    }
    names
}
