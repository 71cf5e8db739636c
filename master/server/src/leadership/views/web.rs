//! What the web UI reads of a leadership. Unlike [`SoftState`](crate::leadership::SoftState) it copies neither all agents nor all offers.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::time::Duration;

use master_core::Registry;
use master_core::ids::{AgentId, FrameworkId, OfferId};
use tokio::time::Instant;

use super::soft_state::OfferSoftState;
use crate::leadership::handlers::View;
use crate::leadership::views::sums::Sums;

/// The connection of a framework.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscription {
    /// Microseconds of the wall clock; `None` while it is disconnected.
    pub(crate) since: Option<u64>,
    pub(crate) is_active: bool,
    /// What is left of its failover timeout.
    pub(crate) removal_in: Option<Duration>,
    pub(crate) suppressed_roles: Vec<String>,
}

/// Why an admitted agent is not connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// It has not reregistered with this leadership.
    Recovered,
    Disconnected,
}

/// The outcome of one walk over agents and offers.
#[derive(Debug, Default)]
pub(crate) struct Census {
    pub(crate) absent: BTreeMap<AgentId, Absence>,
    /// By framework and role.
    pub(crate) offered: BTreeMap<(FrameworkId, String), Sums>,
    pub(crate) offers: usize,
}

impl View<'_> {
    /// The registry, and the connections of its frameworks.
    pub(crate) fn glance(&self) -> (Registry, BTreeMap<FrameworkId, Subscription>) {
        let now = Instant::now();
        let subscriptions = self.frameworks.iter().map(|(id, connection)| {
            let is_kept = connection.is_subscribed() || self.outage.protects(connection.connected_at());
            let removal = connection.removal_due().filter(|_| !is_kept);
            let subscription = Subscription {
                since: connection.subscribed_at().filter(|_| connection.is_subscribed()),
                is_active: connection.is_active(),
                removal_in: removal.map(|due| due.saturating_duration_since(now)),
                suppressed_roles: connection.suppressed_roles(),
            };
            (id.clone(), subscription)
        });
        (self.registry.clone(), subscriptions.collect())
    }

    pub(crate) fn census(&self) -> Census {
        let mut census = Census::default();
        let disconnected = self.agents.iter().filter(|(_, agent)| !agent.is_connected());
        let mut absent: Vec<_> = disconnected
            .map(|(id, _)| (id.clone(), Absence::Disconnected))
            .collect();
        if self.agents.iter().count() != self.registry.agent_count() {
            // Both are in the order of their ids.
            let mut back = self.agents.iter().map(|(id, _)| id).peekable();
            for agent in self.registry.agents() {
                while back.next_if(|id| **id < agent.id).is_some() {}
                if back.next_if_eq(&&agent.id).is_none() {
                    absent.push((agent.id.clone(), Absence::Recovered));
                }
            }
        }
        census.absent = absent.into_iter().collect();
        let mut offered: BTreeMap<_, Sums> = BTreeMap::new();
        for (_, offer) in self.offers.iter() {
            offered
                .entry((&offer.framework_id, &offer.role))
                .or_default()
                .count(&offer.resources, 1);
            census.offers += 1;
        }
        census.offered = offered
            .into_iter()
            .map(|((id, role), sums)| ((id.clone(), role.clone()), sums))
            .collect();
        census
    }

    /// [`Census::absent`] for a few agents, without a walk over all of them.
    pub(crate) fn absences(&self, agents: Vec<AgentId>) -> BTreeMap<AgentId, Absence> {
        let absence = |id| match self.agents.get(&id) {
            Some(agent) => (!agent.is_connected()).then_some((id, Absence::Disconnected)),
            None => self.registry.agent(&id).is_some().then_some((id, Absence::Recovered)),
        };
        agents.into_iter().filter_map(absence).collect()
    }

    pub(crate) fn open_offers_of_agents(&self, agents: &[AgentId]) -> Vec<(OfferId, OfferSoftState)> {
        self.copy_offers(agents.iter().flat_map(|id| self.offers.of_agent(id)))
    }

    /// How many there are, and the first `limit` of them.
    pub(crate) fn open_offers_of_framework(
        &self,
        id: &FrameworkId,
        limit: usize,
    ) -> (usize, Vec<(OfferId, OfferSoftState)>) {
        let mut own = self.offers.iter().filter(|(_, offer)| offer.framework_id == *id);
        let first = self.copy_offers(own.by_ref().take(limit).map(|(id, _)| id.clone()));
        (first.len() + own.count(), first)
    }

    fn copy_offers(&self, ids: impl Iterator<Item = OfferId>) -> Vec<(OfferId, OfferSoftState)> {
        let copy = |id| {
            let offer = self.offers.get(&id)?;
            let copy = OfferSoftState {
                framework_id: offer.framework_id.clone(),
                agent_id: offer.agent_id.clone(),
                role: offer.role.clone(),
                resources: offer.resources.clone(),
            };
            Some((id, copy))
        };
        ids.filter_map(copy).collect()
    }

    /// Where the drivers of frameworks with tasks are, or last were.
    pub(crate) fn drivers_with_tasks(&self) -> impl Iterator<Item = SocketAddrV4> {
        self.frameworks.iter().filter_map(|(id, connection)| {
            let address = connection.driver()?.address;
            self.registry.tasks_of_framework(id).next().map(|_| address)
        })
    }
}
