//! What remains of a `handover`: this replica no longer claims to lead, and may report a handicap.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How long a handicap lasts.
const HANDICAP_TIME: Duration = Duration::from_secs(600);

/// What this replica has to remember about handing over.
#[derive(Debug, Default)]
pub(super) struct Resignation(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The term, and the moment from which it no longer claims to lead in it.
    resigned: Option<(u64, Instant)>,
    /// The handicap and its end.
    handicap: Option<(Duration, Instant)>,
}

impl Resignation {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first call of a term counts.
    pub(super) fn resign(&self, term: u64, from: Instant) {
        let mut state = self.state();
        if state.resigned.is_none_or(|(resigned, _)| resigned != term) {
            state.resigned = Some((term, from));
        }
    }

    pub(super) fn has_resigned(&self, term: u64) -> bool {
        let resigned = self.state().resigned;
        resigned.is_some_and(|(resigned, from)| resigned == term && from <= Instant::now())
    }

    pub(super) fn set_handicap(&self, time: Duration) {
        self.state().handicap = Some((time, Instant::now() + HANDICAP_TIME));
    }

    pub(super) fn handicap(&self) -> Duration {
        let handicap = self.state().handicap.filter(|(_, until)| Instant::now() < *until);
        handicap.map(|(time, _)| time).unwrap_or_default()
    }
}
