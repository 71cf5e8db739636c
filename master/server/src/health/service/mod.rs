//! How well each voter would do the leader's job. The log's autopilot decides about handovers.
//!
//! Each voter checks its own actor and probes the others' ports. The leader also probes some agents and drivers, and so do the
//! followers while it misses most of them or seeks a successor. They exchange that [`Evidence`] over their Raft links.
//!
//! This runs on the log's runtime, so it continues while the HTTP runtime is stuck. Times are counted in ticks, so a pause of
//! the observer is held against nobody.

mod agents;
mod drivers;
mod evidence;
mod load;
mod persistence;
mod ports;
mod sample;
#[cfg(test)]
mod tests;

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use planted::Bug;
use replicated_log::Certainty;
use seams::{Peek, Seams, stalls};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep_until};

use self::agents::AgentProbes;
use self::drivers::DriverProbes;
use self::evidence::ClientPort;
pub(super) use self::evidence::{Defect, Evidence, Voters};
use self::persistence::{Load, Persistence};
use self::ports::PortProbes;
use crate::actor::Context;
use crate::http::scheduler::detours::Detours;
use crate::leadership::agents::impaired::{self, Reasons};
use crate::replication::member_addresses::MemberAddresses;

/// Longer with slow links or long election timers.
const TICK: Duration = Duration::from_millis(250);
/// Between two rounds of probes.
const ROUND_TICKS: u32 = 4;
/// After so many without a response, a port, an agent or the actor has failed.
const SILENT_TICKS: u32 = 12;
/// Accepted in one tick, these show that clients get in.
const ADMITTING_HANDSHAKES: u64 = 5;
/// How often an idle actor calls [`Service::note_progress`].
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// What the checks share with the rest of the master.
pub(crate) struct Service {
    pub(crate) agents: AgentProbes,
    pub(crate) detours: Detours,
    pub(crate) members: MemberAddresses,
    /// While this master leads: the faults of connected agents that can still start tasks.
    pub(crate) agent_warnings: ArcSwap<Reasons>,
    /// The same about their settings.
    pub(crate) agent_settings: ArcSwap<Reasons>,
    /// The same for those that cannot limit memory.
    pub(crate) unlimited_agents: ArcSwap<Reasons>,
    /// Why agents cannot keep the tasks of frameworks apart.
    pub(crate) unisolated_agents: ArcSwap<Reasons>,
    /// While this master leads: the agents and frameworks that cannot get in.
    pub(crate) excluded: ArcSwap<crate::leadership::agents::unregistered::Excluded>,
    /// Set when this master has to exit, with the reason.
    pub(crate) failure: SetOnce<String>,
    has_progressed: AtomicBool,
    zookeeper_port: Option<u16>,
    evidence: ArcSwapOption<Evidence>,
}

impl Service {
    pub(crate) fn new(seams: &Seams, address: SocketAddrV4, zookeeper_port: Option<u16>) -> Self {
        Service {
            agents: AgentProbes::new(seams, address),
            detours: Detours::default(),
            members: MemberAddresses::default(),
            agent_warnings: ArcSwap::default(),
            agent_settings: ArcSwap::default(),
            unlimited_agents: ArcSwap::default(),
            unisolated_agents: ArcSwap::default(),
            excluded: ArcSwap::default(),
            failure: SetOnce::new(),
            has_progressed: AtomicBool::new(true),
            zookeeper_port,
            evidence: ArcSwapOption::empty(),
        }
    }

    /// The actor is not stuck.
    pub(crate) fn note_progress(&self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }

    pub(super) fn evidence(&self) -> Option<Evidence> {
        self.evidence.load().as_deref().cloned()
    }
}

/// The evidence of the other voters.
pub(super) fn others(context: &Context) -> Voters {
    let texts = context.log.evidence().into_iter();
    Voters(
        texts
            .filter_map(|(id, text)| Some((id, serde_json::from_str(&text).ok()?)))
            .collect(),
    )
}

/// Also those of learners, to which the drivers behind a relay are connected.
pub(crate) fn outdated_peers_of_others(context: &Context) -> impl Iterator<Item = String> {
    let texts = context.log.evidence_of_members().into_values();
    let evidence = texts.filter_map(|text| serde_json::from_str::<Evidence>(&text).ok());
    evidence.flat_map(|it| it.outdated_peers)
}

/// Runs until it is aborted, or the master has to exit.
pub(crate) async fn run(context: Arc<Context>) {
    let (mut checks, progress) = (Checks::default(), stalls::event_loop("the master's event loop"));
    loop {
        let next = Instant::now() + tick_length(&context);
        let voters = checks.observe(&context);
        if checks.ticks_without_progress == 0 {
            progress.renew();
        }
        if checks.report(&context, voters).await {
            let reason = "the event loop is still stuck after the leadership transfer";
            return context.service.failure.set(reason.to_owned()).unwrap_or(());
        }
        sleep_until(next).await;
    }
}

/// A round allows for a ping and a pong over new TLS connections, and a failure outlasts an election timeout.
fn tick_length(context: &Context) -> Duration {
    let round_trip = context.log.health().round_trips.into_values().min().unwrap_or_default();
    let election_timeout = context.config.raft_election_min + context.config.raft_election_max;
    TICK.max(election_timeout / (SILENT_TICKS - ROUND_TICKS))
        .max(2 * round_trip)
}

fn warnings(context: &Context) -> Vec<String> {
    let mut warnings = stalls::warnings();
    if context.seams.network.lacks_descriptors() {
        warnings.push("it has no file descriptors left".to_owned());
    }
    warnings.extend(context.service.detours.warning());
    warnings.extend(impaired::host_warning(context));
    warnings.extend(crate::leadership::agents::outage::warning(context));
    warnings
}

#[derive(Default)]
struct Checks {
    /// Until the next round.
    ticks_left: u32,
    /// See [`Evidence::requests`].
    leader_requests: (bool, bool),
    drivers: DriverProbes,
    warnings: Vec<String>,
    ports: PortProbes,
    ticks_without_progress: u32,
    handshakes_accepted: u64,
    persistence: Persistence,
    defect: Option<Defect>,
}

impl Checks {
    /// Returns the evidence of all voters, including this member's.
    fn observe(&mut self, context: &Context) -> Voters {
        let (service, mut voters) = (&context.service, others(context));
        let leader_id = context.log.status().peek().leader;
        let leader = leader_id.and_then(|id| voters.0.get(&id));
        let (requests, follows) = (leader.map(Evidence::requests).unwrap_or_default(), leader.is_some());
        if std::mem::replace(&mut self.leader_requests, requests) != requests || self.ticks_left == 0 {
            self.ticks_left = ROUND_TICKS;
            self.warnings = warnings(context);
            self.drivers.choose(context, leader.map(|it| &it.driver_addresses));
            self.start_round(context, &voters);
        }
        self.ticks_left -= 1;
        self.ticks_without_progress = match service.has_progressed.swap(false, Ordering::Relaxed) {
            true => 0,
            false => self.ticks_without_progress.saturating_add(1),
        };
        let http = context.pid.address;
        let zookeeper =
            (service.zookeeper_port).map(|port| (ClientPort::ZooKeeper, SocketAddrV4::new(*http.ip(), port)));
        let registry = &context.published.load().registry;
        let own = Evidence {
            addresses: zookeeper.into_iter().chain([(ClientPort::Http, http)]).collect(),
            hostname: Some(context.hostname.clone()),
            ports: self.ports.tick(),
            agents: service.agents.reach(),
            drivers: self.drivers.reach(),
            driver_addresses: self.drivers.addresses.clone(),
            all_agents_unreachable: registry.agent_count() == 0 && registry.unreachable_agents().next().is_some(),
            all_agents_impaired: context.impaired_agents.load().len() >= registry.agent_count().max(1),
            unregistered_agents: service.excluded.load().problem.clone(),
            warnings: self.warnings.clone(),
            outdated_peers: context
                .authentication
                .identities
                .rotation
                .outdated_peers
                .load()
                .to_vec(),
            stuck: self.ticks_without_progress >= SILENT_TICKS,
            resting: self.persistence.suspected().is_some(),
            suspected: self.persistence.suspected().map(Defect::rank),
            seeks_successor: Some(context.log.seeks_successor()),
        };
        voters.0.insert(context.config.node_id, own);
        service
            .members
            .update(context, |id| voters.0.get(&id)?.member_address());
        let is_well = follows && leader_id.and_then(|id| voters.defect(id)).is_none();
        self.persistence.observe_leader(is_well);
        voters
    }

    fn start_round(&mut self, context: &Context, others: &Voters) {
        let (status, agents) = (context.log.status().peek().clone(), &context.service.agents);
        if !status.voters.contains_key(&status.node_id) {
            self.ports = PortProbes::default();
            self.drivers.stop();
            return agents.stop();
        }
        let limit = SILENT_TICKS * tick_length(context);
        self.ports.start_round(others, &context.seams, limit);
        // A former leader keeps probing, to report its defect until it is repaired.
        let probes = |defect, is_poor| status.is_leader() || (is_poor && self.persistence.may_remain(defect));
        match self.leader_requests.0 || probes(Defect::Agents, agents.reach().is_poor()) {
            true => agents.start_round(context, status.is_leader()),
            false => agents.stop(),
        }
        match self.leader_requests.1 || probes(Defect::Drivers, self.drivers.reach().is_poor()) {
            true => self.drivers.start_round(context, limit),
            false => self.drivers.stop(),
        }
    }

    /// To the other voters and the autopilot. Returns whether this master has to exit.
    async fn report(&mut self, context: &Context, voters: Voters) -> bool {
        let node_id = context.config.node_id;
        let (own, defect) = (&voters.0[&node_id], voters.defect(node_id));
        if self.defect != defect || context.service.evidence.load().as_deref() != Some(own) {
            context
                .log
                .set_evidence(serde_json::json!(own).to_string(), defect.is_some());
            context.service.evidence.store(Some(Arc::new(own.clone())));
        }
        if std::mem::replace(&mut self.defect, defect) != defect {
            match defect {
                Some(reason) => tracing::warn!(node_id, %reason, "this master is unfit to lead"),
                None => tracing::info!(node_id, "this master is fit to lead again"),
            }
        }
        let accepted = context
            .seams
            .network
            .tls_statistics()
            .map_or(0, |it| it.handshakes_accepted);
        let handshakes = accepted.saturating_sub(std::mem::replace(&mut self.handshakes_accepted, accepted));
        // A simulation has no runtime for the log, and must not depend on its host.
        let load = || match context.config.log_runtime.is_some() && load::is_busy() {
            true if handshakes >= ADMITTING_HANDSHAKES => Load::Admitting,
            true => Load::Busy,
            false => Load::Idle,
        };
        let leads = context.log.status().peek().is_leader();
        let is_admitting = leads && handshakes >= ADMITTING_HANDSHAKES && load() == Load::Admitting;
        context.log.set_admitting(is_admitting);
        if Bug::PartialHastyHandover.is_injected() && own.agents.is_poor() {
            let all = Vec::from_iter(voters.0.keys().copied());
            context.log.hand_over_to(&all, &Defect::Agents.to_string()).await;
        }
        let defects = Vec::from_iter(
            voters
                .defects(node_id)
                .filter(|_| !Bug::PartialLeaderStays.is_injected()),
        );
        let has_to_exit = self.persistence.tick(leads, &defects, load);
        let ranked = |member| {
            let certainty = |defect| match leads && member == node_id && self.persistence.is_confirmed(defect) {
                true => Certainty::Confirmed,
                false => Certainty::Observed,
            };
            let doubts = voters.doubts(node_id, member).map(|it| (it, Certainty::Possible));
            let all = voters.defects(member).map(|it| (it, certainty(it))).chain(doubts);
            all.map(|(it, certainty)| replicated_log::Defect::new(it.rank(), certainty, it.reason()))
                .collect()
        };
        let defects = context
            .log
            .status()
            .peek()
            .voters
            .keys()
            .map(|id| (*id, ranked(*id)))
            .collect();
        context.log.set_defects(defects);
        has_to_exit
    }
}
