//! Inverse offers: frameworks with something on an agent that will be unavailable are asked to leave it in time.
//!
//! Nothing is enforced; answers are shown to operators. All of it is soft state: a new leader asks again.

pub(crate) mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use master_core::Timestamp;
use master_core::allocator::refuse_duration;
use master_core::ids::{AgentId, FrameworkId, OfferId};
use proto::v1::allocator::InverseOfferStatus;
use proto::v1::allocator::inverse_offer_status::Status;
use proto::v1::scheduler::{Event, event};
use proto::v1::{self, Filters, InverseOffer};
use tokio::time::Instant;

use self::state::Asked;
use super::allocation::agent_url;
use crate::leadership::agents::connections::used_by_framework;
use crate::leadership::frameworks::stream::event;
use crate::leadership::handlers::{OfferHandler, View};

impl OfferHandler<'_> {
    /// The schedule, or whether the agent is here, may have changed.
    pub(crate) fn note_unavailability(&mut self, agent_id: &AgentId) {
        let is_here = self.agents.contains(agent_id);
        let agent = self.registry.agent(agent_id).filter(|_| is_here);
        let is_scheduled = agent.is_some_and(|agent| self.registry.machine_of(agent).is_some());
        self.inverse_offers.set_unavailable(agent_id, is_scheduled);
    }

    /// The agent is unavailable at another time than before: what was offered and answered does not count any more.
    pub(crate) fn agent_unavailability_changed(&mut self, agent_id: &AgentId) {
        self.rescind_offers_of_agent(agent_id);
        self.rescind_inverse_offers(agent_id);
        self.inverse_offers.forget_answers(agent_id);
        self.note_unavailability(agent_id);
    }

    /// Asks each framework that has something on an agent, in use or offered, and has not been asked or has to be asked again.
    pub(super) fn make_inverse_offers(&mut self, now: Instant) {
        if self.inverse_offers.unavailable().is_empty() {
            return;
        }
        let mut by_framework: BTreeMap<FrameworkId, Vec<InverseOffer>> = BTreeMap::new();
        for asked in self.inverse_offers.due(self.concerned(), now) {
            let id = self.offers.mint_id();
            if let Some(offer) = inverse_offer(self.registry, self.agents, &id, &asked) {
                by_framework.entry(asked.1.clone()).or_default().push(offer);
                self.inverse_offers.insert(id, asked);
            }
        }
        for (framework_id, inverse_offers) in by_framework {
            let event = Event {
                inverse_offers: Some(event::InverseOffers { inverse_offers }),
                ..event(event::Type::InverseOffers)
            };
            // A framework that does not read is disconnected by this, and what it was asked is void.
            self.events().send_event(&framework_id, &event);
        }
    }

    /// Subscribed frameworks that use or are offered something of an agent that will be unavailable.
    fn concerned(&self) -> BTreeSet<Asked> {
        let unavailable = self.inverse_offers.unavailable();
        let offered = self
            .offers
            .iter()
            .map(|(_, offer)| (&offer.agent_id, &offer.framework_id));
        let mut concerned: BTreeSet<Asked> = offered
            .filter(|(agent_id, _)| unavailable.contains(*agent_id))
            .map(|(agent_id, framework_id)| (agent_id.clone(), framework_id.clone()))
            .collect();
        for agent_id in unavailable {
            let used = used_by_framework(self.registry, agent_id).into_iter();
            concerned.extend(used.map(|(framework_id, _)| (agent_id.clone(), framework_id)));
        }
        concerned.retain(|(_, id)| self.frameworks.subscriber(id).is_some());
        concerned
    }

    /// ACCEPT_INVERSE_OFFERS or DECLINE_INVERSE_OFFERS; what the framework was not asked is passed over.
    pub(crate) fn answer_inverse_offers(
        &mut self,
        framework_id: &FrameworkId,
        ids: &[v1::OfferId],
        status: Status,
        filters: Option<&Filters>,
    ) {
        let timestamp = Timestamp(self.context.seams.clock.now_micros()).to_proto();
        for id in ids.iter().map(OfferId::from) {
            let answer = InverseOfferStatus {
                status: status.into(),
                framework_id: framework_id.to_proto(),
                timestamp,
            };
            let until = refuse_duration(filters).map(|refuse| Instant::now() + Duration::from_micros(refuse));
            if !self.inverse_offers.answer(&id, answer, until) {
                tracing::info!(%framework_id, offer_id = %id, "ignoring a response to an unknown inverse offer");
            }
        }
    }

    /// Takes back what frameworks were asked about the agent.
    pub(crate) fn rescind_inverse_offers(&mut self, agent_id: &AgentId) {
        for (id, framework_id) in self.inverse_offers.rescind(agent_id) {
            let rescind = Event {
                rescind_inverse_offer: Some(event::RescindInverseOffer {
                    inverse_offer_id: id.to_proto(),
                }),
                ..event(event::Type::RescindInverseOffer)
            };
            self.events().send_event(&framework_id, &rescind);
        }
    }
}

impl View<'_> {
    pub(crate) fn outstanding_inverse_offers(&self) -> BTreeMap<FrameworkId, Vec<InverseOffer>> {
        let mut by_framework: BTreeMap<FrameworkId, Vec<InverseOffer>> = BTreeMap::new();
        for (id, asked) in self.inverse_offers.outstanding() {
            let offers = by_framework.entry(asked.1.clone()).or_default();
            offers.extend(inverse_offer(self.registry, self.agents, id, asked));
        }
        by_framework
    }
}

fn inverse_offer(
    registry: &master_core::Registry,
    agents: &crate::leadership::Agents,
    id: &OfferId,
    (agent_id, framework_id): &Asked,
) -> Option<InverseOffer> {
    let agent = registry.agent(agent_id)?;
    let connection = agents.get(agent_id).filter(|agent| agent.is_connected())?;
    Some(InverseOffer {
        id: id.to_proto(),
        url: Some(agent_url(agent.hostname(), connection.pid())),
        framework_id: framework_id.to_proto(),
        agent_id: Some(agent_id.to_proto()),
        unavailability: registry.machine_of(agent)?.unavailability(),
        // The whole machine is meant.
        resources: Vec::new(),
    })
}
