//! Trouble that goes on and on is said once, and then rarely.
//!
//! Whoever tries something again and again asks here, after each failure, whether to log it. Must never log by itself: only the
//! caller knows what failed, and what to do about it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long trouble has to go on before it is worth a line: restarts and failovers are shorter.
pub const WORTH_SAYING: Duration = Duration::from_secs(3);
/// Between two lines about the same trouble.
pub const REPEATED_AFTER: Duration = Duration::from_secs(600);
/// Most keys that [`RecurringBy`] remembers.
const KEYS_MAX: usize = 1_024;

/// One thing that may fail again and again.
#[derive(Clone, Copy, Debug, Default)]
pub struct Recurring {
    since: Option<Instant>,
    said: Option<Instant>,
}

impl Recurring {
    /// An attempt that was begun at `began` has failed. Returns whether that is to be said now.
    pub fn is_due(&mut self, began: Instant) -> bool {
        let since = *self.since.get_or_insert(began);
        let is_due = since.elapsed() >= WORTH_SAYING && self.said.is_none_or(|said| said.elapsed() >= REPEATED_AFTER);
        if is_due {
            self.said = Some(Instant::now());
        }
        is_due
    }

    /// An attempt has succeeded. Returns whether the trouble before had been said, so that its end is news.
    pub fn is_over(&mut self) -> bool {
        std::mem::take(self).said.is_some()
    }
}

/// The same for each of many, such as addresses.
#[derive(Debug)]
pub struct RecurringBy<K>(BTreeMap<K, Recurring>);

impl<K> Default for RecurringBy<K> {
    fn default() -> Self {
        RecurringBy(BTreeMap::new())
    }
}

impl<K: Ord + Clone> RecurringBy<K> {
    /// As [`Recurring::is_due`].
    pub fn is_due(&mut self, key: &K, began: Instant) -> bool {
        if self.0.len() >= KEYS_MAX && !self.0.contains_key(key) {
            let oldest = self.0.iter().min_by_key(|(_, trouble)| trouble.said.or(trouble.since));
            if let Some(oldest) = oldest.map(|(key, _)| key.clone()) {
                self.0.remove(&oldest);
            }
        }
        self.0.entry(key.clone()).or_default().is_due(began)
    }

    /// The same for trouble that does not pass by itself, and so is worth a line the first time.
    pub fn is_due_at_once(&mut self, key: &K) -> bool {
        self.is_due(key, Instant::now() - WORTH_SAYING)
    }

    /// As [`Recurring::is_over`].
    pub fn is_over(&mut self, key: &K) -> bool {
        self.0.remove(key).is_some_and(|mut trouble| trouble.is_over())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lasting_trouble_is_said_once_and_then_rarely() {
        let (mut trouble, mut said) = (Recurring::default(), 0);
        for _ in 0..1_300 {
            said += u32::from(trouble.is_due(Instant::now()));
            advance(Duration::from_secs(1)).await;
        }
        assert_eq!(said, 3, "after 3, 603 and 1203 seconds");
        assert!(trouble.is_over());
        assert!(!trouble.is_over(), "its end is news once");
        assert!(!trouble.is_due(Instant::now()), "other trouble, which has only begun");
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_attempt_that_took_long_is_said() {
        let began = Instant::now();
        advance(Duration::from_secs(10)).await;
        assert!(Recurring::default().is_due(began));
    }

    #[tokio::test(start_paused = true)]
    async fn each_key_has_its_own_trouble_and_they_are_bounded() {
        let mut troubles = RecurringBy::default();
        let began = Instant::now();
        advance(Duration::from_secs(10)).await;
        assert!(troubles.is_due(&0, began));
        assert!(!troubles.is_due(&0, began));
        for key in 1..=KEYS_MAX {
            advance(Duration::from_millis(1)).await;
            assert!(troubles.is_due(&key, began));
        }
        assert_eq!(troubles.0.len(), KEYS_MAX);
        assert!(!troubles.is_over(&0), "it gave way");
        assert!(troubles.is_over(&KEYS_MAX));
    }
}
