//! Which agents a framework can be offered at all, however idle they are.

use super::agents::Agent;
use super::cycle::{View, is_for_role, meets};
use super::{Allocator, Finding};
use crate::ids::{AgentId, FrameworkId};
use crate::resources::Resources;

/// Why an agent is never offered to a framework.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[allow(missing_docs)]
pub enum Obstacle {
    #[error("its offer constraints exclude them")]
    Constraints,
    #[error("it lacks the capability {0}")]
    FrameworkLacks(&'static str),
    #[error("they lack the capability {0}")]
    AgentLacks(&'static str),
    #[error("what they have for its roles is less than the smallest offer")]
    TooSmall,
    #[error("they are not in --whitelist")]
    Whitelist,
}

impl Allocator {
    /// Every active agent, with what keeps it from all roles in which the framework wants offers. Empty if it wants none.
    pub fn obstacles<'a>(
        &'a self,
        framework: &FrameworkId,
    ) -> impl Iterator<Item = (&'a AgentId, Option<Obstacle>)> + use<'a> {
        let framework = self.frameworks.number(framework).and_then(|it| self.frameworks.get(it));
        let slots = framework.iter().flat_map(|framework| {
            let slots = framework.slots.iter();
            slots.filter(|(role, _)| framework.unlisted(role).is_none())
        });
        let slots: Vec<u32> = slots.map(|(_, slot)| *slot).collect();
        let count = if slots.is_empty() { 0 } else { usize::MAX };
        let agents = self
            .agents
            .iter()
            .take(count)
            .filter_map(|(_, number)| self.agents.get(number));
        agents.filter(|agent| agent.active).map(move |agent| {
            let closest = slots.iter().map(|slot| self.obstacle(agent, *slot)).min();
            (&agent.id, closest.flatten())
        })
    }

    fn obstacle(&self, agent: &Agent, slot: u32) -> Option<Obstacle> {
        if !self.is_in_use(agent) {
            return Some(Obstacle::Whitelist);
        }
        let owner = self.slots.get(slot as usize)?.as_ref()?;
        let view = View {
            agent,
            facts: self.frameworks.get(owner.framework)?.facts.as_ref()?,
            owner,
            slot,
            shared_given: &Resources::new(),
        };
        match view.hidden(&self.config.visibility()) {
            Some(Finding::FrameworkLacks(capability)) => return Some(Obstacle::FrameworkLacks(capability)),
            Some(Finding::AgentLacks(capability)) => return Some(Obstacle::AgentLacks(capability)),
            Some(_) => return Some(Obstacle::Constraints),
            None => {}
        }
        let usable =
            (agent.total).filter(|it| is_for_role(it.kind(), &owner.role) && view.lacks_for(it.kind()).is_none());
        let is_enough = !usable.is_empty() && meets(view.least(&self.config.min_allocatable), &usable);
        (!is_enough).then_some(Obstacle::TooSmall)
    }
}
