//! The offers that a relayed scheduler holds. They are rescinded when a subscription ends, but an ACCEPT may cross that.

use std::collections::{BTreeMap, BTreeSet};

use proto::v1::OfferId;
use proto::v1::scheduler::{Call, Event, event};
use tokio::time::Instant;

use super::frames::OfferSource;
use crate::leadership::frameworks::stream::event;
use crate::leadership::offers::accept::replay::VOIDED_OFFER_LIFETIME;

/// The offers of an ACCEPT.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) source: OfferSource,
    /// Whether one is of an earlier subscription.
    pub(super) is_voided: bool,
}

#[derive(Debug, Default)]
pub(super) struct Offers {
    valid: BTreeMap<String, OfferSource>,
    /// Those of earlier subscriptions, with their expiry.
    voided: BTreeMap<String, (OfferSource, Instant)>,
    inverse: BTreeSet<String>,
}

impl Offers {
    /// An event is passed to the scheduler.
    pub(super) fn event(&mut self, event: &Event) {
        for offer in event.offers.iter().flat_map(|it| &it.offers) {
            let source = OfferSource {
                agent_id: offer.agent_id.clone(),
                role: offer.allocation_info.as_ref().and_then(|it| it.role.clone()),
            };
            self.valid.insert(offer.id.value.clone(), source);
        }
        let inverse = event.inverse_offers.iter().flat_map(|it| &it.inverse_offers);
        self.inverse.extend(inverse.map(|offer| offer.id.value.clone()));
        if let Some(rescind) = &event.rescind {
            self.valid.remove(&rescind.offer_id.value);
        }
        if let Some(rescind) = &event.rescind_inverse_offer {
            self.inverse.remove(&rescind.inverse_offer_id.value);
        }
    }

    /// The scheduler has made a call. Returns the offers of an ACCEPT, if they are valid together but for a failover.
    pub(super) fn called(&mut self, call: &Call, now: Instant) -> Option<Accepted> {
        let accepted = call.accept_inverse_offers.iter().map(|it| &it.inverse_offer_ids);
        let declined = call.decline_inverse_offers.iter().map(|it| &it.inverse_offer_ids);
        for id in accepted.chain(declined).flatten() {
            self.inverse.remove(&id.value);
        }
        for id in call.decline.iter().flat_map(|it| &it.offer_ids) {
            self.take(id, now);
        }
        let offers = call.accept.as_ref()?.offer_ids.iter().map(|id| self.take(id, now));
        offers.reduce(|all, next| {
            let (mut all, next) = all.zip(next).filter(|(all, next)| all.source == next.source)?;
            all.is_voided |= next.is_voided;
            Some(all)
        })?
    }

    fn take(&mut self, id: &OfferId, now: Instant) -> Option<Accepted> {
        let (source, is_voided) = match self.voided.remove(&id.value) {
            Some((source, expiry)) if now < expiry => (source, true),
            _ => (self.valid.remove(&id.value)?, false),
        };
        Some(Accepted { source, is_voided })
    }

    /// The subscription at the leader has ended. Returns the events that rescind its offers.
    pub(super) fn interrupt(&mut self, now: Instant) -> Vec<Event> {
        self.voided.retain(|_, (_, expiry)| now < *expiry);
        let offers = std::mem::take(&mut self.valid).into_iter().map(|(value, source)| {
            self.voided.insert(value.clone(), (source, now + VOIDED_OFFER_LIFETIME));
            Event {
                rescind: Some(event::Rescind {
                    offer_id: OfferId { value },
                }),
                ..event(event::Type::Rescind)
            }
        });
        let inverse = std::mem::take(&mut self.inverse).into_iter().map(|value| Event {
            rescind_inverse_offer: Some(event::RescindInverseOffer {
                inverse_offer_id: OfferId { value },
            }),
            ..event(event::Type::RescindInverseOffer)
        });
        offers.chain(inverse).collect()
    }
}
