//! The latest few measurements of a duration.

use std::collections::VecDeque;
use std::time::Duration;

/// The last `N` samples.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recent<const N: usize>(VecDeque<Duration>);

impl<const N: usize> Recent<N> {
    pub(crate) fn push(&mut self, sample: Duration) {
        if self.0.len() == N {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    pub(crate) fn last(&self) -> Option<Duration> {
        self.0.back().copied()
    }

    /// Unlike a mean it is not moved by one stall, and it follows a lasting change after half of the samples.
    pub(crate) fn median(&self) -> Option<Duration> {
        let mut sorted = [Duration::ZERO; N];
        let sorted = &mut sorted[..self.0.len()];
        sorted
            .iter_mut()
            .zip(&self.0)
            .for_each(|(place, sample)| *place = *sample);
        sorted.sort_unstable();
        sorted.get(sorted.len().checked_sub(1)? / 2).copied()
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
