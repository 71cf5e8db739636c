//! What must hold at every moment, looked at while the run goes on: cheap, and at once when it breaks.
//!
//! The checkers of `chaos::check` judge the whole history again at the end, by rules of their own.

use std::collections::BTreeMap;

use chaos::history::ReplicaSample;
use serde::{Deserialize, Serialize};

use crate::excuses::Excuses;

pub(crate) const SAME_STATE: &str = "same-state-at-same-index";
pub(crate) const ONE_LEADER: &str = "one-leader-per-term";
pub(crate) const NEVER_GOES_BACK: &str = "never-goes-back";

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Violation {
    /// Name of the rule.
    pub(crate) rule: String,
    /// What was seen.
    pub(crate) what: String,
}

/// What replicas have said so far.
#[derive(Default)]
pub(crate) struct Oracle {
    last: BTreeMap<(u64, u64), ReplicaSample>,
    /// Hash by index.
    hashes: BTreeMap<u64, (String, u64)>,
    /// Who led, by term.
    leaders: BTreeMap<u64, u64>,
    pub(crate) excuses: Excuses,
    /// The only rules that count; all if empty.
    only: Vec<String>,
    /// The first broken rules.
    pub(crate) violations: Vec<Violation>,
}

/// Violations kept; the first ones tell, the rest follows from them.
const VIOLATIONS_MAX: usize = 10;

impl Oracle {
    pub(crate) fn new(only: Vec<String>) -> Oracle {
        Oracle {
            only,
            ..Oracle::default()
        }
    }

    /// A rule is broken.
    pub(crate) fn violated(&mut self, rule: &str, what: String) {
        if self.violations.len() < VIOLATIONS_MAX && (self.only.is_empty() || self.only.iter().any(|it| it == rule)) {
            tracing::error!(rule, "{what}");
            self.violations.push(Violation {
                rule: rule.to_owned(),
                what,
            });
        }
    }

    /// A rule about the whole cluster is broken now.
    pub(crate) fn violated_unless_excused(&mut self, rule: &str, what: String) {
        if !self.excuses.suspends(rule, None) {
            self.violated(rule, what);
        }
    }

    pub(crate) fn has_led(&self, node: u64, term: u64) -> bool {
        self.leaders.get(&term) == Some(&node)
    }

    /// Looks at what a replica said; `true` if it is news.
    pub(crate) fn look(&mut self, sample: &ReplicaSample) -> bool {
        let key = (sample.node, sample.disk);
        if let Some(last) = self.last.get(&key) {
            if unchanged(last, sample) {
                return false;
            }
            let last = last.clone();
            self.never_goes_back(&last, sample);
        }
        self.last.insert(key, sample.clone());
        self.same_state(sample);
        if sample.role == "leader" {
            self.one_leader(sample);
        }
        true
    }

    /// A restore or a rollback has begun another log, with terms and indexes of its own.
    pub(crate) fn forget_cluster(&mut self) {
        self.hashes.clear();
        self.leaders.clear();
    }

    /// Leaderships seen.
    pub(crate) fn leaderships(&self) -> u64 {
        self.leaders.len() as u64
    }

    fn never_goes_back(&mut self, last: &ReplicaSample, sample: &ReplicaSample) {
        // Only durably stored things survive a restart: the term does, what was committed and applied is told again.
        let same_run = last.start == sample.start;
        let mut checks = vec![("term", Some(last.term), Some(sample.term))];
        if same_run {
            checks.push(("committed", last.committed, sample.committed));
            checks.push(("applied", last.applied, sample.applied));
            checks.push(("snapshot", last.snapshot, sample.snapshot));
        }
        for (what, before, after) in checks {
            if after < before {
                let text = format!(
                    "node {}: {what} went from {before:?} to {after:?} at {} us",
                    sample.node, sample.at
                );
                self.violated_unless_excused(NEVER_GOES_BACK, text);
            }
        }
    }

    fn same_state(&mut self, sample: &ReplicaSample) {
        let (Some(hash), Some(index)) = (&sample.hash, sample.hash_index) else {
            return;
        };
        match self.hashes.get(&index) {
            None => {
                self.hashes.insert(index, (hash.clone(), sample.node));
            }
            Some((known, node)) if known != hash => {
                let text = format!(
                    "at index {index} node {node} has the state {known}, node {} has {hash}",
                    sample.node
                );
                self.violated_unless_excused(SAME_STATE, text);
            }
            Some(_) => {}
        }
    }

    fn one_leader(&mut self, sample: &ReplicaSample) {
        let first = *self.leaders.entry(sample.term).or_insert(sample.node);
        if first != sample.node {
            let text = format!("nodes {first} and {} both lead in term {}", sample.node, sample.term);
            self.violated_unless_excused(ONE_LEADER, text);
        }
    }
}

fn unchanged(last: &ReplicaSample, sample: &ReplicaSample) -> bool {
    let timeless = |sample: &ReplicaSample| ReplicaSample {
        at: 0,
        ..sample.clone()
    };
    last.at <= sample.at && timeless(last) == timeless(sample)
}
