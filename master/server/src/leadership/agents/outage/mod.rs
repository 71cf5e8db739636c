//! Suspends removals while the masters seem to be cut off.
//!
//! A timeout blames the peer, which is justified only while the leader hears from others. Every timer that removes an agent or a
//! framework therefore consults [`Outage`](crate::leadership::Outage). The suspension needs no time limit: without agents, no task can be
//! killed or replaced anyway. Nor is it replicated: a new leader restarts all timers, and notices the silence before they expire.

mod backlog;
pub(crate) mod state;

use std::sync::Arc;
use std::time::Duration;

use proto::internal::PingSlaveMessage;
use tokio::time::Instant;

use self::state::CHECKS_TO_SILENCE;
use crate::actor::Context;
use crate::leadership::handlers::OutageHandler;
use crate::leadership::timers::Timer;

/// Fewer may well fail together, so a framework has to be missing too.
const AGENTS_MIN: usize = 3;
const PROBES_MAX: usize = 15;
/// Notices an outage within 10 s. A connection can time out after 15 s of it, and its framework may have no failover timeout.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(2);
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(10);

const ONGOING: &str = "removals of agents and frameworks are suspended because no agent responds; check the masters' \
    network, or use `mesoraft agents gone` and `mesoraft frameworks teardown` for those that will not return";
const RECOVERING: &str = "removals of agents and frameworks are suspended while they return after an outage";
const BACKLOG: &str = "removals of agents are suspended because they have to wait for the leader; if this lasts, look for \
    a flood of connections, or give the masters more CPU";

/// For `mesoraft status`.
pub(crate) fn warning(context: &Context) -> Option<String> {
    context.outage_warning.load().as_deref().map(|text| (*text).to_owned())
}

impl OutageHandler<'_> {
    pub(crate) fn schedule_outage_check(&mut self, now: Instant) {
        // The verdict has to precede a short ping timeout too.
        let interval = self.context.config.total_ping_timeout() / (CHECKS_TO_SILENCE + 2);
        let interval = interval.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
        self.timers.at(now + interval, Timer::CheckOutage);
    }

    pub(crate) fn check_outage(&mut self, now: Instant) {
        self.schedule_outage_check(now);
        self.outage
            .backlog
            .note(self.context.seams.network.handshake_delay(), now);
        if self.outage.check(self.agents.take_heard()) {
            self.probe_agents();
        }
        if !self.detect_outage(now)
            && let Some(length) = self.outage.end(now)
        {
            tracing::info!(?length, "{RECOVERING}");
            self.framework_handler().extend_failover_timers(length, now);
        }
        let config = &self.context.config;
        let grace = config.total_ping_timeout() + config.agent_ping_timeout;
        if self.outage.finish_recovery(grace, now) {
            tracing::info!("removals of agents and frameworks resume");
        }
        let warning = match self.outage.is_ongoing() {
            true => Some(ONGOING),
            false => (self.outage.suspends_removals() && self.misses_a_peer()).then_some(RECOVERING),
        };
        let is_behind = self.outage.backlog.excuses_agents(now) && self.misses_an_agent();
        let warning = warning.or(is_behind.then_some(BACKLOG));
        self.context.outage_warning.store(warning.map(Arc::new));
    }

    /// Returns whether the masters seem to be cut off, and suspends removals if so.
    pub(crate) fn detect_outage(&mut self, now: Instant) -> bool {
        let agents = self.registry.agent_count();
        let is_silent = self.outage.is_fleet_silent()
            && !self.agents.has_heard()
            && !planted::Bug::PartialOutageIgnored.is_injected();
        let is_cut_off = is_silent && (agents >= AGENTS_MIN || self.misses_a_framework_with_tasks());
        if is_cut_off && !self.outage.is_ongoing() {
            if !self.outage.suspends_removals() {
                tracing::error!(agents, "{ONGOING}");
            }
            self.outage.begin(now);
        }
        is_cut_off
    }

    /// The regular pings are too far apart to tell a quiet fleet from a silent one in time.
    fn probe_agents(&self) {
        let candidates = || (self.agents.iter()).filter(|(_, it)| it.is_connected() && it.missed_pings() == 0);
        let step = candidates().count().div_ceil(PROBES_MAX).max(1);
        for (agent_id, _) in candidates().step_by(step) {
            self.messenger()
                .send_to_agent(agent_id, &PingSlaveMessage { connected: true });
        }
    }

    /// Unreachable tasks count, because a short ping timeout expires before a framework's connection does.
    fn misses_a_framework_with_tasks(&self) -> bool {
        let mut missing = self.frameworks.iter().filter(|(_, it)| !it.is_subscribed());
        missing.any(|(id, _)| {
            self.registry.tasks_of_framework(id).next().is_some()
                || self
                    .registry
                    .history(id)
                    .is_some_and(|it| it.unreachable().next().is_some())
        })
    }

    fn misses_an_agent(&self) -> bool {
        self.registry.agents().any(|agent| !self.agents.is_connected(&agent.id))
    }

    fn misses_a_peer(&self) -> bool {
        self.misses_an_agent()
            || (self.frameworks.iter()).any(|(_, it)| !it.is_subscribed() && self.outage.protects(it.connected_at()))
    }
}

#[cfg(test)]
mod tests;
