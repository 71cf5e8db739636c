//! What one framework was offered by this leadership, and what came of it.

use std::collections::VecDeque;
use std::sync::Arc;

use super::state::Offer;

/// Offers that are remembered for each framework: one screen.
const RECENT_MAX: usize = 20;

/// What came of an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Not answered yet.
    Outstanding,
    /// Accepted with at least one operation.
    Accepted,
    /// Declined, or accepted without an operation.
    Declined,
    /// Taken back by the master.
    Rescinded,
}

impl Fate {
    /// As in JSON.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Fate::Outstanding => "outstanding",
            Fate::Accepted => "accepted",
            Fate::Declined => "declined",
            Fate::Rescinded => "rescinded",
        }
    }
}

/// An offer, answered or not.
#[derive(Clone, Debug)]
pub(crate) struct Made {
    pub(crate) offer: Arc<Offer>,
    /// Microseconds of the wall clock.
    pub(crate) at: u64,
    pub(crate) fate: Fate,
}

/// Counts of all offers, and the latest ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct OfferHistory {
    /// By [`Fate`].
    counts: [u64; 4],
    recent: VecDeque<Made>,
}

impl OfferHistory {
    pub(crate) fn made(&mut self, offer: Arc<Offer>, at: u64) {
        let fate = Fate::Outstanding;
        self.counts[fate as usize] += 1;
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(Made { offer, at, fate });
    }

    pub(crate) fn ended(&mut self, offer: &Arc<Offer>, fate: Fate) {
        self.counts[Fate::Outstanding as usize] -= 1;
        self.counts[fate as usize] += 1;
        if let Some(made) = self.recent.iter_mut().find(|made| Arc::ptr_eq(&made.offer, offer)) {
            made.fate = fate;
        }
    }

    pub(crate) fn count(&self, fate: Fate) -> u64 {
        self.counts[fate as usize]
    }

    pub(crate) fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Newest first.
    pub(crate) fn recent(&self) -> impl Iterator<Item = &Made> {
        self.recent.iter()
    }
}
