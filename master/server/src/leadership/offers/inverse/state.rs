//! Which frameworks were asked to leave which agents, and what they answered.

use std::collections::{BTreeMap, BTreeSet};

use master_core::ids::{AgentId, FrameworkId, OfferId};
use proto::v1::allocator::InverseOfferStatus;
use tokio::time::Instant;

/// Who is asked about which agent.
pub(crate) type Asked = (AgentId, FrameworkId);

/// What frameworks were asked, and what they answered.
#[derive(Debug, Default)]
pub(crate) struct InverseOffers {
    /// Agents of this leadership whose machines are in the maintenance schedule.
    unavailable: BTreeSet<AgentId>,
    outstanding: BTreeMap<OfferId, Asked>,
    answers: BTreeMap<Asked, InverseOfferStatus>,
    /// Not asked again before that.
    refused_until: BTreeMap<Asked, Instant>,
}

impl InverseOffers {
    pub(crate) fn outstanding(&self) -> &BTreeMap<OfferId, Asked> {
        &self.outstanding
    }

    /// The answers, by agent.
    pub(crate) fn statuses(&self) -> BTreeMap<AgentId, Vec<InverseOfferStatus>> {
        let mut statuses: BTreeMap<AgentId, Vec<InverseOfferStatus>> = BTreeMap::new();
        for ((agent_id, _), status) in &self.answers {
            statuses.entry(agent_id.clone()).or_default().push(status.clone());
        }
        statuses
    }

    /// The framework wants to be asked again at once.
    pub(crate) fn revive(&mut self, framework_id: &FrameworkId) {
        self.refused_until.retain(|(_, of), _| of != framework_id);
    }

    /// The framework does not listen any more: what it was asked is void.
    pub(crate) fn discard(&mut self, framework_id: &FrameworkId) {
        self.outstanding.retain(|_, (_, of)| of != framework_id);
        self.revive(framework_id);
    }

    /// Agents whose machines are in the maintenance schedule.
    pub(crate) fn unavailable(&self) -> &BTreeSet<AgentId> {
        &self.unavailable
    }

    pub(crate) fn set_unavailable(&mut self, agent_id: &AgentId, is_unavailable: bool) {
        if is_unavailable {
            self.unavailable.insert(agent_id.clone());
        } else {
            self.unavailable.remove(agent_id);
        }
    }

    /// Those of `concerned` who have no question open, and have not refused to be asked now.
    pub(crate) fn due(&self, mut concerned: BTreeSet<Asked>, now: Instant) -> BTreeSet<Asked> {
        for asked in self.outstanding.values() {
            concerned.remove(asked);
        }
        concerned.retain(|asked| self.refused_until.get(asked).is_none_or(|until| *until <= now));
        concerned
    }

    pub(crate) fn insert(&mut self, id: OfferId, asked: Asked) {
        self.outstanding.insert(id, asked);
    }

    /// Takes an answer. False if its framework has no such inverse offer.
    pub(crate) fn answer(&mut self, id: &OfferId, answer: InverseOfferStatus, refused_until: Option<Instant>) -> bool {
        let is_own = |(_, of): &&Asked| of.as_str() == answer.framework_id.value;
        let Some(asked) = self.outstanding.get(id).filter(is_own).cloned() else {
            return false;
        };
        self.outstanding.remove(id);
        self.answers.insert(asked.clone(), answer);
        if let Some(until) = refused_until {
            self.refused_until.insert(asked, until);
        }
        true
    }

    /// What was answered about the agent does not count any more.
    pub(crate) fn forget_answers(&mut self, agent_id: &AgentId) {
        self.answers.retain(|(of, _), _| of != agent_id);
        self.refused_until.retain(|(of, _), _| of != agent_id);
    }

    /// Takes back the open questions about the agent; returns them with who was asked.
    pub(crate) fn rescind(&mut self, agent_id: &AgentId) -> Vec<(OfferId, FrameworkId)> {
        let about = self.outstanding.iter().filter(|(_, (of, _))| of == agent_id);
        let rescinded = about.map(|(id, (_, asked))| (id.clone(), asked.clone())).collect();
        self.outstanding.retain(|_, (of, _)| of != agent_id);
        rescinded
    }
}
