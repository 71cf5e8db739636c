//! Offers a framework what it has just freed, or was offered before a failover, ahead of the fair share order.

use super::cycle::{View, is_for_role};
use super::headroom::Cut;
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
        let (number, slot, usable) = self.usable_by(framework, role, agent)?;
        let offer = freed.filter(|entry| {
            let kind = entry.kind();
            let may_move = kind
                .allocation_role()
                .is_some_and(|from| self.quotas.may_move(from, role));
            may_move && is_for_role(kind, role) && !kind.is_shared()
        });
        let offer = offer.unallocated();
        if !usable.contains(&offer) {
            return None;
        }
        let offer = self.within_limit(role, &offer);
        if offer.is_empty() {
            return None;
        }
        self.agents.get_mut(number)?.take(&offer);
        self.book_offer(number, slot, offer)
    }

    /// Books everything that a run could offer the framework on this agent. Shares, suppression and decline filters do not apply.
    pub fn offer_now(&mut self, framework: &FrameworkId, role: &str, agent: &AgentId) -> Option<Allocation> {
        let (number, slot, usable) = self.usable_by(framework, role, agent)?;
        let cut = match self.quotas.is_empty() {
            true => Cut::Whole,
            false => self.headroom().largest_cut(slot, &usable, &self.names),
        };
        let offer = match cut {
            Cut::Whole => usable,
            Cut::Part(part) => part,
            Cut::Nothing => return None,
        };
        self.agents.get_mut(number).filter(|_| !offer.is_empty())?.take(&offer);
        self.book_offer(number, slot, offer)
    }

    /// The agent's number, the slot, and the available resources that it may have.
    fn usable_by(&self, framework: &FrameworkId, role: &str, agent: &AgentId) -> Option<(u32, u32, Resources)> {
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
        let is_visible = view.hidden(&self.config.visibility()).is_none();
        is_visible.then(|| (number, slot, view.usable()))
    }
}
