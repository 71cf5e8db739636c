//! An ACCEPT that a relay carries across a failover. Each operation happens once, on the resources that are free now.

use std::collections::BTreeMap;
use std::time::Duration;

use master_core::ids::{AgentId, FrameworkId, OfferId};
use master_core::registry::AcceptStep;
use proto::v1::offer::{Operation, operation};
use proto::v1::scheduler::call;
use tokio::time::Instant;

use super::launched_by;
use crate::actor::reply::Reply;
use crate::leadership::handlers::AcceptHandler;
use crate::leadership::offers::allocation::roles_of;
use crate::leadership::offers::state::Offer;
use crate::leadership::proposals::Pending;
use crate::relay::OfferSource;

/// How long an offer that a failover has voided can still be accepted.
pub(crate) const VOIDED_OFFER_LIFETIME: Duration = Duration::from_secs(15);

/// What a relay adds to an ACCEPT.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// Its first step, if the relay may repeat it.
    pub(crate) step: Option<AcceptStep>,
    /// Set if it names offers of an earlier subscription.
    pub(crate) source: Option<OfferSource>,
}

/// Offers that were rescinded for such an ACCEPT, with their expiry. Their own ACCEPT may be in flight, and is treated alike.
#[derive(Debug, Default)]
pub(crate) struct DisplacedOffers(BTreeMap<OfferId, (Offer, Instant)>);

impl DisplacedOffers {
    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (_, expiry)| now < *expiry);
    }
}

/// Does nothing, but keeps the indexes of the operations behind it.
pub(crate) fn placeholder() -> Operation {
    Operation {
        r#type: Some(operation::Type::Launch.into()),
        launch: Some(Default::default()),
        ..Operation::default()
    }
}

pub(super) fn is_empty(operation: &Operation) -> bool {
    operation.r#type() == operation::Type::Launch && launched_by(operation).next().is_none()
}

fn top_level(role: &str) -> &str {
    role.split_once('/').map_or(role, |(top, _)| top)
}

impl AcceptHandler<'_> {
    /// Takes out the operations that this leader has proposed, or an earlier one has committed.
    pub(super) fn skip_proposed(
        &mut self,
        framework_id: &FrameworkId,
        first: Option<AcceptStep>,
        operations: &mut [Operation],
    ) {
        let Some(first) = first else { return };
        let last = [
            self.registry.last_accept_step(framework_id),
            self.frameworks.last_accept_step(framework_id),
        ];
        let mut with_feedback = Vec::new();
        for (index, operation) in operations.iter_mut().enumerate() {
            if last.iter().flatten().any(|last| last.covers(first.at(index)))
                && let Some(operation_id) = std::mem::replace(operation, placeholder()).id
            {
                with_feedback.push(call::reconcile_operations::Operation {
                    operation_id,
                    ..Default::default()
                });
            }
        }
        // An error may have been lost with the tunnel. The relay itself asks about the tasks.
        if !with_feedback.is_empty() {
            self.proposer().confirm(Pending::ReconcileOperations(
                framework_id.clone(),
                with_feedback,
                Reply::to_nobody(),
            ));
        }
    }

    /// Books what is free on the agent of voided offers. Resources that are merely on offer count as free.
    pub(super) fn substitute_offer(
        &mut self,
        framework_id: &FrameworkId,
        accept: &call::Accept,
        source: Option<OfferSource>,
    ) -> Option<Offer> {
        let named = Vec::from_iter(accept.offer_ids.iter().map(OfferId::from));
        let displaced = self.take_displaced(framework_id, &named);
        let (agent_id, role, expiry) = match source {
            _ if accept.operations.iter().all(is_empty) => return None,
            Some(OfferSource { agent_id, role }) => {
                let role = role.or_else(|| roles_of(self.registry, framework_id).pop())?;
                (AgentId::from(&agent_id), role, Instant::now() + VOIDED_OFFER_LIFETIME)
            }
            // The expiry is inherited, so that frameworks cannot displace each other for ever.
            None => displaced.map(|(offer, expiry)| (offer.agent_id, offer.role, expiry))?,
        };
        self.return_offers(framework_id, &named);
        let mut in_the_way = self.offers.of_agent(&agent_id);
        if self.registry.quotas().next().is_some() {
            in_the_way.extend(
                self.offers
                    .ids_where(|offer| top_level(&offer.role) == top_level(&role)),
            );
        }
        for id in in_the_way {
            if let Some(offer) = self.offers.get(&id).cloned() {
                self.offering().rescind(&id);
                self.displaced_offers.0.insert(id, (offer, expiry));
            }
        }
        let resources = self.allocator.offer_now(framework_id, &role, &agent_id)?.resources;
        Some(Offer {
            framework_id: framework_id.clone(),
            agent_id,
            role,
            resources,
        })
    }

    /// One of the named offers that was displaced, if they would otherwise be valid together.
    fn take_displaced(&mut self, framework_id: &FrameworkId, named: &[OfferId]) -> Option<(Offer, Instant)> {
        let displaced = &mut self.displaced_offers.0;
        let (one, expiry) = named.iter().find_map(|id| displaced.get(id)).cloned()?;
        let fits = |it: &Offer| it.framework_id == *framework_id && it.agent_id == one.agent_id && it.role == one.role;
        let offer = |id| self.offers.get(id).or_else(|| Some(&displaced.get(id)?.0));
        if !named.iter().all(|id| offer(id).is_some_and(fits)) {
            return None;
        }
        for id in named {
            displaced.remove(id);
        }
        Some((one, expiry))
    }
}
