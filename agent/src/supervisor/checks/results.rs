//! Which results of a check are told: those that are new, and a turn for the better or worse only once it has lasted.

use crate::spec::{CheckResult, Thresholds};

#[derive(Debug, Default)]
pub(super) struct Results {
    told: Option<CheckResult>,
    /// Results in a row that contradict what was told. Before the first, a task counts as failing.
    contrary: u32,
}

impl Results {
    /// Whether this result is to be told.
    pub(super) fn note(&mut self, result: CheckResult, thresholds: Thresholds) -> bool {
        if result.is_success() != self.told.is_some_and(CheckResult::is_success) {
            self.contrary += 1;
            let needed = if result.is_success() {
                thresholds.success
            } else {
                thresholds.failure
            };
            if self.contrary < needed {
                return false;
            }
        }
        self.contrary = 0;
        self.told.replace(result) != Some(result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told_at(thresholds: Thresholds, codes: &[i32]) -> Vec<usize> {
        let mut results = Results::default();
        (0..codes.len())
            .filter(|at| results.note(CheckResult::ExitCode(codes[*at]), thresholds))
            .collect()
    }

    #[test]
    fn a_turn_is_told_when_it_has_lasted() {
        let codes = [0, 0, 1, 1, 0, 1, 2, 1, 0, 1, 0, 0];
        assert_eq!(told_at(Thresholds { failure: 3, success: 2 }, &codes), [1, 7, 11]);
        assert_eq!(told_at(Thresholds::default(), &codes), [0, 2, 4, 5, 6, 7, 8, 9, 10]);
    }
}
