//! Offers what a framework has just freed back to it, ahead of the fair share order.

use super::cycle::{View, is_for_role};
use super::{Allocation, Allocator, Finding};
use crate::ids::{AgentId, FrameworkId};
use crate::resources::Resources;

impl Allocator {
    /// Books `freed`, which still carries its former allocation role, as offered to the framework in `role`.
    ///
    /// The framework gains nothing that it would not have by keeping its task, so shares, suppression and decline filters
    /// do not apply. Quota limits do, and a role with a guarantee gives nothing to another role.
    pub fn reoffer(
        &mut self,
        framework: &FrameworkId,
        role: &str,
        agent: &AgentId,
        freed: &Resources,
    ) -> Option<Allocation> {
        let framework = self.frameworks.get(self.frameworks.number(framework)?)?;
        if !matches!(framework.unlisted(role), None | Some(Finding::Suppressed)) {
            return None;
        }
        let (slot, number) = (*framework.slots.get(role)?, self.agents.number(agent)?);
        let view = View {
            agent: self.agents.get(number).filter(|agent| self.is_in_use(agent))?,
            facts: framework.facts.as_ref()?,
            owner: self.slots.get(slot as usize)?.as_ref()?,
            slot,
            shared_given: &Resources::new(),
        };
        let offer = freed.filter(|entry| {
            let kind = entry.kind();
            let may_move = kind
                .allocation_role()
                .is_some_and(|from| self.quotas.may_move(from, role));
            may_move && is_for_role(kind, role) && !kind.is_shared()
        });
        let offer = offer.unallocated();
        if view.hidden(&self.config.visibility()).is_some() || !view.usable().contains(&offer) {
            return None;
        }
        let offer = self.within_limit(role, &offer);
        if offer.is_empty() {
            return None;
        }
        self.agents.get_mut(number)?.take(&offer);
        self.book_offer(number, slot, offer)
    }
}
