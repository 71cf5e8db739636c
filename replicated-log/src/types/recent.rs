//! The latest few measurements of a duration.

use std::collections::VecDeque;
use std::time::Duration;

/// The last `N` samples and their median, which is read far more often than it changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent<const N: usize> {
    samples: VecDeque<Duration>,
    median: Option<Duration>,
}

impl<const N: usize> Recent<N> {
    pub(crate) fn push(&mut self, sample: Duration) {
        if self.samples.len() == N {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        let mut sorted = Vec::from(self.samples.clone());
        sorted.sort_unstable();
        self.median = Some(sorted[(sorted.len() - 1) / 2]);
    }

    pub(crate) fn last(&self) -> Option<Duration> {
        self.samples.back().copied()
    }

    /// Unlike a mean it is not moved by one stall, and it follows a lasting change after half of the samples.
    pub(crate) fn median(&self) -> Option<Duration> {
        self.median
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_ignores_one_stall_and_follows_a_lasting_change() {
        let mut recent = Recent::<3>::default();
        assert_eq!(recent.median(), None);
        let medians = [1, 9000, 1, 1, 80, 80].map(|millis| {
            recent.push(Duration::from_millis(millis));
            recent.median().unwrap().as_millis()
        });
        assert_eq!(medians, [1, 1, 1, 1, 1, 80]);
    }
}
