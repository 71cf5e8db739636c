//! Passes declined resources on at once. Otherwise idle frameworks, whose share is the lowest, would take turns for ever.
//!
//! A *round* of an agent begins with a decline, and visits each framework at most once, in the usual order. Only an offer of a
//! regular run begins the next one, so declining without a filter causes no busy loop.

use std::collections::BTreeSet;

use super::agents::Agent;
use super::{Allocation, Allocator, MICROS_PER_SECOND};
use crate::ids::{AgentId, FrameworkId};

/// Bounds the work in a large, idle fleet. A round that has begun is always finished, so the last framework gets offers too.
const OFFERS_PER_SECOND: usize = 5_000;
/// The bound halves, down to this, with each second in which no framework has used an offer of a round.
const IDLE_OFFERS_PER_SECOND: usize = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Run {
    Regular,
    /// Skips the frameworks that have declined the agent in this round.
    Declined,
}

#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// Agents that were declined since the last such run.
    due: BTreeSet<u32>,
    second: u64,
    /// The offers that the rounds of that second may need.
    planned: usize,
    /// The seconds with rounds since a framework last used an offer of one.
    idle_seconds: u32,
}

impl Rounds {
    fn begin(&mut self, now: u64, offers: usize) -> bool {
        if self.second != now / MICROS_PER_SECOND {
            self.idle_seconds = self.idle_seconds.saturating_add(u32::from(self.planned > 0));
            (self.second, self.planned) = (now / MICROS_PER_SECOND, 0);
        }
        let bound = OFFERS_PER_SECOND.unbounded_shr(self.idle_seconds.saturating_sub(1));
        let has_room = self.planned < bound.max(IDLE_OFFERS_PER_SECOND);
        self.planned = self.planned.saturating_add(offers);
        has_room
    }

    /// A framework uses resources that it was offered on this agent.
    pub(super) fn note_use(&mut self, agent: &Agent) {
        if !agent.declined_by.is_empty() {
            self.idle_seconds = 0;
        }
    }
}

impl Agent {
    /// A round is over when no offer is left that could be declined.
    pub(super) fn end_idle_round(&mut self) {
        if !self.declined_by.is_empty() && self.held.values().all(|held| held.offered.is_empty()) {
            self.declined_by.clear();
        }
    }
}

impl Allocator {
    /// Notes that the framework has declined an offer, for [`Allocator::allocate_declined`].
    pub fn note_decline(&mut self, now: u64, framework: &FrameworkId, role: &str, agent: &AgentId) {
        let framework = self.frameworks.number(framework).and_then(|it| self.frameworks.get(it));
        if let Some(slot) = framework.and_then(|it| it.slots.get(role))
            && let Some(number) = self.agents.number(agent)
            && let Some(agent) = self.agents.get_mut(number)
            && (!agent.declined_by.is_empty() || self.rounds.begin(now, self.slots.len()))
        {
            agent.declined_by.insert(*slot);
            self.rounds.due.insert(number);
        }
    }

    /// Offers what was declined to the frameworks that are next. Otherwise like [`Allocator::allocate`], which it has to precede.
    pub fn allocate_declined(&mut self, now: u64) -> Vec<Allocation> {
        let due = std::mem::take(&mut self.rounds.due);
        if due.is_empty() {
            return Vec::new();
        }
        let allocations = self.run(now, now, due.iter().copied().collect(), Run::Declined);
        let passed_on = BTreeSet::from_iter(allocations.iter().filter_map(|it| self.agents.number(&it.agent_id)));
        for number in due.difference(&passed_on) {
            if let Some(agent) = self.agents.get_mut(*number) {
                agent.declined_by.clear();
            }
        }
        allocations
    }
}
