//! The one table of excuses: the limits in `docs/guarantees.md`, and the checks that each suspends.
//!
//! A check that the table does not name for an excuse in force is judged. Every use of an excuse is reported.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chaos::history::{Record, Rollback};

use crate::checks::{
    BACKUP_READABLE, DAMAGE_REPAIRED, HOLD_LASTS, LAUNCHES_CONTINUE, LIFECYCLE, LIVENESS, MASTER_LIVES, QUORUM_LASTS,
    RECOVERS, WRITES_SERVED, ZONES_RETURN,
};
use crate::network::HostId;
use crate::oracle::{NEVER_GOES_BACK, ONE_LEADER, SAME_STATE};
use crate::time::now_micros;

/// Stands for the checkers of the history, which leave out the period of the excuse.
pub(crate) const HISTORY: &str = "history";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Excuse {
    pub(crate) name: &'static str,
    /// As `docs/guarantees.md` has it.
    pub(crate) sentence: &'static str,
    pub(crate) checks: &'static [&'static str],
    /// The members or objects.
    pub(crate) subjects: &'static str,
    pub(crate) period: &'static str,
}

/// Everything that assumes one log.
const ONE_LOG: &[&str] = &[
    HISTORY,
    WRITES_SERVED,
    SAME_STATE,
    ONE_LEADER,
    NEVER_GOES_BACK,
    MASTER_LIVES,
    RECOVERS,
    DAMAGE_REPAIRED,
    QUORUM_LASTS,
    ZONES_RETURN,
    HOLD_LASTS,
    LAUNCHES_CONTINUE,
    LIFECYCLE,
];

/// The checkers of the history that follow a task.
const OF_TASKS: &[&str] = &[
    "acknowledged-launches-kept",
    "linearizable-tasks",
    "updates-after-commit",
    "updates-delivered",
    "kills-arrive",
];

macro_rules! excuses {
    ($($constant:ident = $name:literal, $sentence:literal, $checks:expr, $subjects:literal, $period:literal;)*) => {
        $(pub(crate) const $constant: &Excuse = &Excuse {
            name: $name, sentence: $sentence, checks: $checks, subjects: $subjects, period: $period,
        };)*

        pub(crate) const ALL: &[&Excuse] = &[$($constant,)*];
    };
}

excuses! {
    OLDER_IMAGE = "older-image",
        "Until then it can help to elect a leader that lacks acknowledged writes.",
        ONE_LOG, "the cluster", "from the election of a leader that may lack what the image has forgotten, until all members agree";
    TORN_WRITE = "damage-like-a-torn-write",
        "After a power loss, damage to the last second of the log looks like a torn write",
        ONE_LOG, "the cluster", "from the election of a leader that may lack the damaged writes, until all members agree";
    LONE_IMAGE = "image-that-leads-alone",
        "An image from when a master was alone needs no other vote.",
        ONE_LOG, "the cluster", "from when it leads beside other members, until all members agree";
    NEW_DIRECTORY = "damage-like-a-new-directory",
        "A log that is cut back to its start looks new if the file `reached` is zeroed too.",
        ONE_LOG, "the cluster", "from when the only voter leads with a shorter log, until all members agree";
    ONLY_MASTER = "image-of-the-only-master",
        "A cluster of one master goes back to the time of its image.",
        &[HISTORY, LIFECYCLE], "what changed after the image was taken", "the moment of the rollback";
    SECOND_BOOTSTRAP = "second-bootstrap",
        "masters with empty directories and no other member in their flags bootstrap a second cluster",
        &[RECOVERS, MASTER_LIVES], "each master of that cluster", "while it has that cluster's id";
    SECOND_CLUSTER = "second-cluster",
        "Clients may use either cluster meanwhile.",
        &[HISTORY, LIFECYCLE, LAUNCHES_CONTINUE], "what changes meanwhile", "while a master of that cluster leads";
    OUTNUMBERED = "called-by-the-second-cluster",
        "a master of the first cluster exits, and keeps its files, if the second one has the quorum",
        &[MASTER_LIVES], "each exit that names the other cluster's id", "while a master of the second cluster leads";
    RESTORE = "restore",
        "A restore loses what was written after the backup.",
        &[HISTORY], "what changed after the backup was requested", "until the restored cluster serves";
    REPLACED_CLUSTER = "replaced-cluster",
        "The masters that a restore has replaced serve as long as they have a quorum",
        &[HISTORY, LAUNCHES_CONTINUE], "what changes meanwhile", "while one of them leads";
    INCOMPLETE_RESTORE = "incomplete-restore",
        "A bootstrap or a restore needs all its members.",
        &[QUORUM_LASTS], "the cluster", "while a restore waits for a member or for its file";
    DRAWN_BACK = "member-of-the-replaced-cluster",
        "it is repaired from the replaced cluster, or joins it.",
        &[RECOVERS, MASTER_LIVES], "each master that had an empty directory", "while it has the replaced cluster's id";
    DAMAGED_MAJORITY = "damaged-majority",
        "Without an intact majority, tasks keep running, but the masters neither change nor serve the cluster's state.",
        &[RECOVERS, LIVENESS], "the cluster", "while half of the voters do not serve because of damage";
    FAILED_SPARE = "failed-spare",
        "the replaced voter stays down, or the spare keeps working",
        &[QUORUM_LASTS], "the voters from before a swap", "while their majority needs one that returned after it";
    FLIPPED_BIT = "flipped-bit",
        "A flipped bit in memory is served until the next snapshot or scrub, which restarts the master.",
        &[SAME_STATE, BACKUP_READABLE, LIVENESS], "that master's state, and 10 s of the bound on writes", "until it restarts";
    // The checkers of the history apply these by themselves.
    _LOST_RELEASE = "lost-release",
        "If that is the release of a reservation, the next reservation adds to it.",
        &["acknowledged-registers-kept", "linearizable-registers"], "that reservation", "from when its writer reserves again";
    _UNDELIVERED = "undelivered-operation",
        "It also loses earlier changes of reservations and volumes that have not reached their agent.",
        &["acknowledged-registers-kept", "linearizable-registers"], "each that changed while its agent was stopped or cut off, if that lasted until the backup", "after the restore";
    _AGENT_LOST = "agent-lost",
        "A task may be reported as unreachable if a fault has cut its agent off from the leader",
        OF_TASKS, "the tasks of that agent", "until it has reregistered";
    _LATE_LAUNCH = "late-launch",
        "If it starts after all, the leader kills it.",
        OF_TASKS, "a task that starts after it was reported as unreachable or lost", "until it is killed";
    _LOST_DENIAL = "lost-denial",
        "An Apache Mesos agent may start a task that it has just reported as dropped, if the leader changes",
        &["updates-in-order"], "that report", "if it is not acknowledged, and another leader sends the launch";
    _AGENT_ENDED = "agent-ended",
        "A task and its pending updates end with their agent",
        OF_TASKS, "the tasks of that agent", "from its end";
    _FRAMEWORK_REMOVED = "framework-removed",
        "or with the removal of their framework.",
        OF_TASKS, "the tasks of that framework", "from its removal";
    _NOT_RECONNECTED = "not-reconnected",
        "the agent and the framework return, and the framework acknowledges",
        &["updates-delivered", "kills-arrive"], "the tasks of that agent or framework", "until both have been connected for long enough";
    _OUT_OF_CONTACT = "session-out-of-contact",
        "A ZooKeeper session may expire if it does not reach the leader for half of its timeout.",
        &["zk-sessions"], "that session", "until it has been in contact for a whole timeout";
    _NO_MAJORITY = "no-majority",
        "a majority communicates",
        &[LIVENESS], "the cluster", "while none does";
    _UNSUPPORTED = "unsupported-conditions",
        "with round trips up to 300 ms and syncs up to 500 ms, and clients reach the leader",
        &[LIVENESS], "the cluster", "while a fault exceeds that everywhere or beside a paused autopilot, and in partial failures";
}

/// A time in which clients may have seen another state than the cluster's latest.
struct Gap {
    excuse: &'static Excuse,
    kept_until: u64,
    began: u64,
    ended: Option<u64>,
}

/// The times in which something was so, each with its end if it has one.
#[derive(Default)]
pub(crate) struct Periods(pub(crate) Vec<(u64, Option<u64>)>);

impl Periods {
    pub(crate) fn set(&mut self, is_so: bool) {
        match self.0.last_mut().filter(|(_, end)| end.is_none()) {
            Some((_, end)) => *end = (!is_so).then(now_micros),
            None => self.0.extend(is_so.then(|| (now_micros(), None))),
        }
    }

    pub(crate) fn overlap(&self, times: &RangeInclusive<u64>) -> bool {
        let overlaps =
            |(begin, end): &(u64, Option<u64>)| begin <= times.end() && end.is_none_or(|end| end >= *times.start());
        self.0.iter().any(overlaps)
    }
}

/// The excuses of one run.
#[derive(Default)]
pub(crate) struct Excuses {
    /// Each for one master, or for all.
    in_force: BTreeSet<(&'static Excuse, Option<HostId>)>,
    have_begun: BTreeSet<&'static Excuse>,
    gaps: Vec<Gap>,
    /// With the check that each has suspended.
    used: BTreeSet<(&'static str, String)>,
}

impl Excuses {
    /// Begins or ends an excuse.
    pub(crate) fn set(&mut self, excuse: &'static Excuse, host: Option<HostId>, is_in_force: bool) {
        if is_in_force && self.in_force.insert((excuse, host)) {
            tracing::warn!(excuse.name, host, "an excuse begins");
            self.have_begun.insert(excuse);
        } else if !is_in_force && self.in_force.remove(&(excuse, host)) {
            tracing::info!(excuse.name, host, "an excuse ends");
            for gap in self.gaps.iter_mut().filter(|gap| gap.excuse == excuse) {
                gap.ended.get_or_insert(now_micros());
            }
        }
    }

    /// Begins one that the history has to know of. What was acknowledged before `kept_until` must survive.
    pub(crate) fn roll_back(&mut self, excuse: &'static Excuse, kept_until: u64, began: u64) {
        // The state that returns may be one that an earlier rollback has abandoned.
        let overlapping = self
            .gaps
            .iter()
            .filter(|gap| gap.ended.is_none_or(|at| at > kept_until));
        let kept_until = overlapping.map(|gap| gap.kept_until).fold(kept_until, u64::min);
        self.gaps.push(Gap {
            excuse,
            kept_until,
            began,
            ended: None,
        });
        self.set(excuse, None, true);
    }

    pub(crate) fn is_in_force(&self, excuse: &'static Excuse) -> bool {
        self.in_force.contains(&(excuse, None))
    }

    pub(crate) fn has_begun(&self, excuse: &'static Excuse) -> bool {
        self.have_begun.contains(excuse)
    }

    /// When the first rollback began.
    pub(crate) fn first_rollback(&self) -> Option<u64> {
        self.gaps.first().map(|gap| gap.began)
    }

    /// Why the members may have different logs now.
    pub(crate) fn fork(&self) -> Option<&'static Excuse> {
        let mut excuses = self.in_force.iter().map(|(excuse, _)| *excuse);
        excuses.find(|excuse| excuse.checks == ONE_LOG)
    }

    /// Whether a check would be suspended now. This is no use of an excuse.
    pub(crate) fn covers(&self, check: &str) -> bool {
        self.in_force.iter().any(|(excuse, _)| excuse.checks.contains(&check))
    }

    /// Whether a check of one master, or of the cluster, is suspended now.
    pub(crate) fn suspends(&mut self, check: &str, host: Option<HostId>) -> bool {
        let applies = |subject: &Option<HostId>| subject.zip(host).is_none_or(|(subject, host)| subject == host);
        let excuses = self.in_force.iter().filter(|(_, subject)| applies(subject));
        let excuses = Vec::from_iter(excuses.map(|(excuse, _)| *excuse));
        self.apply(excuses, check)
    }

    /// The same for a check at the end that rests on the whole run.
    pub(crate) fn has_suspended(&mut self, check: &str) -> bool {
        self.apply(Vec::from_iter(self.have_begun.iter().copied()), check)
    }

    fn apply(&mut self, mut excuses: Vec<&'static Excuse>, check: &str) -> bool {
        excuses.retain(|excuse| excuse.checks.contains(&check));
        excuses.iter().for_each(|excuse| self.note(excuse, check));
        !excuses.is_empty()
    }

    /// For a check that applies an excuse by itself, because only it knows the subjects.
    pub(crate) fn note(&mut self, excuse: &'static Excuse, check: &str) {
        let is_listed = |listed: &&str| *listed == check || *listed == HISTORY;
        assert!(
            excuse.checks.iter().any(is_listed),
            "{} does not excuse {check}",
            excuse.name
        );
        self.used.insert((excuse.name, check.to_owned()));
    }

    /// A checker of the history reports an excuse by its name.
    pub(crate) fn note_reported(&mut self, name: &str, check: &str) {
        let excuses = match ALL.iter().find(|excuse| excuse.name == name) {
            Some(excuse) => vec![*excuse],
            None if name == "rollback" => self.gaps.iter().map(|gap| gap.excuse).collect(),
            None => panic!("{check} has an excuse that the table lacks: {name}"),
        };
        excuses.into_iter().for_each(|excuse| self.note(excuse, check));
    }

    /// For the history.
    pub(crate) fn rollbacks(&self) -> impl Iterator<Item = Record> {
        let record = |gap: &Gap| {
            let rollback = Rollback::new(gap.kept_until, gap.began, gap.ended.unwrap_or(u64::MAX));
            let is_undetected = gap.excuse == ONLY_MASTER || gap.excuse.checks == ONE_LOG;
            Record::from(if is_undetected { rollback.undetected() } else { rollback })
        };
        self.gaps.iter().map(record)
    }

    /// The names of the excuses that were used, each with a check.
    pub(crate) fn used(&self) -> impl Iterator<Item = (&str, &str)> {
        self.used.iter().map(|(excuse, check)| (*excuse, check.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guarantees::page;

    #[test]
    fn every_excuse_has_its_sentence_on_the_page_and_every_checkers_excuse_its_row() {
        let text = Vec::from_iter(page().split_whitespace().map(str::to_owned)).join(" ");
        for excuse in ALL {
            assert!(text.contains(excuse.sentence), "{}: {}", excuse.name, excuse.sentence);
        }
        for name in chaos::check::EXCUSES.iter().filter(|name| **name != "rollback") {
            assert!(ALL.iter().any(|excuse| excuse.name == *name), "{name}");
        }
    }

    #[test]
    fn an_excuse_suspends_only_its_checks_for_its_master_while_it_lasts() {
        let mut excuses = Excuses::default();
        excuses.set(SECOND_BOOTSTRAP, Some(1), true);
        assert!(!excuses.suspends(MASTER_LIVES, Some(2)) && !excuses.suspends(WRITES_SERVED, Some(1)));
        assert_eq!(excuses.used().count(), 0);
        assert!(excuses.suspends(MASTER_LIVES, Some(1)));
        excuses.set(SECOND_BOOTSTRAP, Some(1), false);
        assert!(!excuses.suspends(MASTER_LIVES, Some(1)));
        assert_eq!(Vec::from_iter(excuses.used()), [("second-bootstrap", MASTER_LIVES)]);
    }
}
