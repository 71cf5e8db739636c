//! The offers that nobody has answered yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use master_core::ids::{AgentId, FrameworkId, OfferId};
use master_core::resources::Resources;
use planted::Bug;

use super::history::{Fate, OfferHistory};

/// An offer that is neither answered nor taken back.
#[derive(Clone, Debug)]
pub(crate) struct Offer {
    pub(crate) framework_id: FrameworkId,
    pub(crate) agent_id: AgentId,
    pub(crate) role: String,
    pub(crate) resources: Resources,
}

/// By their ids, and by the agents whose resources they hold: after a failover tens of thousands of agents come back at once, and
/// each asks for its own.
#[derive(Debug, Default)]
pub(crate) struct Offers {
    by_id: BTreeMap<OfferId, Arc<Offer>>,
    by_agent: BTreeMap<AgentId, BTreeSet<OfferId>>,
    histories: BTreeMap<FrameworkId, OfferHistory>,
    /// What the ids of this leadership begin with.
    prefix: String,
    minted: u64,
}

impl Offers {
    pub(crate) fn new(master_id: &str) -> Offers {
        let prefix = if Bug::ReuseOfferId.is_injected() {
            "M"
        } else {
            master_id
        };
        Offers {
            prefix: prefix.to_owned(),
            ..Offers::default()
        }
    }

    /// An id that no offer or inverse offer of any leadership has had.
    pub(crate) fn mint_id(&mut self) -> OfferId {
        let id = OfferId::from(format!("{}-O{}", self.prefix, self.minted));
        self.minted += 1;
        id
    }

    /// The offer is made `at` that microsecond of the wall clock.
    pub(crate) fn insert(&mut self, id: OfferId, offer: Offer, at: u64) {
        let offer = Arc::new(offer);
        let history = self.histories.entry(offer.framework_id.clone()).or_default();
        history.made(Arc::clone(&offer), at);
        self.by_agent
            .entry(offer.agent_id.clone())
            .or_default()
            .insert(id.clone());
        self.by_id.insert(id, offer);
    }

    pub(crate) fn remove(&mut self, id: &OfferId, fate: Fate) -> Option<Arc<Offer>> {
        let offer = self.by_id.remove(id)?;
        if let Some(history) = self.histories.get_mut(&offer.framework_id) {
            history.ended(&offer, fate);
        }
        if let Some(ids) = self.by_agent.get_mut(&offer.agent_id) {
            ids.remove(id);
            if ids.is_empty() {
                self.by_agent.remove(&offer.agent_id);
            }
        }
        Some(offer)
    }

    /// The same, but an offer of another framework stays where it is.
    pub(crate) fn remove_own(&mut self, framework_id: &FrameworkId, id: &OfferId, fate: Fate) -> Option<Arc<Offer>> {
        self.get(id).filter(|offer| offer.framework_id == *framework_id)?;
        self.remove(id, fate)
    }

    pub(crate) fn history(&self, framework_id: &FrameworkId) -> Option<&OfferHistory> {
        self.histories.get(framework_id)
    }

    /// The framework is removed, and has no offers any more.
    pub(crate) fn forget_history(&mut self, framework_id: &FrameworkId) {
        self.histories.remove(framework_id);
    }

    pub(crate) fn get(&self, id: &OfferId) -> Option<&Offer> {
        self.by_id.get(id).map(Arc::as_ref)
    }

    /// In order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&OfferId, &Offer)> {
        self.by_id.iter().map(|(id, offer)| (id, &**offer))
    }

    /// In order of their ids.
    pub(crate) fn ids_where(&self, is_meant: impl Fn(&Offer) -> bool) -> Vec<OfferId> {
        let meant = self.iter().filter(|(_, offer)| is_meant(offer));
        meant.map(|(id, _)| id.clone()).collect()
    }

    /// In order of their ids.
    pub(crate) fn of_agent(&self, agent_id: &AgentId) -> Vec<OfferId> {
        let ids = self.by_agent.get(agent_id).into_iter().flatten();
        ids.cloned().collect()
    }
}
