//! What must hold at every moment, looked at while the run goes on: cheap, and at once when it breaks.
//!
//! The checkers of `chaos::check` judge the whole history again at the end, by rules of their own.

use std::collections::BTreeMap;

use chaos::history::ReplicaSample;
use serde::{Deserialize, Serialize};

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Violation {
    /// Name of the rule.
    pub(crate) rule: String,
    /// What was seen.
    pub(crate) what: String,
}

/// What replicas have said so far.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    last: BTreeMap<(u64, u64), ReplicaSample>,
    /// Hash by index.
    hashes: BTreeMap<u64, (String, u64)>,
    /// Who led, by term.
    leaders: BTreeMap<u64, u64>,
    /// Why this run may lose or contradict acknowledged writes: a fault that the manual lists as undetectable.
    pub(crate) excuse: Option<&'static str>,
    /// Whether a majority has lost data, so that the cluster may stop for good.
    pub(crate) may_stop: bool,
    /// The first broken rules.
    pub(crate) violations: Vec<Violation>,
}

/// Violations kept; the first ones tell, the rest follows from them.
const VIOLATIONS_MAX: usize = 10;

impl Oracle {
    /// A rule is broken.
    pub(crate) fn violated(&mut self, rule: &str, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            tracing::error!(rule, "{what}");
            self.violations.push(Violation {
                rule: rule.to_owned(),
                what,
            });
        }
    }

    /// A rule is broken that holds only while members do not forget unnoticed.
    pub(crate) fn violated_unless_excused(&mut self, rule: &str, what: String) {
        if self.excuse.is_none() {
            self.violated(rule, what);
        }
    }

    pub(crate) fn excuse(&mut self, reason: &'static str) {
        if self.excuse.is_none() {
            tracing::warn!(reason, "writes may be lost from now on");
            (self.excuse, self.may_stop) = (Some(reason), true);
        }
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

    /// A restore has begun a new log, with terms and indexes of its own.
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
                self.violated_unless_excused("never-goes-back", text);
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
                self.violated_unless_excused("same-state", text);
            }
            Some(_) => {}
        }
    }

    fn one_leader(&mut self, sample: &ReplicaSample) {
        let first = *self.leaders.entry(sample.term).or_insert(sample.node);
        if first != sample.node {
            let text = format!("nodes {first} and {} both lead in term {}", sample.node, sample.term);
            self.violated_unless_excused("one-leader-per-term", text);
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
