//! One leadership of this replica: everything soft that belongs to it, created when its announcement is applied and
//! dropped when it stops leading.
//!
//! Connections, offers, the allocator, timers and waiting callers live here and nowhere else. Dropping the value ends
//! every event stream; the callers outlive it in [`proposals::retired`] until their outcome is known. Replicated facts are
//! only read, from the registry as of the last batch; they change by proposing a command and seeing it come back in
//! [`Leadership::batch`].
//!
//! [`Leadership`] owns the state and only [routes](routing). Each subject has a folder with its state and its handlers,
//! and [`handlers`] lists what each handler may read and change.

pub(crate) mod agents;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod frameworks;
mod handlers;
mod launches;
pub(crate) mod offers;
pub(crate) mod operations;
pub(crate) mod peers;
mod planted_bugs;
pub(crate) mod proposals;
mod routing;
#[cfg(test)]
mod scenario;
mod spans;
mod tenure;
mod timers;
pub(crate) mod views;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use credentials::sessions::Sessions;
use master_core::Registry;
use master_core::allocator::Allocator;
use seams::RecurringBy;
use tokio::time::Instant;

use crate::actor::Context;
use crate::replication::state_machine::{Batch, ProposalId};

use agents::moved::claims::Claims;
use agents::outage::state::Outage;
use agents::roll_call::RollCall;
use agents::state::Agents;
use agents::unconfirmed::Unconfirmed;
pub(crate) use agents::unconfirmed::stuck;
use frameworks::drivers::throttling::Throttled;
use frameworks::drivers::throttling::state::Throttle;
use frameworks::state::Frameworks;
pub(crate) use frameworks::subscribe::stream_response;
use launches::state::Launches;
use master_core::ids::FrameworkId;
pub(crate) use offers::accept::launched_by;
pub(crate) use offers::history::Fate;
use offers::inverse::state::InverseOffers;
use offers::state::Offers;
use operations::remainders::Remainders;
use peers::names::Names;
pub(crate) use peers::senders::is_agent;
pub(crate) use peers::senders::state::Origin;
use peers::senders::state::Senders;
use proposals::state::Proposals;
pub(crate) use proposals::{Completion, Pending, unavailable, unknown_outcome};
pub(crate) use routing::calls::SchedulerCall;
use tenure::Tenure;
use timers::{Timer, Timers};
pub(crate) use views::soft_state::{SoftState, StreamStart};

const PEER_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Soft state of this replica while it leads.
#[derive(Debug)]
pub(crate) struct Leadership {
    context: Arc<Context>,
    tenure: Tenure,
    span: tracing::Span,
    /// State after the last batch seen.
    registry: Registry,
    /// Index of the last entry in `registry`.
    applied_index: u64,
    frameworks: Frameworks,
    agents: Agents,
    outage: Outage,
    /// Who of agents and v0 drivers has proved who it is, or is about to.
    sessions: Sessions,
    /// Where the messages of those who have proved it come from.
    senders: Senders,
    /// The credentials that those were last checked against.
    checked_credentials: Option<(Arc<crate::security::authentication::Known>, u128)>,
    /// Hosts whose messages were rejected.
    rejections: RecurringBy<IpAddr>,
    /// How they know this leadership.
    names: Names,
    throttle: Throttle<Throttled>,
    allocator: Allocator,
    offers: Offers,
    inverse_offers: InverseOffers,
    reoffers: offers::reoffers::Reoffers,
    launches: Launches,
    remainders: Remainders,
    unconfirmed: Unconfirmed,
    deliveries: operations::delivery::state::Deliveries,
    executor_messages: launches::executor_messages::Queues,
    displaced_offers: offers::accept::replay::DisplacedOffers,
    provider_reports: operations::providers::state::ProviderReports,
    framework_counters: frameworks::metrics::Counters,
    /// The list that the allocator has.
    whitelist: Option<crate::config::whitelist::Hostnames>,
    /// The last framework that was checked for starvation; `None`: begin with the first.
    starvation_cursor: Option<FrameworkId>,
    proposals: Proposals,
    roll_call: RollCall,
    claims: Claims,
    timers: Timers,
}

impl Leadership {
    /// Builds the soft state from the registry as it was when the announcement of this leadership was applied.
    pub(crate) fn new(context: Arc<Context>, term: u64, master_id: String, registry: Registry) -> Leadership {
        let tenure = Tenure::begin(term, master_id, context.pid.address, context.seams.clock.now_micros());
        let now = tenure.started();
        let mut leadership = Leadership {
            // Known with the first batch, the one this leadership begins in.
            applied_index: 0,
            frameworks: Frameworks::default(),
            agents: Agents::default(),
            outage: Outage::default(),
            sessions: Sessions::default(),
            senders: Senders::default(),
            checked_credentials: None,
            rejections: RecurringBy::default(),
            names: Names::new(term),
            throttle: Throttle::new(context.config.rate_limits.as_ref(), now),
            allocator: Allocator::new(context.config.allocator(micros(context.config.allocation_interval))),
            offers: Offers::new(tenure.master_id()),
            inverse_offers: InverseOffers::default(),
            reoffers: offers::reoffers::Reoffers::default(),
            launches: Launches::default(),
            remainders: Remainders::default(),
            unconfirmed: Unconfirmed::default(),
            deliveries: operations::delivery::state::Deliveries::new(&registry),
            executor_messages: Default::default(),
            displaced_offers: Default::default(),
            provider_reports: Default::default(),
            framework_counters: Default::default(),
            whitelist: None,
            starvation_cursor: None,
            proposals: Proposals::new(term),
            claims: Claims::default(),
            roll_call: RollCall::new(term, &registry, context.log.leader_silence()),
            timers: Timers::default(),

            span: spans::leadership(term),
            tenure,
            registry,
            context,
        };
        leadership.context.authentication.migration.note_current();
        leadership.context.links.expect_peers(leadership.registry.agent_count());
        let config = &leadership.context.config;
        leadership.timers.at(now + config.allocation_interval, Timer::Allocate);
        leadership.timers.at(
            now + config.agent_reregister_timeout.min(config.total_ping_timeout()),
            Timer::RecoveredAgents,
        );
        leadership
            .timers
            .at(now + proposals::SWEEP_INTERVAL, Timer::SweepProposals);
        leadership.timers.at(now + PEER_CHECK_INTERVAL, Timer::CheckPeers);
        leadership.revocation().recover_lockouts();
        leadership.framework_handler().recover_frameworks(now);
        leadership.outage_handler().schedule_outage_check(now);
        leadership.settings().recover_settings();
        leadership.settings().begin_policy(now);
        leadership
    }

    /// Raft term of this leadership.
    pub(crate) fn term(&self) -> u64 {
        self.tenure.term()
    }

    /// The framework that subscribed from there last.
    pub(crate) fn framework_of_driver(&self, pid: &libprocess::Upid) -> Option<&FrameworkId> {
        self.frameworks.of_driver(pid)
    }

    /// Marks what is logged until the result is dropped.
    pub(crate) fn enter(&self) -> tracing::span::EnteredSpan {
        self.span.clone().entered()
    }

    /// Whether calls can be carried out: the log has not just refused a command because another replica shall lead.
    pub(crate) fn is_accepting(&self) -> bool {
        !self.tenure.is_refused()
    }

    /// The callers still waiting when this leadership ends.
    pub(crate) fn retire(&mut self) -> impl Iterator<Item = (ProposalId, Pending)> + use<> {
        self.proposals.retire()
    }

    /// Whether another replica may have been elected, and have done something, since a quorum is last known to have followed
    /// this one. Then the effects of `batch` have to wait for a confirmation.
    pub(crate) fn may_have_ended(&self, batch: &Batch, now: Instant) -> bool {
        let (elapsed, timeout) = (
            now.duration_since(self.led_when_committing(batch)),
            self.context.config.raft_election_max,
        );
        // Otherwise every commit of a slow cluster would wait for a second round trip.
        elapsed > timeout && elapsed > timeout + 2 * self.context.log.shortest_step_time()
    }

    /// The last moment at which a quorum is known to have followed this leadership, given that it committed `batch`.
    fn led_when_committing(&self, batch: &Batch) -> Instant {
        let mut latest_first = batch.commands.iter().rev();
        let proposed = latest_first.find_map(|command| self.proposals.made_at(command.id));
        let known = self.tenure.led_at();
        proposed.map_or(known, |proposed| proposed.max(known))
    }

    /// A quorum followed this leadership at that moment.
    pub(crate) fn led_at(&mut self, moment: Instant) {
        self.tenure.confirm(moment);
    }

    /// How long messages of agents have been waiting for the actor.
    pub(crate) fn note_delay(&mut self, delay: Duration) {
        self.outage.backlog.note(delay, Instant::now());
    }

    /// Each needs one [`Input::Reconcile`](crate::actor::Input::Reconcile).
    pub(crate) fn take_deferred_reconciliations(&mut self) -> impl Iterator<Item = FrameworkId> + use<> {
        self.frameworks.take_deferred().into_iter()
    }

    /// Called once after each turn of the actor, so that bursts coalesce.
    pub(crate) fn end_turn(&mut self) {
        let _span = self.enter();
        self.agent_handler().call_agents(Instant::now());
        self.proposer().ask_for_confirmation();
        self.agent_handler().recount_agents();
        self.offering().allocate_requested();
    }
}

impl Drop for Leadership {
    fn drop(&mut self) {
        self.context.metrics.allocation_runs.set_requests(0);
        self.context.weak_peers.store(Arc::default());
        self.context.migration_usage.obstacles.store(None);
        self.context.service.excluded.store(Arc::default());
        self.context.outage_warning.store(None);
        self.context.impaired_agents.store(Arc::default());
        self.context.service.agent_warnings.store(Arc::default());
        self.context.service.agent_settings.store(Arc::default());
        self.context.service.unlimited_agents.store(Arc::default());
        self.context.service.unisolated_agents.store(Arc::default());
        self.context.starved_frameworks.store(Arc::default());
        // Whoever leads next keeps its own connections; messages already queued are still sent.
        for address in self.messenger().linked_addresses() {
            self.context.links.unlink(address);
        }
    }
}

/// A duration in whole microseconds.
fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
