//! What readers are told of the soft state: a copy made in one turn of the actor, encoded elsewhere.

use std::collections::BTreeMap;

use master_core::Registry;
use master_core::ids::{AgentId, FrameworkId, OfferId};
use master_core::resources::Resources;
use master_core::version::Feature;
use proto::v1::allocator::InverseOfferStatus;
use proto::v1::scheduler::OfferConstraints;
use proto::v1::{InverseOffer, MasterInfo};
use tokio::sync::watch;

use crate::leadership::handlers::View;

/// The leadership as one consistent picture, with the registry it refers to.
#[derive(Clone, Debug)]
pub(crate) struct SoftState {
    pub(crate) registry: Registry,
    pub(crate) master_info: MasterInfo,
    /// Microseconds of the wall clock.
    pub(crate) elected_at: u64,
    pub(crate) frameworks: BTreeMap<FrameworkId, FrameworkSoftState>,
    /// Agents that registered or reregistered with this leadership; the others of the registry are recovered.
    pub(crate) agents: BTreeMap<AgentId, AgentSoftState>,
    pub(crate) offers: BTreeMap<OfferId, OfferSoftState>,
    /// What frameworks answered to inverse offers, by agent.
    pub(crate) inverse_offer_statuses: BTreeMap<AgentId, Vec<InverseOfferStatus>>,
    /// Inverse offers awaiting a response.
    pub(crate) inverse_offers: BTreeMap<FrameworkId, Vec<InverseOffer>>,
    /// `--roles` and the default role; empty without that flag.
    pub(crate) configured_roles: Vec<String>,
    /// Commands on their way through the log.
    pub(crate) proposals: usize,
}

/// Where a stream of operator events starts.
#[derive(Debug)]
pub(crate) struct StreamStart {
    pub(crate) state: SoftState,
    /// Index of the last log entry in that state.
    pub(crate) applied_index: u64,
    /// Closed when the leadership is over.
    pub(crate) leadership: watch::Receiver<()>,
}

/// A framework's connection.
#[derive(Clone, Debug)]
pub(crate) struct FrameworkSoftState {
    pub(crate) connected: bool,
    /// Whether it is offered anything.
    pub(crate) active: bool,
    /// The address of its last scheduler, if that was a driver.
    pub(crate) pid: Option<String>,
    /// Microseconds of the wall clock.
    pub(crate) subscribed_at: Option<u64>,
    pub(crate) suppressed_roles: Vec<String>,
    pub(crate) offer_constraints: Option<OfferConstraints>,
}

/// An agent's connection.
#[derive(Clone, Debug)]
pub(crate) struct AgentSoftState {
    pub(crate) pid: libprocess::Upid,
    pub(crate) connected: bool,
    /// Microseconds of the wall clock.
    pub(crate) registered_at: u64,
}

/// An outstanding offer.
#[derive(Clone, Debug)]
pub(crate) struct OfferSoftState {
    pub(crate) framework_id: FrameworkId,
    pub(crate) agent_id: AgentId,
    pub(crate) role: String,
    pub(crate) resources: Resources,
}

impl SoftState {
    /// Whether the agent is offered: it is connected, and no operator has taken it out of use.
    pub(crate) fn is_active(&self, agent_id: &AgentId) -> bool {
        let is_connected = self.agents.get(agent_id).is_some_and(|agent| agent.connected);
        is_connected && self.registry.deactivation(agent_id).is_none()
    }
}

impl View<'_> {
    /// The state as of the last batch, with the index it was applied up to.
    pub(crate) fn stream_start(&self) -> StreamStart {
        StreamStart {
            state: self.soft_state(),
            applied_index: *self.applied_index,
            leadership: self.tenure.watch_end(),
        }
    }

    /// Copies what readers need; the registry's clone shares its records.
    pub(crate) fn soft_state(&self) -> SoftState {
        SoftState {
            registry: self.registry.clone(),
            master_info: crate::actor::master_info(self.context, self.tenure.master_id()),
            elected_at: self.tenure.elected_at(),
            frameworks: self
                .frameworks
                .iter()
                .map(|(id, connection)| {
                    let soft = FrameworkSoftState {
                        connected: connection.is_subscribed(),
                        active: connection.is_active(),
                        pid: connection.driver().map(ToString::to_string),
                        subscribed_at: connection.subscribed_at(),
                        suppressed_roles: connection.suppressed_roles(),
                        offer_constraints: connection.offer_constraints().cloned(),
                    };
                    (id.clone(), soft)
                })
                .collect(),
            agents: self
                .agents
                .iter()
                .map(|(id, agent)| {
                    let soft = AgentSoftState {
                        pid: agent.pid().clone(),
                        connected: agent.is_connected(),
                        registered_at: agent.registered_at(),
                    };
                    (id.clone(), soft)
                })
                .collect(),
            offers: self
                .offers
                .iter()
                .map(|(id, offer)| {
                    let soft = OfferSoftState {
                        framework_id: offer.framework_id.clone(),
                        agent_id: offer.agent_id.clone(),
                        role: offer.role.clone(),
                        resources: offer.resources.clone(),
                    };
                    (id.clone(), soft)
                })
                .collect(),
            inverse_offer_statuses: self.inverse_offers.statuses(),
            inverse_offers: self.outstanding_inverse_offers(),
            configured_roles: match &self.context.config.roles {
                Some(roles) => roles.iter().cloned().chain(["*".to_owned()]).collect(),
                None => Vec::new(),
            },
            proposals: self.proposals.len(),
        }
    }

    /// The principals of the frameworks with an identity whose schedulers are probably running, but have lost their leader or
    /// their relay, and the same for Apache's agents. No master knows which certificate they use.
    pub(crate) fn returning_programs(&self) -> Vec<String> {
        let is_new_leader = self.tenure.started().elapsed() < self.context.config.total_ping_timeout();
        let is_returning = |id| match self.frameworks.get(id).filter(|it| it.subscribed_at().is_some()) {
            Some(it) => !it.is_subscribed() && it.relayed().is_some_and(|relayed| !relayed.has_left.is_closed()),
            None => is_new_leader,
        };
        let returning = self.registry.frameworks().filter(|it| is_returning(&it.id));
        let principals = returning.map(|it| it.info.principal());
        let agents = self
            .registry
            .agents()
            .filter(|it| is_new_leader && !it.deduplicates_launches);
        let agents = agents.filter(|it| !self.agents.contains(&it.id));
        principals
            .filter(|it| self.registry.enrollment().framework(it).is_some())
            .map(str::to_owned)
            .chain(agents.map(|it| format!("the agent {}", it.pid)))
            .collect()
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.registry.has(feature)
    }

    /// Whether it will soon be known what is free on the agent, but is not yet.
    pub(crate) fn is_agent_settling(&self, agent_id: &AgentId) -> bool {
        self.registry.agent(agent_id).is_some()
            && (!self.agents.contains(agent_id) || self.proposals.hold_resources_of(agent_id))
    }
}
