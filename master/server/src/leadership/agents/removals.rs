//! How fast agents are given up: `--agent_removal_rate_limit` at any time, `--recovery_agent_removal_limit` after a
//! failover. A broken network must not cost a whole fleet its tasks before somebody has looked.

use std::time::Duration;

use libprocess::Upid;
use master_core::Timestamp;
use master_core::command::MarkAgentUnreachable;
use master_core::ids::AgentId;
use tokio::time::Instant;

use crate::leadership::handlers::RemovalHandler;
use crate::leadership::proposals::Pending;
use crate::leadership::timers::Timer;
use crate::metrics::Event;

/// Agents marked unreachable in one go; the rest follow a moment later, so that a mass failure does not flood the log.
const UNREACHABLE_PER_TURN: usize = 100;

/// Pause between two such goes.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(250);

/// Of all agents, for the short timeout.
const SILENT_PERCENT_MAX: f64 = 50.0;

/// After the last agent's return, the missing ones have been [probed](super::unregistered) within this time.
const PROBE_TIME: Duration = Duration::from_secs(10);

impl RemovalHandler<'_> {
    /// Agents of the registry that have not come back to this leadership in time: silent ones within the ping timeout, and
    /// others within the reregistration timeout. If they exceed the limit, none is marked unreachable. A Mesos master exits
    /// then, but the next leader would find the same.
    pub(crate) fn recovered_agents_due(&mut self, now: Instant) {
        let is_missing = |agent_id: &&AgentId| !self.agents.contains(agent_id);
        let ids = || self.registry.agents().map(|agent| &agent.id);
        let (missing, admitted) = (ids().filter(is_missing).count(), ids().count());
        if missing == 0 {
            return;
        }
        let config = &self.context.config;
        let deadline = self.tenure.started() + config.agent_reregister_timeout;
        let is_early = now < deadline;
        let next_look = Some(now + config.agent_ping_timeout).filter(|at| !is_early || *at < deadline);
        let next_look = next_look.unwrap_or(deadline);
        if is_early && !self.trusts_silence(missing, admitted, now) {
            return self.timers.at(next_look, Timer::RecoveredAgents);
        }
        if exceeds(missing, admitted, config.recovery_agent_removal_limit) {
            tracing::error!(
                missing,
                admitted,
                limit_percent = config.recovery_agent_removal_limit,
                "too many agents have not reregistered since the failover: none of them is marked unreachable; check \
                 why they cannot reregister, or raise --recovery_agent_removal_limit"
            );
            let again = now + config.agent_reregister_timeout;
            self.timers.at(again, Timer::RecoveredAgents);
            return;
        }
        let turn: Vec<AgentId> = ids()
            .filter(is_missing)
            .filter(|id| !self.is_locked_out(id, now) && !self.has_yet_to_move(id))
            .filter(|id| !is_early || self.is_silent(id))
            .take(UNREACHABLE_PER_TURN)
            .cloned()
            .collect();
        let mut again = if turn.is_empty() {
            next_look
        } else {
            now + UNREACHABLE_PAUSE
        };
        for agent_id in &turn {
            if let Err(next) = self.mark_unreachable(agent_id, "agent did not reregister after the failover", now) {
                again = next;
                break;
            }
        }
        self.timers.at(again, Timer::RecoveredAgents);
    }

    /// If most agents are missing, the cause is more likely a power cut or the masters' network, and worth the long timeout.
    fn trusts_silence(&self, missing: usize, admitted: usize, now: Instant) -> bool {
        let limit = self.context.config.recovery_agent_removal_limit.min(SILENT_PERCENT_MAX);
        let last_arrival = self.roll_call.latest_agent_at().unwrap_or(self.tenure.started());
        !exceeds(missing, admitted, limit)
            && now >= last_arrival + PROBE_TIME
            && !self.context.authentication.migration.is_in_progress()
    }

    /// It has been called, and responds to nothing. Restored and imported agents may still be with other masters.
    fn is_silent(&self, agent_id: &AgentId) -> bool {
        let agent = self
            .registry
            .agent(agent_id)
            .filter(|it| !it.is_awaited() && !it.is_restored());
        let pid = agent.and_then(|it| Upid::parse(&it.pid));
        pid.is_some_and(|pid| !self.agents.is_registering(&pid) && self.agents.unregistered.agent_id(&pid).is_none())
    }

    /// Its tasks are unknown, so frameworks would launch duplicates. `status` names it until it moves or is marked gone.
    fn has_yet_to_move(&self, agent_id: &AgentId) -> bool {
        self.registry.agent(agent_id).is_some_and(|it| it.is_awaited())
            && self.context.authentication.migration.is_in_progress()
    }

    fn is_locked_out(&self, agent_id: &AgentId, now: Instant) -> bool {
        let pid = self.registry.agent(agent_id).and_then(|agent| Upid::parse(&agent.pid));
        pid.is_some_and(|pid| self.agents.unregistered.protects(&pid, now))
    }

    /// Errors: removals are suspended, the agent is locked out or may be waiting for the leader, or too many agents were marked lately; try again then.
    pub(super) fn mark_unreachable(&mut self, agent_id: &AgentId, why: &str, now: Instant) -> Result<(), Instant> {
        if self.agents.get(agent_id).is_some_and(|agent| agent.is_removing()) {
            return Ok(());
        }
        let mut backlog = self.outage.backlog;
        backlog.note(self.context.seams.network.handshake_delay(), now);
        if self.outage.suspends_removals() || backlog.excuses_agents(now) || self.is_locked_out(agent_id, now) {
            return Err(now + self.context.config.agent_ping_timeout);
        }
        if let Some(limit) = self.context.config.agent_removal_rate_limit {
            self.agents.pace_removal(limit.interval(), now)?;
        }
        self.agents.set_removing(agent_id, true);
        tracing::info!(%agent_id, why, "marking agent unreachable");
        self.context.metrics.event(Event::UnreachableScheduled);
        let since = Timestamp(self.context.seams.clock.now_micros());
        let command = MarkAgentUnreachable {
            agent_id: agent_id.clone(),
            since,
        };
        let pending = Pending::Unreachable(agent_id.clone());
        if let Some((_, error)) = self.proposer().submit(command.into(), pending) {
            tracing::info!(%agent_id, error, "a proposal failed");
            self.unreachable_not_marked(agent_id);
        }
        Ok(())
    }

    /// The proposal failed; the next missed ping or timeout tries again.
    pub(crate) fn unreachable_not_marked(&mut self, agent_id: &AgentId) {
        self.context.metrics.event(Event::UnreachableCanceled);
        self.agents.set_removing(agent_id, false);
    }
}

/// Whether `missing` of `admitted` agents are more than this many percent.
fn exceeds(missing: usize, admitted: usize, percent: f64) -> bool {
    missing as f64 * 100.0 > percent * admitted as f64
}

#[cfg(test)]
mod tests {
    use master_core::fixture::{Fixture, understanding};

    use super::*;
    use crate::leadership::agents::state::Agents;
    use crate::leadership::agents::unregistered::state::Cause;
    use crate::leadership::fixture::{Led, Listening, admitted, master};

    #[tokio::test]
    async fn a_locked_out_agent_is_not_marked_unreachable_for_a_day() {
        let (agent, mut log) = (Listening::start().await, Fixture::new());
        admitted(&mut log, &agent, understanding(0));
        let master = master().await;
        let mut led = Led::new(master.context(), log);
        assert!(led.leadership.unregistered().note_lockout(&agent.pid));
        for (hours, proposals) in [(23, 0), (25, 1)] {
            led.leadership
                .removals()
                .recovered_agents_due(Instant::now() + Duration::from_secs(hours * 3600));
            assert_eq!(led.leadership.view().soft_state().proposals, proposals);
        }
        master.shutdown(false).await;
    }

    #[tokio::test]
    async fn a_silent_agent_gets_the_ping_timeout_after_a_failover_unless_most_are_missing() {
        let master = master().await;
        let config = &master.context().config;
        let (short, long) = (config.total_ping_timeout(), config.agent_reregister_timeout);
        for (back, responding, after, removals) in
            [(2, 0, short, 2), (2, 1, short, 1), (1, 0, short, 0), (1, 1, long, 3)]
        {
            let (mut log, mut agents) = (Fixture::new(), Vec::new());
            for _ in 0..4 {
                let agent = Listening::start().await;
                agents.push((admitted(&mut log, &agent, understanding(0)), agent));
            }
            let leadership = &mut Led::new(master.context(), log).leadership;
            for (id, agent) in &agents[..back] {
                leadership.agent_handler().agent_connected(id, &agent.pid);
            }
            for (_, agent) in &agents[back..back + responding] {
                leadership.unregistered().note_unregistered(&agent.pid, Cause::Unknown);
            }
            leadership.removals().recovered_agents_due(Instant::now() + after);
            assert_eq!(leadership.view().soft_state().proposals, removals, "{back} are back");
        }
        master.shutdown(false).await;
    }

    #[test]
    fn removals_pass_one_at_a_time() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut agents = Agents::default();
        assert_eq!(agents.pace_removal(second, start), Ok(()));
        assert_eq!(agents.pace_removal(second, start + second / 2), Err(start + second));
        assert_eq!(agents.pace_removal(second, start + second), Ok(()));
        assert_eq!(agents.pace_removal(second, start + second), Err(start + 2 * second));
    }

    #[test]
    fn without_a_limit_nothing_waits() {
        let now = Instant::now();
        let mut agents = Agents::default();
        assert_eq!(agents.pace_removal(Duration::ZERO, now), Ok(()));
        assert_eq!(agents.pace_removal(Duration::ZERO, now), Ok(()));
    }

    #[test]
    fn the_limit_after_a_failover_counts_the_whole_fleet() {
        assert!(!exceeds(10, 10, 100.0));
        assert!(!exceeds(1, 10, 10.0));
        assert!(exceeds(2, 10, 10.0));
        assert!(exceeds(1, 10, 0.0));
    }
}
