//! Refusals: what a framework does not want to be offered again for a while.
//!
//! A filter suppresses an offer when the refused bundle contains the whole prospective offer; more or other resources on
//! the agent break through.

use crate::resources::Resources;
use proto::v1;
use std::collections::BTreeSet;

/// One second in the allocator's unit.
pub const MICROS_PER_SECOND: u64 = 1_000_000;

/// How long a refusal lasts when the framework says nothing (Mesos `Filters.refuse_seconds`).
pub const DEFAULT_REFUSE_SECONDS: f64 = 5.0;

/// The longest refusal; longer ones are cut to it.
pub const MAX_REFUSE_SECONDS: f64 = 365.0 * 24.0 * 3600.0;

/// How long a refusal with these filters lasts, in microseconds; None when the framework wants no filter (0 seconds).
pub fn refuse_duration(filters: Option<&v1::Filters>) -> Option<u64> {
    let seconds = filters.map_or(DEFAULT_REFUSE_SECONDS, v1::Filters::refuse_seconds);
    let seconds = if seconds.is_nan() || seconds < 0.0 {
        DEFAULT_REFUSE_SECONDS
    } else {
        seconds.min(MAX_REFUSE_SECONDS)
    };
    let micros = (seconds * MICROS_PER_SECOND as f64) as u64;
    (micros > 0).then_some(micros)
}

#[derive(Clone, Debug)]
struct Refusal {
    slot: u32,
    refused: Resources,
    until: u64,
}

/// The refusal of an agent that ends first.
#[derive(Clone, Copy, Debug)]
struct FirstToEnd {
    slot: u32,
    until: u64,
    /// Its slot has no other.
    is_only: bool,
}

/// The refusals of one agent.
#[derive(Clone, Debug, Default)]
pub(super) struct AgentFilters {
    /// Sorted by slot.
    refusals: Vec<Refusal>,
    /// Kept here, so that a look at every agent need not fetch the list.
    first_to_end: Option<FirstToEnd>,
}

impl AgentFilters {
    fn places(&self, slot: u32) -> std::ops::Range<usize> {
        let first = self.refusals.partition_point(|refusal| refusal.slot < slot);
        first
            ..first
                + self.refusals[first..]
                    .iter()
                    .take_while(|refusal| refusal.slot == slot)
                    .count()
    }

    fn forget(&mut self, slot: u32, is_over: impl Fn(&Refusal) -> bool) {
        self.refusals
            .extract_if(self.places(slot), |refusal| is_over(refusal))
            .for_each(drop);
        if self.first_to_end() == Some(slot) {
            self.find_first_to_end();
        }
    }

    fn find_first_to_end(&mut self) {
        let first = self.refusals.iter().min_by_key(|refusal| refusal.until);
        self.first_to_end = first.map(|first| FirstToEnd {
            slot: first.slot,
            until: first.until,
            is_only: self.places(first.slot).len() == 1,
        });
    }

    pub(super) fn add(&mut self, slot: u32, refused: Resources, until: u64) {
        // A bundle inside a newer, longer lasting one says nothing more.
        self.forget(slot, |old| old.until <= until && refused.contains(&old.refused));
        self.refusals
            .insert(self.places(slot).end, Refusal { slot, refused, until });
        if self
            .first_to_end
            .is_none_or(|first| first.slot == slot || (until, slot) < (first.until, first.slot))
        {
            self.find_first_to_end();
        }
    }

    /// What the slot refuses, and until when.
    pub(super) fn of(&self, slot: u32) -> impl Iterator<Item = (&Resources, u64)> {
        self.refusals[self.places(slot)]
            .iter()
            .map(|refusal| (&refusal.refused, refusal.until))
    }

    /// The slot of each refusal that is still in force.
    pub(super) fn active_slots(&self, now: u64) -> impl Iterator<Item = u32> {
        self.refusals.iter().filter(move |it| it.until > now).map(|it| it.slot)
    }

    /// The slot of that refusal.
    pub(super) fn first_to_end(&self) -> Option<u32> {
        self.first_to_end.map(|first| first.slot)
    }

    /// When the slot's refusal ends, if it has exactly one.
    pub(super) fn only_until(&self, slot: u32) -> Option<u64> {
        if let Some(first) = self.first_to_end.filter(|first| first.slot == slot) {
            return first.is_only.then_some(first.until);
        }
        match &self.refusals[self.places(slot)] {
            [only] => Some(only.until),
            _ => None,
        }
    }

    /// When the last refusal ends that suppresses this offer.
    pub(super) fn refused_until(&self, slot: u32, offer: &Resources) -> Option<u64> {
        let suppressing = self.of(slot).filter(|(refused, _)| refused.contains(offer));
        suppressing.map(|(_, until)| until).max()
    }

    pub(super) fn refuses(&self, slot: u32, offer: &Resources) -> bool {
        self.refused_until(slot, offer).is_some()
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.forget(slot, |_| true);
    }

    pub(super) fn clear(&mut self) {
        self.refusals.clear();
        self.first_to_end = None;
    }

    pub(super) fn expire(&mut self, slot: u32, now: u64) {
        self.forget(slot, |refusal| refusal.until <= now);
    }
}

/// When which refusals end. An entry whose refusal is gone already does nothing.
#[derive(Debug, Default)]
pub(super) struct Expiries(BTreeSet<(u64, u32, u32)>);

impl Expiries {
    pub(super) fn add(&mut self, until: u64, agent: u32, slot: u32) {
        self.0.insert((until, agent, slot));
    }

    /// The refusals that end at `now` or before, as (agent, slot).
    pub(super) fn take_due(&mut self, now: u64) -> Vec<(u32, u32)> {
        let mut due = Vec::new();
        while let Some(&(until, agent, slot)) = self.0.first() {
            if until > now {
                break;
            }
            self.0.pop_first();
            due.push((agent, slot));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_refusal_to_end_is_known_after_every_change() {
        let mut filters = AgentFilters::default();
        for step in 0..2_000_u64 {
            let (slot, until) = ((step * step / 7 % 5) as u32, step / 4 + step * 7_919 % 23);
            match step % 11 {
                0 => filters.remove(slot),
                1..4 => filters.expire(slot, step / 4),
                _ if step % 500 == 4 => filters.clear(),
                _ => filters.add(slot, Resources::from_scalars(&[("cpus", 1 + step as i64 % 3)]), until),
            }
            let first = filters.refusals.iter().min_by_key(|refusal| refusal.until);
            assert_eq!(filters.first_to_end(), first.map(|first| first.slot), "step {step}");
            for slot in 0..5 {
                let ends: Vec<u64> = filters.of(slot).map(|(_, until)| until).collect();
                assert_eq!(
                    filters.only_until(slot),
                    ends.first().copied().filter(|_| ends.len() == 1)
                );
            }
        }
    }

    #[test]
    fn refusals_last_as_long_as_in_mesos() {
        let lasting = |seconds| {
            refuse_duration(Some(&v1::Filters {
                refuse_seconds: Some(seconds),
            }))
        };
        assert_eq!(refuse_duration(None), Some(5_000_000));
        assert_eq!(refuse_duration(Some(&v1::Filters::default())), Some(5_000_000));
        assert_eq!(lasting(0.0), None);
        assert_eq!(lasting(0.5), Some(500_000));
        assert_eq!(lasting(-3.0), Some(5_000_000));
        assert_eq!(lasting(f64::NAN), Some(5_000_000));
        assert_eq!(lasting(1e30), Some(365 * 24 * 3600 * 1_000_000));
        assert_eq!(lasting(f64::INFINITY), Some(365 * 24 * 3600 * 1_000_000));
    }
}
