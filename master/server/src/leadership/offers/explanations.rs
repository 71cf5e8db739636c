//! What [`crate::explain`] asks the allocator, a few agents at a time. Times leave here in microseconds of the wall clock.

use std::sync::Arc;

use master_core::allocator::{Declined, Demand, Explained, Finding};
use master_core::ids::{AgentId, FrameworkId};

use super::history::OfferHistory;
use crate::leadership::handlers::Explainer;

impl Explainer<'_> {
    /// One finding for each agent.
    pub(crate) fn explain(&mut self, demand: &Demand, agents: &[&AgentId]) -> Vec<Explained> {
        let mut explained = self
            .allocator
            .explain(self.tenure.age_micros(), demand, agents.iter().copied());
        for (finding, _) in &mut explained {
            if let Finding::Filtered(until) = finding {
                *until = self.on_wall_clock(*until);
            }
        }
        explained
    }

    /// The framework's filters on these agents.
    pub(crate) fn declined(&self, framework_id: &FrameworkId, agents: &[AgentId]) -> Vec<Declined> {
        let mut declined = self.allocator.declined(self.tenure.age_micros(), framework_id, agents);
        for filter in &mut declined {
            filter.until = self.on_wall_clock(filter.until);
        }
        declined
    }

    /// Only when they end, by the allocator's clock, with the role and the place of the agent in `agents`.
    pub(crate) fn filter_ends(&self, framework_id: &FrameworkId, agents: &[&AgentId]) -> Vec<(u64, Arc<str>, usize)> {
        self.allocator
            .filter_ends(self.tenure.age_micros(), framework_id, agents.iter().copied())
    }

    pub(crate) fn offer_history(&self, framework_id: &FrameworkId) -> OfferHistory {
        self.offers.history(framework_id).cloned().unwrap_or_default()
    }

    /// The allocator's clock starts with the leadership.
    fn on_wall_clock(&self, micros: u64) -> u64 {
        self.tenure.elected_at().saturating_add(micros)
    }
}
