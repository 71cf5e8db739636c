//! The order in which kinds of faults are tried.
//!
//! Kinds come from a shuffled deck, so that every one comes up before any comes up much more often than its weight says.
//! A fault that is not possible at the moment goes back to the end of the deck. A deck whose remaining faults stay impossible is
//! replaced: otherwise one such kind would end all faults.

use std::collections::VecDeque;

use super::faults;
use crate::fault::FaultKind;
use crate::random::Random;

/// Turns in which every remaining fault was impossible, after which the deck is replaced.
const STALLS_MAX: u32 = 4;

/// The faults that remain of the current round. A turn draws them until one begins, each at most once.
#[derive(Default)]
pub(super) struct Deck {
    remaining: VecDeque<FaultKind>,
    /// How many were impossible in this turn.
    impossible: usize,
    /// Consecutive turns in which all were.
    stalls: u32,
}

impl Deck {
    /// Starts a turn, with a new deck of `kinds` if necessary. Returns how often the turn may draw.
    pub(super) fn start_turn(&mut self, kinds: &[FaultKind], dice: &mut Random) -> usize {
        let has_stalled = std::mem::take(&mut self.impossible) == self.remaining.len();
        self.stalls = if has_stalled { self.stalls + 1 } else { 0 };
        if self.remaining.is_empty() || self.stalls >= STALLS_MAX {
            let copies = |kind: &FaultKind| std::iter::repeat_n(*kind, faults::weight(*kind));
            let mut deck: Vec<FaultKind> = kinds.iter().flat_map(copies).collect();
            dice.shuffle(&mut deck);
            (self.remaining, self.stalls) = (deck.into(), 0);
        }
        self.remaining.len()
    }

    pub(super) fn draw(&mut self) -> Option<FaultKind> {
        self.remaining.pop_front()
    }

    /// Takes back a fault that has to wait for another one to end.
    pub(super) fn postpone(&mut self, kind: FaultKind) {
        self.remaining.push_back(kind);
    }

    /// Takes back a fault that the state of the cluster does not allow.
    pub(super) fn reject(&mut self, kind: FaultKind) {
        self.postpone(kind);
        self.impossible += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TURNS: usize = 60;

    /// How many snapshots begin if `put_back` is called for every removal of a member.
    fn snapshots(seed: u64, put_back: fn(&mut Deck, FaultKind)) -> usize {
        let (mut deck, mut dice, mut begun) = (Deck::default(), Random::new(seed), 0);
        for _ in 0..TURNS {
            for _ in 0..deck.start_turn(&[FaultKind::Snapshot, FaultKind::RemoveMember], &mut dice) {
                let kind = deck.draw().unwrap();
                if kind == FaultKind::Snapshot {
                    begun += 1;
                    break;
                }
                put_back(&mut deck, kind);
            }
        }
        begun
    }

    #[test]
    fn a_fault_that_stays_impossible_does_not_end_the_others() {
        for seed in 0..20 {
            let begun = snapshots(seed, Deck::reject);
            assert!(begun >= TURNS / (STALLS_MAX as usize + 1), "seed {seed}: {begun}");
        }
    }

    #[test]
    fn a_fault_that_waits_for_another_one_keeps_its_place_in_the_round() {
        for seed in 0..20 {
            assert_eq!(snapshots(seed, Deck::postpone), 1, "seed {seed}");
        }
    }
}
