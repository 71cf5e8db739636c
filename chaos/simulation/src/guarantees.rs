//! The rows of `docs/guarantees.md`: the checks of each, the seeds that exercise it, and a bug that those checks must find.

use std::collections::{BTreeMap, BTreeSet};

use chaos::fault::FaultKind;
use chaos::workload::Workload;

use crate::checks::{
    DAMAGE_REPAIRED, IDS_UNIQUE, LAST_COPY, LIVENESS, LOSS_REPORTED, QUORUM_LASTS, RECOVERS, RESTORE_FINAL,
    RESTORE_WHOLE, STATUS_TELLS, TASKS_SURVIVE, TRANSFERS_SAFE, WRITES_SERVED,
};
use crate::coverage::Counters;
use crate::excuses::{self, Excuses};
use crate::oracle::SAME_STATE;
use crate::plan::{Plan, RealAgents, Tempo};

/// The beginning of the counters `excused/EXCUSE/CHECK`.
pub(crate) const EXCUSED: &str = "excused/";
/// The beginning of the counters that rise by at most one in a seed, and make up the table.
pub(crate) const SEEDS: &str = "seeds/";
/// The counter of seeds whose history was not checked to its end.
pub(crate) const CUT_SHORT: &str = "seeds/history-cut-short";

pub(crate) struct Guarantee {
    /// The first one names it.
    pub(crate) checks: &'static [&'static str],
    pub(crate) bug: &'static str,
    /// The faults that put it at risk; all if empty.
    faults: &'static [&'static str],
    /// Whether a seed with those faults is worth running.
    pub(crate) suits: fn(&Plan) -> bool,
}

/// Several voters, and no real agents.
fn is_plain(plan: &Plan) -> bool {
    plan.topology.voters > 1 && plan.topology.agents == 0
}

fn is_idle(plan: &Plan) -> bool {
    is_plain(plan) && plan.workloads.is_empty()
}

fn runs(plan: &Plan, workload: Workload) -> bool {
    is_plain(plan) && !plan.is_long() && plan.workloads.contains(&workload)
}

fn has_three_idle_voters(plan: &Plan) -> bool {
    is_idle(plan) && plan.topology.members() == 3 && plan.topology.founders == 3
}

pub(crate) const ALL: &[Guarantee] = &[
    Guarantee {
        checks: &[WRITES_SERVED],
        bug: "acknowledge-before-sync",
        faults: &["disk-lost"],
        suits: |plan| is_idle(plan) && !plan.is_long(),
    },
    Guarantee {
        checks: &["linearizable-registers", "linearizable-tasks"],
        bug: "stale-read",
        faults: &["pause", "partition"],
        suits: |plan| runs(plan, Workload::Registers),
    },
    Guarantee {
        checks: &[SAME_STATE],
        bug: "nondeterministic-apply",
        faults: &[],
        suits: |plan| runs(plan, Workload::Tasks),
    },
    Guarantee {
        checks: &["acknowledged-launches-kept", "launched-once"],
        bug: "send-before-commit",
        faults: &["kill", "pause", "partition"],
        suits: |plan| runs(plan, Workload::Tasks),
    },
    Guarantee {
        checks: &["updates-in-order", "updates-after-commit", "updates-delivered"],
        bug: "task-update-dropped",
        faults: &[],
        suits: |plan| runs(plan, Workload::Tasks),
    },
    Guarantee {
        checks: &["zk-order", "zk-locks", "zk-ephemerals", "zk-sessions", "zk-watches"],
        bug: "zk-event-lost",
        faults: &[],
        suits: |plan| runs(plan, Workload::Tasks) && plan.zk_workloads.len() > 2,
    },
    Guarantee {
        checks: &[LIVENESS],
        bug: "fixed-timers",
        faults: &["delay", "disk-slow"],
        suits: |plan| is_plain(plan) && !plan.workloads.is_empty() && plan.tempo == Tempo::Lasting,
    },
    Guarantee {
        checks: &["partial-launches-resume"],
        bug: "partial-leader-stays",
        faults: &[],
        suits: |plan| plan.trial().is_some(),
    },
    Guarantee {
        checks: &[DAMAGE_REPAIRED, RECOVERS],
        bug: "repair-older-image-trusted",
        faults: &["unmounted-volume", "old-image"],
        suits: is_idle,
    },
    Guarantee {
        checks: &[TASKS_SURVIVE],
        bug: "partial-outage-ignored",
        faults: &["isolated-masters"],
        suits: |plan| matches!(plan.real_agents, RealAgents::Canary(None)) && plan.fault_phase > 90_000,
    },
    Guarantee {
        checks: &[QUORUM_LASTS],
        bug: "promote-beside-dead-voter",
        faults: &["kill", "add-member"],
        suits: has_three_idle_voters,
    },
    Guarantee {
        checks: &[TRANSFERS_SAFE],
        bug: "transfer-to-dead-voter",
        faults: &["kill", "transfer"],
        suits: |plan| is_idle(plan) && plan.is_long(),
    },
    Guarantee {
        checks: &[RESTORE_WHOLE],
        bug: "restore-served-in-part",
        faults: &["restore"],
        suits: is_idle,
    },
    Guarantee {
        checks: &[RESTORE_FINAL],
        bug: "restore-yields",
        faults: &["forgotten-process"],
        suits: is_idle,
    },
    Guarantee {
        checks: &[IDS_UNIQUE],
        bug: "ids-repeat",
        faults: &["old-image"],
        suits: |plan| plan.topology.members() == 1 && !plan.is_long() && plan.workloads.contains(&Workload::Frameworks),
    },
    Guarantee {
        checks: &[LOSS_REPORTED],
        bug: "repair-histories-ignored",
        faults: &["old-image", "kill"],
        suits: |plan| has_three_idle_voters(plan) && !plan.is_long(),
    },
    Guarantee {
        checks: &[LAST_COPY],
        bug: "repair-histories-ignored",
        faults: &["old-image", "kill"],
        suits: |plan| has_three_idle_voters(plan) && !plan.is_long(),
    },
    Guarantee {
        checks: &[STATUS_TELLS],
        bug: "status-ignores-split",
        faults: &["forgotten-process"],
        suits: is_idle,
    },
];

impl Guarantee {
    pub(crate) fn faults(&self) -> Vec<FaultKind> {
        FaultKind::ALL
            .iter()
            .copied()
            .filter(|it| self.faults.contains(&it.name()))
            .collect()
    }

    fn counter(&self, column: &str) -> String {
        format!("{SEEDS}{column}/{}", self.checks[0])
    }

    pub(crate) fn is_exercised(&self, coverage: &BTreeMap<String, u64>) -> bool {
        coverage.contains_key(&self.counter("exercised"))
    }
}

/// Counts what a seed has exercised and excused.
pub(crate) fn count(counters: &Counters, excuses: &Excuses) {
    let coverage = counters.all();
    for guarantee in ALL {
        if (guarantee.checks.iter()).any(|check| coverage.contains_key(&format!("check/{check}"))) {
            counters.add(&guarantee.counter("exercised"), 1);
        }
        if excuses.used().any(|(_, check)| guarantee.checks.contains(&check)) {
            counters.add(&guarantee.counter("excused"), 1);
        }
    }
    for (excuse, check) in excuses.used() {
        counters.add(&format!("{EXCUSED}{excuse}/{check}"), 1);
    }
    for excuse in BTreeSet::from_iter(excuses.used().map(|(excuse, _)| excuse)) {
        counters.add(&format!("{SEEDS}{EXCUSED}{excuse}"), 1);
    }
}

/// Prints a row for each excuse that was used, and for each guarantee.
pub(crate) fn print(coverage: &BTreeMap<String, u64>, seeds: u64) {
    let count = |name: &str| coverage.get(name).copied().unwrap_or(0);
    println!("\n{:>9}  excuse", "seeds");
    for excuse in excuses::ALL {
        if let seeds @ 1.. = count(&format!("{SEEDS}{EXCUSED}{}", excuse.name)) {
            println!("{seeds:>9}  {}: {}; {}", excuse.name, excuse.subjects, excuse.period);
        }
    }
    println!("\nexercised  excused  guarantee");
    for guarantee in ALL {
        let [exercised, excused] = ["exercised", "excused"].map(|column| count(&guarantee.counter(column)));
        println!("{exercised:>9}{excused:>9}  {}", guarantee.checks.join(", "));
    }
    println!(
        "\nin {} of {seeds} seeds, the history was not checked to its end",
        count(CUT_SHORT)
    );
}

/// The text of the page, without the targets of its links.
#[cfg(test)]
pub(crate) fn page() -> String {
    let pieces = include_str!("../../../docs/guarantees.md").split("](").enumerate();
    let text = pieces.map(|(place, piece)| piece.split_once(')').filter(|_| place > 0).map_or(piece, |it| it.1));
    String::from_iter(text).replace('[', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_the_same_guarantees_and_ci_injects_a_bug_for_each() {
        let page = page();
        let rows = page.lines().filter(|line| line.ends_with("S |"));
        let rows = Vec::from_iter(rows.filter_map(|row| row.split('|').nth(3)));
        assert_eq!(rows.len(), ALL.len());
        for (row, guarantee) in rows.into_iter().zip(ALL) {
            let mut named = row.split('`').skip(1).step_by(2);
            assert!(
                named.all(|name| guarantee.checks.iter().any(|it| it.starts_with(name))),
                "{row}"
            );
            assert_eq!(guarantee.faults().len(), guarantee.faults.len(), "{row}");
            guarantee.bug.parse::<planted::Bug>().unwrap();
            let listed = format!("\"{}\"", guarantee.bug);
            assert!(
                include_str!("../../../tools/xtask/src/simulate.rs").contains(&listed),
                "{listed}"
            );
        }
    }
}
