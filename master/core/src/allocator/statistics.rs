//! The allocator's state per role, for metrics.

use std::collections::BTreeMap;

use super::Allocator;

/// Figures of one role, without its sub-roles.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RoleStatistics {
    /// The largest fraction of any resource that is offered or allocated to it, divided by its weight.
    pub dominant_share: f64,
    /// Decline filters in force, over all its frameworks and all agents.
    pub active_filters: usize,
}

impl Allocator {
    /// One entry for each role that has a framework.
    pub fn role_statistics(&self, now: u64) -> BTreeMap<&str, RoleStatistics> {
        let mut filters = vec![0; self.slots.len()];
        let agents = self.agents.iter().filter_map(|(_, number)| self.agents.get(number));
        for slot in agents.flat_map(|agent| agent.filters.active_slots(now)) {
            if let Some(count) = filters.get_mut(slot as usize) {
                *count += 1;
            }
        }
        let mut roles: BTreeMap<&str, RoleStatistics> = BTreeMap::new();
        for ((slot, owner), filters) in (0..).zip(&self.slots).zip(filters) {
            let Some(owner) = owner else { continue };
            let role = roles.entry(&owner.role).or_default();
            role.dominant_share = self.tree.role_share(slot, &self.names).unwrap_or(0.0);
            role.active_filters += filters;
        }
        roles
    }
}
