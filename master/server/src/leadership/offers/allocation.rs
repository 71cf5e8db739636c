//! Outstanding offers and allocation runs. Offers die with the leadership, without RESCIND.

use std::collections::BTreeSet;

use libprocess::Upid;
use master_core::Registry;
use master_core::allocator::{Allocation, Requested, refuse_duration};
use master_core::ids::{AgentId, FrameworkId, OfferId};
use master_core::registry::{Agent, Executor};
use master_core::resources::Resources;
use proto::v1::framework_info::capability::Type as Capability;
use proto::v1::scheduler::{Event, call, event};
use proto::v1::{self};
use tokio::time::Instant;

use super::history::Fate;
use super::state::Offer;
use crate::leadership::frameworks::stream::event;
use crate::leadership::handlers::OfferHandler;
use crate::leadership::timers::Timer;

pub(crate) fn roles_of(registry: &Registry, framework_id: &FrameworkId) -> Vec<String> {
    registry.framework(framework_id).map_or_else(Vec::new, |framework| {
        framework.roles().into_iter().map(str::to_owned).collect()
    })
}

impl OfferHandler<'_> {
    pub(crate) fn allocate_periodically(&mut self, due: Instant, now: Instant) {
        // This run offers again what was declined.
        self.allocate(None, due);
        self.make_inverse_offers(now);
        self.reoffers.expire(now);
        self.timers
            .at(now + self.context.config.allocation_interval, Timer::Allocate);
    }

    /// Offers what the last inputs made available.
    pub(crate) fn allocate_requested(&mut self) {
        self.reoffer_freed();
        self.offer_declined();
        let Some(due) = self.note_requested_runs() else { return };
        match self.allocator.take_requested() {
            Requested::Nothing => {}
            Requested::Agents(agents) => self.allocate(Some(&agents), due),
            Requested::AllAgents => self.allocate(None, due),
        }
        self.context.metrics.allocation_runs.set_requests(0);
    }

    /// One run of the allocator, which was `due` at that moment.
    pub(crate) fn allocate(&mut self, only: Option<&BTreeSet<AgentId>>, due: Instant) {
        self.reoffer_freed();
        self.offer_declined();
        let began = Instant::now();
        let seed = self.context.seams.random_u64();
        let allocations = self.allocator.allocate(self.tenure.age_micros(), seed, only);
        self.context.metrics.allocation_runs.record(due, began, Instant::now());
        self.send_offers(allocations);
    }

    fn offer_declined(&mut self) {
        let allocations = self.allocator.allocate_declined(self.tenure.age_micros());
        if !allocations.is_empty() {
            self.send_offers(allocations);
        }
    }

    /// Has the resources of a declined offer go to the next framework at the end of this turn.
    pub(super) fn pass_on(&mut self, offer: &Offer) {
        self.allocator.note_decline(
            self.tenure.age_micros(),
            &offer.framework_id,
            &offer.role,
            &offer.agent_id,
        );
    }

    pub(super) fn send_offers(&mut self, allocations: impl IntoIterator<Item = Allocation>) {
        let made_at = self.context.seams.clock.now_micros();
        let mut by_framework: std::collections::BTreeMap<FrameworkId, Vec<v1::Offer>> = Default::default();
        for allocation in allocations {
            let offer_id = self.offers.mint_id();
            let offer = Offer {
                framework_id: allocation.framework_id.clone(),
                agent_id: allocation.agent_id,
                role: allocation.role.to_string(),
                resources: allocation.resources,
            };
            let Some(wire) = self.wire_offer(&offer_id, &offer) else {
                // The agent left within this very turn.
                self.take_back(&offer, None);
                continue;
            };
            if let Some(timeout) = self.context.config.offer_timeout {
                self.timers
                    .at(Instant::now() + timeout, Timer::OfferTimeout(offer_id.clone()));
            }
            by_framework.entry(allocation.framework_id).or_default().push(wire);
            self.offers.insert(offer_id, offer, made_at);
        }
        for (framework_id, offers) in by_framework {
            let event = Event {
                offers: Some(event::Offers { offers }),
                ..event(event::Type::Offers)
            };
            // A framework that does not read is disconnected by this, and its offers return.
            self.events().send_event(&framework_id, &event);
        }
    }

    fn wire_offer(&self, offer_id: &OfferId, offer: &Offer) -> Option<v1::Offer> {
        let agent = self.registry.agent(&offer.agent_id)?;
        let connection = self.agents.get(&offer.agent_id)?;
        let framework = self.registry.framework(&offer.framework_id)?;
        let multi_role = framework.has_capability(Capability::MultiRole);
        let refined = framework.has_capability(Capability::ReservationRefinement);
        let mut resources = if refined {
            offer.resources.to_proto()
        } else {
            offer.resources.to_proto_pre_refinement()
        };
        if !multi_role {
            for resource in &mut resources {
                resource.allocation_info = None;
            }
        }
        Some(v1::Offer {
            resources,
            allocation_info: multi_role.then(|| v1::resource::AllocationInfo {
                role: Some(offer.role.clone()),
            }),
            ..bare_offer(self.registry, offer_id, &framework.id, agent, connection.pid(), |_| {
                true
            })
        })
    }

    /// DECLINE: ids of offers that are unknown, or another framework's, are ignored.
    pub(crate) fn decline(&mut self, framework_id: &FrameworkId, decline: &call::Decline) {
        let refuse = refuse_duration(decline.filters.as_ref());
        for offer_id in decline.offer_ids.iter().map(OfferId::from) {
            if let Some(offer) = self.offers.remove_own(framework_id, &offer_id, Fate::Declined) {
                self.take_back(&offer, refuse);
                self.pass_on(&offer);
            }
        }
    }

    /// An offer's resources return to the allocator, refused for so many microseconds if at all.
    pub(crate) fn take_back(&mut self, offer: &Offer, refuse: Option<u64>) {
        self.recover_offered(&offer.framework_id, &offer.agent_id, &offer.resources, refuse);
    }

    /// Resources of consumed offers that no task uses return to the allocator.
    pub(crate) fn recover_offered(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        resources: &Resources,
        refuse: Option<u64>,
    ) {
        let now = self.tenure.age_micros();
        let unknown = self
            .allocator
            .recover_offered(now, framework_id, agent_id, resources, refuse);
        if !unknown.is_empty() {
            // The agent left meanwhile: the allocator forgot it with everything on it.
            tracing::debug!(%framework_id, %agent_id, %unknown, "recovered resources that were no longer allocated");
        }
    }

    pub(crate) fn revive(&mut self, framework_id: &FrameworkId, roles: &[String]) {
        if !self.subscribed_roles(framework_id, roles) {
            return;
        }
        self.frameworks.revive(framework_id, roles);
        self.inverse_offers.revive(framework_id);
        self.allocator.revive(framework_id, roles);
    }

    pub(crate) fn suppress(&mut self, framework_id: &FrameworkId, roles: &[String]) {
        if !self.subscribed_roles(framework_id, roles) {
            return;
        }
        let named = if roles.is_empty() {
            roles_of(self.registry, framework_id)
        } else {
            roles.to_vec()
        };
        self.frameworks.suppress(framework_id, named);
        self.allocator.suppress(framework_id, roles);
    }

    /// One role that is not subscribed drops the whole call, as in Mesos.
    fn subscribed_roles(&self, framework_id: &FrameworkId, roles: &[String]) -> bool {
        let subscribed = std::collections::BTreeSet::from_iter(roles_of(self.registry, framework_id));
        roles.iter().all(|role| subscribed.contains(role))
    }

    /// Takes one offer back and tells the framework.
    pub(crate) fn rescind(&mut self, offer_id: &OfferId) {
        self.rescind_refused(offer_id, None);
    }

    /// The same; the framework is not offered the resources again for so many microseconds.
    pub(crate) fn rescind_refused(&mut self, offer_id: &OfferId, refuse: Option<u64>) {
        let Some(offer) = self.offers.remove(offer_id, Fate::Rescinded) else {
            return;
        };
        self.take_back(&offer, refuse);
        let rescind = Event {
            rescind: Some(event::Rescind {
                offer_id: offer_id.to_proto(),
            }),
            ..event(event::Type::Rescind)
        };
        self.events().send_event(&offer.framework_id, &rescind);
    }

    pub(crate) fn rescind_offers_of_agent(&mut self, agent_id: &AgentId) {
        for id in self.offers.of_agent(agent_id) {
            self.rescind(&id);
        }
    }

    /// Offers of roles the framework no longer subscribes to.
    pub(crate) fn rescind_foreign_roles(&mut self, framework_id: &FrameworkId) {
        let roles = std::collections::BTreeSet::from_iter(roles_of(self.registry, framework_id));
        for id in self
            .offers
            .ids_where(|offer| offer.framework_id == *framework_id && !roles.contains(&offer.role))
        {
            self.rescind(&id);
        }
    }

    pub(crate) fn rescind_offers_of_framework(&mut self, framework_id: &FrameworkId) {
        for id in self.offers.ids_where(|offer| offer.framework_id == *framework_id) {
            self.rescind(&id);
        }
    }

    /// The framework is gone or has another scheduler: its offers return without a word.
    pub(crate) fn discard_offers_of_framework(&mut self, framework_id: &FrameworkId) {
        self.inverse_offers.discard(framework_id);
        for id in self.offers.ids_where(|offer| offer.framework_id == *framework_id) {
            if let Some(offer) = self.offers.remove(&id, Fate::Rescinded) {
                self.take_back(&offer, None);
            }
        }
    }

    /// Tells the metrics how many requests wait for a run of the allocator; returns since when, if any do.
    pub(crate) fn note_requested_runs(&self) -> Option<Instant> {
        self.context
            .metrics
            .allocation_runs
            .set_requests(self.allocator.requests())
    }
}

/// An offer without its resources and role, whose format differs between the scheduler and operator APIs.
pub(crate) fn bare_offer(
    registry: &Registry,
    id: &OfferId,
    framework_id: &FrameworkId,
    agent: &Agent,
    pid: &Upid,
    is_visible: impl Fn(&Executor) -> bool,
) -> v1::Offer {
    let executor_ids = agent
        .executors
        .iter()
        .filter(|((owner, _), executor)| owner == framework_id && is_visible(executor))
        .map(|((_, executor_id), _)| executor_id.to_proto())
        .collect();
    v1::Offer {
        id: id.to_proto(),
        framework_id: framework_id.to_proto(),
        agent_id: agent.id.to_proto(),
        hostname: agent.info.hostname.clone(),
        url: Some(agent_url(agent.hostname(), pid)),
        resources: Vec::new(),
        attributes: agent.info.attributes.clone(),
        executor_ids,
        allocation_info: None,
        domain: agent.info.domain.clone(),
        unavailability: registry.machine_of(agent).map(|machine| machine.unavailability()),
    }
}

/// Where an agent answers.
pub(super) fn agent_url(hostname: &str, pid: &Upid) -> v1::Url {
    v1::Url {
        scheme: "http".to_owned(),
        address: v1::Address {
            hostname: Some(hostname.to_owned()),
            ip: Some(pid.address.ip().to_string()),
            port: i32::from(pid.address.port()),
        },
        path: Some(format!("/{}", pid.id)),
        ..v1::Url::default()
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::scheduler::event::Type;

    use super::*;
    use crate::leadership::frameworks::stream::MediaType;
    use crate::leadership::scenario::Scenario;

    #[tokio::test]
    async fn a_framework_that_loses_an_event_gets_no_further_one_and_its_offers_return() {
        let mut scenario = Scenario::start(true).await;
        let id = scenario.framework_id.clone();
        scenario.led.leadership.allocator.activate_framework(&id);
        scenario.led.leadership.end_turn();
        assert_eq!(scenario.led.leadership.offers.iter().count(), 1);
        drop(scenario.led.events_of(&id, MediaType::Json));

        let leadership = &mut scenario.led.leadership;
        assert!(!leadership.events().send_event(&id, &event(Type::Heartbeat)));
        assert!(leadership.frameworks.subscriber(&id).is_none());
        leadership.run_timers(Instant::now());
        assert_eq!(leadership.offers.iter().count(), 0);
        assert!(leadership.frameworks.get(&id).unwrap().removal_due().is_some());
        scenario.end().await;
    }
}
