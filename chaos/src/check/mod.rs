//! From a history to verdicts: pure functions, one file for each rule.
//!
//! [`check`] runs every rule of this crate; [`all`] asks Porcupine too and says whether the run counts. A rule that found
//! nothing to look at says so, and one that gave up says that: neither is ever taken for a pass. Evidence is the numbers
//! of lines of the history, counted from 1.
//!
//! Must never look at anything but the history: not at logs, not at the cluster, not at the clock.

mod acknowledged_launches;
mod event_stream;
mod excuses;
mod facts;
#[cfg(test)]
pub(crate) mod fixture;
mod frameworks_kept;
mod heals;
mod kills_arrive;
mod launch_once;
mod leaderships_in_order;
mod linearizable;
pub(crate) mod live;
pub(crate) mod liveness;
mod losses;
mod offers;
mod out_of_use;
pub(crate) mod parts;
pub mod porcupine;
mod registers;
mod replica_never_goes_back;
mod resources_return;
mod same_state;
pub(crate) mod starvation;
mod tasks;
mod terminal_stays;
mod updates_after_commit;
mod updates_delivered;
mod updates_in_order;
mod verdict;
pub(crate) mod zookeeper;

use std::path::Path;
use std::time::Duration;

pub use self::excuses::EXCUSES;
pub use self::facts::Facts;
pub use self::starvation::starved_time;
use self::verdict::Findings;
pub use self::verdict::{
    ACKNOWLEDGED_MIN, Conclusion, Finding, Judgement, VIOLATIONS_MAX, Verdict, Verdicts, Violation,
};
use crate::history::History;

/// A rule: its name, what it says in one line, and how it is judged.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// As verdicts name it.
    pub name: &'static str,
    /// What must hold.
    pub what: &'static str,
    /// Judges a history.
    pub judge: fn(&Facts<'_>) -> Finding,
}

/// Every rule of this crate, in the order of reports.
pub const RULES: &[Rule] = &[
    registers::RULE,
    acknowledged_launches::RULE,
    launch_once::RULE,
    offers::RULE,
    out_of_use::RULE,
    terminal_stays::RULE,
    updates_in_order::RULE,
    updates_after_commit::RULE,
    updates_delivered::RULE,
    kills_arrive::RULE,
    frameworks_kept::RULE,
    event_stream::RULE,
    linearizable::REGISTERS,
    linearizable::TASKS,
    leaderships_in_order::RULE,
    replica_never_goes_back::RULE,
    same_state::RULE,
    liveness::RULE,
    heals::RULE,
    resources_return::RULE,
    zookeeper::order::RULE,
    zookeeper::locks::RULE,
    zookeeper::ephemerals::RULE,
    zookeeper::sessions::RULE,
    zookeeper::watches::RULE,
];

/// Rules that missing calls cannot mislead: they rest on what was seen, or lose only evidence.
const WITHOUT_CALLS: [&str; 4] = [
    leaderships_in_order::RULE.name,
    replica_never_goes_back::RULE.name,
    same_state::RULE.name,
    launch_once::RULE.name,
];

const OF_REGISTERS: [&str; 2] = [registers::RULE.name, linearizable::REGISTERS.name];

type Examine = fn(&Facts<'_>) -> Findings;

/// The rules that have excuses, which [`Rule::judge`] cannot return.
const WITH_EXCUSES: [(Rule, Examine); 8] = [
    (acknowledged_launches::RULE, acknowledged_launches::examine),
    (updates_in_order::RULE, updates_in_order::examine),
    (updates_after_commit::RULE, updates_after_commit::examine),
    (updates_delivered::RULE, updates_delivered::examine),
    (kills_arrive::RULE, kills_arrive::examine),
    (linearizable::TASKS, linearizable::examine_tasks),
    (liveness::RULE, liveness::examine),
    (zookeeper::sessions::RULE, zookeeper::sessions::examine),
];

/// The verdicts of [`judge`].
pub fn check(history: &History) -> Vec<Verdict> {
    judge(history).into_iter().map(|it| it.verdict).collect()
}

/// Judges a history by every rule of this crate, before and after each [`Rollback`](crate::history::Rollback). Of one that
/// was cut off, as a killed run leaves it, most rules know nothing: calls that were open are not in it, and any of them
/// may be the reason for what was seen.
pub fn judge(history: &History) -> Vec<Judgement> {
    let whole = Facts::of(history);
    let (missing, rollbacks, parts) = (whole.missing_calls(), parts::rollbacks(&whole), parts::parts(history));
    let parts = Vec::from_iter(parts.iter().map(|part| Facts::of(part)));
    let judge = |rule: &Rule| {
        if missing > 0 && !WITHOUT_CALLS.contains(&rule.name) {
            return Findings::from(cut_off(missing)).judgement(rule.name);
        }
        let mut findings = Findings::default();
        let examine = WITH_EXCUSES.iter().find(|(it, _)| it.name == rule.name);
        for part in &parts {
            findings.add(examine.map_or_else(|| (rule.judge)(part).into(), |(_, examine)| examine(part)));
        }
        if !findings.is_empty() {
            rollbacks.iter().for_each(|_| findings.excuse(excuses::ROLLBACK));
            if OF_REGISTERS.contains(&rule.name) && parts::has_lost_release(&whole) {
                findings.excuse(excuses::LOST_RELEASE);
            }
            if OF_REGISTERS.contains(&rule.name) && !parts::undelivered(&whole, &rollbacks).is_empty() {
                findings.excuse(excuses::UNDELIVERED_OPERATION);
            }
        }
        findings.judgement(rule.name)
    };
    let live = live::verdicts(history).map(|it| Findings::from(it.finding).judgement(&it.check));
    RULES.iter().map(judge).chain(live).collect()
}

fn cut_off(missing: u64) -> Finding {
    Finding::Undecided {
        why: format!("the history is truncated: {missing} in-flight calls are missing"),
    }
}

/// Whether Porcupine, the independent checker, judges the history too.
#[derive(Clone, Copy, Debug)]
pub enum Porcupine<'a> {
    /// No: quick runs.
    No,
    /// Yes.
    Yes {
        /// The file that holds the history.
        history: &'a Path,
        /// Folder below which the program is built and kept.
        cache: &'a Path,
        /// How long it may search.
        timeout: Duration,
    },
}

/// Judges a history by every rule, and says whether it was long enough to count. That Porcupine could not be asked is an
/// undecided check, not a verdict on the cluster.
pub fn all(history: &History, porcupine: &Porcupine<'_>) -> Verdicts {
    conclude(history, check(history), porcupine)
}

/// The same for a caller that has the `verdicts` of [`judge`].
pub fn conclude(history: &History, mut verdicts: Vec<Verdict>, porcupine: &Porcupine<'_>) -> Verdicts {
    if let Porcupine::Yes {
        history: path,
        cache,
        timeout,
    } = *porcupine
    {
        let facts = Facts::of(history);
        let missing = facts.missing_calls();
        match porcupine::run(path, cache, timeout) {
            _ if missing > 0 => verdicts.push(Verdict {
                check: "porcupine".to_owned(),
                finding: cut_off(missing),
            }),
            _ if !parts::rollbacks(&facts).is_empty() => verdicts.push(Verdict {
                check: "porcupine".to_owned(),
                finding: Finding::Undecided {
                    why: "its models do not cover a rollback".to_owned(),
                },
            }),
            Ok(more) => verdicts.extend(more),
            Err(error) => verdicts.push(Verdict {
                check: "porcupine".to_owned(),
                finding: Finding::Undecided {
                    why: with_sources(&error),
                },
            }),
        }
    }
    Verdicts::of(history, verdicts)
}

fn with_sources(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", with_sources(source)),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::fixture::Story;
    use super::*;
    use crate::history::Record;

    #[test]
    fn of_a_history_that_was_cut_off_only_what_was_seen_is_judged() {
        let mut story = Story::default();
        let open = story.write("r", "1");
        story.read("r", "1");
        let mut history = story.history();
        let judged = |history: &History, name: &str| {
            let found = check(history).into_iter().find(|verdict| verdict.check == name);
            found.unwrap().finding
        };
        assert_eq!(
            judged(&history, "linearizable-registers"),
            Finding::Held { looked_at: 1 }
        );
        // The write that was open is gone, and with it the reason for what was read.
        history
            .records
            .retain(|record| !matches!(record, Record::Call(call) if call.id == open));
        assert!(matches!(
            judged(&history, "linearizable-registers"),
            Finding::Undecided { .. }
        ));
        assert_eq!(judged(&history, "leaderships-in-order"), Finding::NothingToCheck);
    }
}
