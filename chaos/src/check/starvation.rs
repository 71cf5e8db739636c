//! The times in which a run of real processes lacked CPU time. They do not count towards a time bound.

use std::ops::Range;

use super::facts::Facts;
use crate::history::note::Note;
use crate::history::{History, Micros};

/// The time for which the run was starved of CPU time.
pub fn starved_time(history: &History) -> Micros {
    Starvation::of(&Facts::of(history)).within(&(0..Micros::MAX))
}

pub(crate) struct Starvation(pub(crate) Vec<Range<Micros>>);

impl Starvation {
    pub(super) fn of(facts: &Facts<'_>) -> Starvation {
        Starvation::in_notes(facts.notes())
    }

    pub(crate) fn in_notes(notes: impl IntoIterator<Item = (Micros, Note)>) -> Starvation {
        let starved = notes.into_iter().filter_map(|(at, note)| match note {
            Note::Starved { since } => Some(since..at),
            _ => None,
        });
        Starvation(starved.collect())
    }

    /// The starved part of this time.
    fn within(&self, time: &Range<Micros>) -> Micros {
        let overlap = |it: &Range<Micros>| it.end.min(time.end).saturating_sub(it.start.max(time.start));
        self.0.iter().map(overlap).sum()
    }

    /// Why a wait that was longer than `bound` proves nothing: without the starved time, it was not.
    pub(super) fn explains(&self, wait: &Range<Micros>, bound: Micros) -> Option<String> {
        let (starved, length) = (self.within(wait), wait.end.saturating_sub(wait.start));
        (starved > 0 && length.saturating_sub(starved) <= bound).then(|| describe(starved, length))
    }

    /// The same for a wait that the harness ended at its limit. Those limits are generous, so a moment does not count.
    pub(crate) fn explains_timeout(&self, wait: &Range<Micros>) -> Option<String> {
        let length = wait.end.saturating_sub(wait.start);
        self.explains(wait, length - length / 4)
    }
}

fn describe(starved: Micros, length: Micros) -> String {
    format!(
        "the run was starved of CPU time for {} of these {} ms",
        starved / 1_000,
        length / 1_000
    )
}
