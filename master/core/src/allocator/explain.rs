//! Why something is not offered. Asks the very functions that a run asks (`cycle::View`, `headroom`), and offers nothing.

use std::sync::Arc;

use super::agents::Agent;
use super::cycle::{View, is_for_role, meets};
use super::headroom::{Cut, Headroom};
use super::{Allocator, SlotOwner};
use crate::ids::{AgentId, FrameworkId};
use crate::prefetch::{entries, prefetched};
use crate::registry::Amounts;
use crate::resources::{Entry, Kind, Resources};

/// Frameworks of a role that one explanation looks at, those that want offers first: each costs a look at every agent.
pub const EXPLAINED_FRAMEWORKS_MAX: usize = 16;

/// What somebody would like to be offered on one agent.
#[derive(Clone, Debug)]
pub struct Demand {
    /// For which role.
    pub role: Arc<str>,
    /// At least so much; empty: any offer.
    pub amounts: Amounts,
    /// For this framework; `None`: for any of the role.
    pub framework: Option<FrameworkId>,
}

/// A resource of which there is too little.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shortage {
    /// Its name.
    pub name: Arc<str>,
    /// How much there is, in thousandths.
    pub left: i64,
}

/// The first thing that speaks against an offer. Ordered by how close the offer is, the closest first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// Nothing: the framework holds such an offer and has not answered it.
    Offered,
    /// Nothing: the next run offers it, unless a framework with a smaller share comes first.
    Fits,
    /// The framework has declined it, until this microsecond of the allocator's clock.
    Filtered(u64),
    /// The rest is held back for guarantees of other roles.
    QuotaGuarantee(Shortage),
    /// The role's limit leaves no more.
    QuotaLimit(Shortage),
    /// What is free is less than the smallest offer that the framework gets.
    BelowMinimum,
    /// It is in an offer to another framework, or for another role.
    OfferedToOther,
    /// The framework's offer constraints exclude the agent.
    Constraints,
    /// The framework lacks this capability.
    FrameworkLacks(&'static str),
    /// The agent lacks this capability.
    AgentLacks(&'static str),
    /// The framework has suppressed offers for the role.
    Suppressed,
    /// The framework is disconnected or deactivated.
    FrameworkInactive,
    /// The framework does not subscribe to the role; if none was named, nobody does.
    NotSubscribed,
    /// Tasks and executors use the rest.
    InUse(Shortage),
    /// The rest is reserved, for this role among others.
    Reserved(Shortage, Arc<str>),
    /// The agent does not have that much.
    TooSmall(Shortage),
    /// The agent is offered to nobody.
    AgentInactive,
}

/// A finding, and the framework that it speaks of.
pub type Explained = (Finding, Option<FrameworkId>);

/// Resources of one agent that a framework has declined.
#[derive(Clone, Debug)]
pub struct Declined {
    /// Of which agent.
    pub agent_id: AgentId,
    /// For which of its roles.
    pub role: Arc<str>,
    /// What it is not offered again.
    pub resources: Resources,
    /// Microsecond of the allocator's clock at which the filter ends.
    pub until: u64,
}

impl Allocator {
    /// What speaks against the demand on each of these agents at `now`; of several frameworks, for the one that comes closest.
    /// Changes nothing that the next run would not.
    pub fn explain<'a>(
        &'a mut self,
        now: u64,
        demand: &Demand,
        agents: impl IntoIterator<Item = &'a AgentId>,
    ) -> Vec<Explained> {
        self.expire_filters(now);
        let headroom = (!self.quotas.is_empty()).then(|| self.headroom());
        let inquiry = Inquiry {
            allocator: self,
            demand,
            headroom,
            clients: self.clients_of(demand),
        };
        // Step by step: each finds the addresses of the next.
        let agents = prefetched(self.agents.find_all(agents), |agent| {
            agent.map(|it| {
                let facts = (it.active, it.facts.region.is_some(), it.blocked.covers(0));
                (
                    facts,
                    it.free("cpus"),
                    it.available.is_empty(),
                    it.filters.first_to_end(),
                )
            })
        });
        let agents = prefetched(agents, |agent| {
            agent.map(|it| it.offers().map(|(_, offered)| entries(offered)).sum::<usize>())
        });
        agents.map(|agent| inquiry.of_agent(agent)).collect()
    }

    /// The framework's filters on these agents that are in force at `now`.
    pub fn declined(&self, now: u64, framework: &FrameworkId, agents: &[AgentId]) -> Vec<Declined> {
        let framework = self.frameworks.number(framework).and_then(|it| self.frameworks.get(it));
        let mut declined = Vec::new();
        for agent in self.agents.find_all(agents).flatten() {
            for (role, slot) in framework.iter().flat_map(|framework| &framework.slots) {
                let in_force = agent.filters.of(*slot).filter(|(_, until)| *until > now);
                declined.extend(in_force.map(|(resources, until)| Declined {
                    agent_id: agent.id.clone(),
                    role: role.clone(),
                    resources: resources.clone(),
                    until,
                }));
            }
        }
        declined
    }

    /// When each of these filters ends, with its role and the place of its agent in `agents`: cheap enough for all agents.
    pub fn filter_ends<'a>(
        &'a self,
        now: u64,
        framework: &FrameworkId,
        agents: impl IntoIterator<Item = &'a AgentId>,
    ) -> Vec<(u64, Arc<str>, usize)> {
        let framework = self.frameworks.number(framework).and_then(|it| self.frameworks.get(it));
        let mut ends = Vec::new();
        let slots = || framework.iter().flat_map(|framework| &framework.slots);
        let agents = prefetched(self.agents.find_all(agents), |agent| {
            agent.map(|it| slots().map(|(_, slot)| it.filters.of(*slot).count()).sum::<usize>())
        });
        for (place, agent) in agents.enumerate() {
            for (role, slot) in slots() {
                let filters = agent.iter().flat_map(|agent| agent.filters.of(*slot));
                let in_force = filters.filter(|(_, until)| *until > now);
                ends.extend(in_force.map(|(_, until)| (until, role.clone(), place)));
            }
        }
        ends
    }

    fn clients_of(&self, demand: &Demand) -> Vec<Client<'_>> {
        let client = |number| {
            let framework = self.frameworks.get(number)?;
            let facts = framework.facts.as_ref().filter(|it| it.roles.contains(&demand.role))?;
            let slot = *framework.slots.get(&demand.role)?;
            Some(Client {
                id: &framework.id,
                facts,
                owner: self.slots.get(slot as usize)?.as_ref()?,
                slot,
                unlisted: framework.unlisted(&demand.role),
            })
        };
        let mut clients: Vec<Client<'_>> = match &demand.framework {
            Some(id) => self.frameworks.number(id).and_then(client).into_iter().collect(),
            None => self
                .frameworks
                .iter()
                .filter_map(|(_, number)| client(number))
                .collect(),
        };
        clients.sort_by(|a, b| a.unlisted.cmp(&b.unlisted));
        clients.truncate(EXPLAINED_FRAMEWORKS_MAX);
        clients
    }
}

/// A framework in the role that is asked about.
struct Client<'a> {
    id: &'a FrameworkId,
    facts: &'a super::FrameworkFacts,
    owner: &'a SlotOwner,
    slot: u32,
    unlisted: Option<Finding>,
}

impl Client<'_> {
    fn view<'a>(&'a self, agent: &'a Agent) -> View<'a> {
        static NOTHING: Resources = Resources::new();
        View {
            agent,
            facts: self.facts,
            owner: self.owner,
            slot: self.slot,
            shared_given: &NOTHING,
        }
    }
}

/// What is the same for all agents of one explanation.
struct Inquiry<'a> {
    allocator: &'a Allocator,
    demand: &'a Demand,
    headroom: Option<Headroom>,
    clients: Vec<Client<'a>>,
}

impl Inquiry<'_> {
    fn of_agent(&self, agent: Option<&Agent>) -> Explained {
        let Some(agent) = agent.filter(|agent| self.allocator.is_in_use(agent)) else {
            return (Finding::AgentInactive, None);
        };
        if let Some(holder) = self.holder(agent) {
            return (Finding::Offered, Some(holder.clone()));
        }
        let is_free = agent.plain
            && !agent.available.is_empty()
            && self.allocator.config.min_allocatable.is_met(|name| agent.free(name))
            && self.shortage(|name| agent.free(name)).is_none();
        let lack = if is_free { None } else { self.lack_of_room(agent) };
        // Only of "any offer" may a framework have an idea of its own.
        let lack = match lack {
            Some(lack) if !self.demand.amounts.is_empty() => return (lack, None),
            lack => lack,
        };
        // The usual states of an agent, in which the frameworks hardly differ, need no arithmetic for each of them.
        let is_idle = is_free && agent.offers().next().is_none();
        let findings = self.clients.iter().map(|client| {
            let plain = is_idle.then(|| self.of_idle(agent, client)).flatten();
            debug_assert!(plain.is_none() || plain == Some(self.of_client(agent, client).0));
            plain.map_or_else(|| self.of_client(agent, client), |finding| (finding, Some(client.id)))
        });
        if is_idle && let Some((finding, who)) = self.first_filter_to_end(agent) {
            debug_assert_eq!(findings.min().map(|closest| closest.0).as_ref(), Some(&finding));
            return (finding, Some(who.clone()));
        }
        match (findings.min(), lack) {
            (Some((finding @ Finding::Fits, who)), _) | (Some((finding, who)), None) => (finding, who.cloned()),
            (_, Some(lack)) => (lack, None),
            (None, None) => (Finding::NotSubscribed, self.demand.framework.clone()),
        }
    }

    /// Where a run has found that nobody gets the idle agent, no client comes closer than the one whose filter ends first.
    fn first_filter_to_end(&self, agent: &Agent) -> Option<(Finding, &FrameworkId)> {
        let slot = agent
            .filters
            .first_to_end()
            .filter(|_| agent.blocked.covers(self.allocator.listing))?;
        let client = self.clients.iter().find(|client| client.slot == slot)?;
        let finding = self.of_idle(agent, client)?;
        matches!(finding, Finding::Filtered(_)).then_some((finding, client.id))
    }

    /// The first client whose open offers of the agent meet the demand. Offers of one agent can be accepted together.
    fn holder(&self, agent: &Agent) -> Option<&FrameworkId> {
        let is_own = |entry: &&Entry| entry.kind().allocation_role() == Some(&self.demand.role);
        let suffices = |offered: &Resources| {
            let amount = |name: &str| {
                let entries = offered
                    .iter()
                    .filter(|entry| entry.kind().name() == name)
                    .filter(is_own);
                entries.map(Entry::scalar).fold(0, i64::saturating_add)
            };
            offered.iter().any(|entry| is_own(&entry))
                && self.demand.amounts.iter().all(|(name, wanted)| amount(name) >= *wanted)
        };
        let holders = agent.offers().filter(|(_, offered)| suffices(offered));
        let clients = holders.filter_map(|(holder, _)| self.clients.iter().find(|it| it.owner.framework == holder));
        clients.map(|client| client.id).min()
    }

    /// Of an agent that has enough for anybody and is offered to nobody. `None`: it takes a closer look.
    fn of_idle(&self, agent: &Agent, client: &Client<'_>) -> Option<Finding> {
        let hidden = || client.view(agent).hidden(&self.allocator.config.visibility());
        if let Some(finding) = client.unlisted.clone().or_else(hidden) {
            return Some(finding);
        }
        // A run has found that there is no offer, and nothing but a filter is left to be the cause.
        let is_blocked = || agent.blocked.covers(self.allocator.listing) || agent.blocked.contains(client.slot);
        let is_refused = self.headroom.is_none() && client.facts.min_allocatable.is_empty() && is_blocked();
        agent
            .filters
            .only_until(client.slot)
            .filter(|_| is_refused)
            .map(Finding::Filtered)
    }

    /// What would speak against it even if every offer of the agent came back.
    fn lack_of_room(&self, agent: &Agent) -> Option<Finding> {
        if let Some(shortage) = self.shortage(|name| agent.in_total(name)) {
            return Some(Finding::TooSmall(shortage));
        }
        if agent.has_reservations()
            && let Some(shortage) = self.shortage(|name| self.for_role(&agent.total, name))
        {
            return self.reserved(&agent.total, &shortage);
        }
        let shortage = self.shortage(|name| {
            let free = match agent.has_reservations() {
                true => self.for_role(&agent.available, name),
                false => agent.free(name),
            };
            let offered = agent.offers().map(|(_, offered)| self.for_role(offered, name));
            offered.fold(free, i64::saturating_add)
        })?;
        let is_idle = agent.has_reservations() && self.shortage(|name| agent.free(name)).is_none();
        let reserved = is_idle.then(|| self.reserved(&agent.available, &shortage)).flatten();
        reserved.or(Some(Finding::InUse(shortage)))
    }

    fn reserved(&self, resources: &Resources, shortage: &Shortage) -> Option<Finding> {
        let mut kinds = resources.iter().map(Entry::kind);
        let kind = kinds.find(|kind| kind.name() == &*shortage.name && !is_for_role(kind, &self.demand.role))?;
        Some(Finding::Reserved(shortage.clone(), kind.reservation_role()?.into()))
    }

    fn of_client<'a>(&'a self, agent: &Agent, client: &'a Client<'_>) -> (Finding, Option<&'a FrameworkId>) {
        let config = &self.allocator.config;
        let own = |finding| (finding, Some(client.id));
        let held = agent.held.get(&client.owner.framework);
        let is_own = |entry: &Entry| entry.kind().allocation_role() == Some(&self.demand.role);
        let held = held.map(|held| held.offered.filter(is_own)).unwrap_or_default();
        let completes = |offer: &Resources| {
            let mut wanted = self.demand.amounts.iter();
            wanted.all(|(name, wanted)| offer.scalar(name).saturating_add(held.scalar(name)) >= *wanted)
        };
        let view = client.view(agent);
        if let Some(finding) = client.unlisted.clone().or_else(|| view.hidden(&config.visibility())) {
            return own(finding);
        }
        let usable = view.usable();
        let least = view.least(&config.min_allocatable);
        if !completes(&usable) || usable.is_empty() || !meets(least, &usable) {
            let shortage = self.shortage(|name| usable.scalar(name).saturating_add(held.scalar(name)));
            let elsewhere = shortage.and_then(|shortage| self.whereabouts(&view, client, &shortage.name));
            return elsewhere.unwrap_or(own(Finding::BelowMinimum));
        }
        let filtered = |offer| agent.filters.refused_until(client.slot, offer).map(Finding::Filtered);
        let Some(headroom) = &self.headroom else {
            return own(filtered(&usable).unwrap_or(Finding::Fits));
        };
        let names = &self.allocator.names;
        let part = match headroom.largest_cut(client.slot, &usable, names) {
            Cut::Whole => usable.clone(),
            Cut::Part(part) => part,
            Cut::Nothing => Resources::new(),
        };
        if completes(&part) && !part.is_empty() && meets(least, &part) {
            return own(filtered(&part).unwrap_or(Finding::Fits));
        }
        let short = self.shortage(|name| part.scalar(name).saturating_add(held.scalar(name)));
        let short = short.iter().map(|shortage| &*shortage.name);
        let mut candidates = short.chain(usable.iter().map(|entry| entry.kind().name()));
        let cut = candidates.find(|name| part.scalar(name) < usable.scalar(name));
        own(cut.map_or(Finding::BelowMinimum, |name| {
            let shortage = Shortage {
                name: name.into(),
                left: part.scalar(name),
            };
            if headroom.is_bound_by_limit(client.slot, name, names) {
                Finding::QuotaLimit(shortage)
            } else {
                Finding::QuotaGuarantee(shortage)
            }
        }))
    }

    /// Where more of a resource is, unused and not reserved for others, that the client does not get.
    fn whereabouts<'a>(
        &'a self,
        view: &View<'_>,
        client: &'a Client<'_>,
        name: &str,
    ) -> Option<(Finding, Option<&'a FrameworkId>)> {
        let is_meant = |kind: &&Kind| kind.name() == name && is_for_role(kind, &self.demand.role);
        for (holder, held) in &view.agent.held {
            let is_other =
                |kind: &Kind| *holder != client.owner.framework || kind.allocation_role() != Some(&self.demand.role);
            if held.offered.iter().map(Entry::kind).filter(is_meant).any(is_other) {
                let holder = self.allocator.frameworks.get(*holder);
                return Some((Finding::OfferedToOther, holder.map(|holder| &holder.id)));
            }
        }
        let mut free = view.agent.available.iter().map(Entry::kind).filter(is_meant);
        let capability = free.find_map(|kind| view.lacks_for(kind))?;
        Some((Finding::FrameworkLacks(capability), Some(client.id)))
    }

    /// The first resource that falls short of the demand; for a demand of any offer, of the smallest offer.
    fn shortage(&self, amount_of: impl Fn(&str) -> i64) -> Option<Shortage> {
        let short = |name: &str, wanted: i64| {
            let left = amount_of(name);
            (left < wanted).then(|| Shortage {
                name: name.into(),
                left,
            })
        };
        let least = &self.allocator.config.min_allocatable;
        if self.demand.amounts.is_empty() && !least.is_met(&amount_of) {
            return least.0.iter().flatten().find_map(|(name, wanted)| short(name, *wanted));
        }
        self.demand
            .amounts
            .iter()
            .find(|(name, wanted)| amount_of(name) < **wanted)
            .map(|(name, _)| Shortage {
                name: name.clone(),
                left: amount_of(name),
            })
    }

    /// Thousandths of a resource that are not reserved for others.
    fn for_role(&self, resources: &Resources, name: &str) -> i64 {
        let is_meant = |entry: &&Entry| entry.kind().name() == name && is_for_role(entry.kind(), &self.demand.role);
        resources
            .iter()
            .filter(is_meant)
            .map(Entry::quantity)
            .fold(0, i64::saturating_add)
    }
}
