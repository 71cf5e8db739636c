//! What the registry of the release that tests take for the next one does differently; see
//! [`REHEARSAL`](crate::version::REHEARSAL).

use serde::{Deserialize, Serialize};

use crate::command::{Rehearse, UpdateWeights};
use crate::machine::Outcome;
use crate::registry::Registry;
use crate::version::REHEARSAL;

/// What came of the new command and of the changed rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// Terms whose leaders have proposed the new command.
    pub terms: Vec<u64>,
    /// Weights set since the cluster has the feature, which nobody counts before.
    pub weights: u64,
}

impl Registry {
    /// What was rehearsed; `None` before the cluster has the feature.
    pub fn rehearsal(&self) -> Option<&Rehearsal> {
        self.rehearsal.as_deref()
    }

    pub(super) fn rehearse(&mut self, command: &Rehearse) -> Outcome {
        if !self.rehearsal().is_some_and(|done| done.terms.contains(&command.term)) {
            self.change_rehearsal(|rehearsal| rehearsal.terms.push(command.term));
        }
        Outcome::Rehearsed
    }

    pub(super) fn count_rehearsed_weights(&mut self, command: &UpdateWeights) {
        if self.has(REHEARSAL) {
            self.change_rehearsal(|rehearsal| rehearsal.weights += command.weights.len() as u64);
        }
    }

    fn change_rehearsal(&mut self, change: impl FnOnce(&mut Rehearsal)) {
        let mut rehearsal = self.rehearsal.as_deref().cloned().unwrap_or_default();
        change(&mut rehearsal);
        self.put_rehearsal(rehearsal);
    }
}
