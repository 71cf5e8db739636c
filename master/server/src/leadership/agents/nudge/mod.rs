//! Asking agents to come back that do not know that they have to.
//!
//! An agent reregisters when it sees that the leader changed. When leadership leaves this replica and returns to it
//! before the agent looks, it sees no change: it follows the right master, which does not know it any more. A ping with
//! `connected = false` makes any Mesos agent look again and reregister at once, instead of after its ping timeout.
//!
//! So does an agent whose connection broke on this side only, and one that stood still until it was marked unreachable.

use std::time::Duration;

use libprocess::Upid;
use master_core::ids::AgentId;
use tokio::time::Instant;

use crate::leadership::handlers::AgentHandler;
use crate::leadership::timers::Timer;

/// Time agents get to come back by themselves before the first of them is asked.
pub(crate) const FIRST_NUDGE: Duration = Duration::from_millis(750);

/// Agents asked in one go, so that a large fleet does not answer all at once.
const NUDGES_PER_TURN: usize = 500;

/// Pause between two goes.
const TURN_PAUSE: Duration = Duration::from_millis(250);

/// Pause before all that are still missing are asked again.
const ROUND_PAUSE: Duration = Duration::from_secs(5);

impl AgentHandler<'_> {
    /// Pings the next recovered agents that have not come back; `after` is the last one asked in this round.
    pub(crate) fn nudge_due(&mut self, after: Option<&AgentId>, now: Instant) {
        // While agents keep coming, those that are missing probably wait in line: asked now, they would come twice.
        if let Some(calm) = self
            .roll_call
            .latest_agent_at()
            .map(|at| at + TURN_PAUSE)
            .filter(|calm| now < *calm)
        {
            self.timers.at(calm, Timer::Nudge(after.cloned()));
            return;
        }
        let missing: Vec<(AgentId, Option<Upid>)> = self
            .registry
            .agents()
            .filter(|agent| after.is_none_or(|after| agent.id > *after))
            // The cluster in a backup may still be running, and its agents would reregister there with every ping.
            .filter(|agent| !self.agents.contains(&agent.id) && !agent.is_restored())
            .take(NUDGES_PER_TURN)
            .map(|agent| (agent.id.clone(), Upid::parse(&agent.pid)))
            .collect();
        for pid in missing.iter().filter_map(|(_, pid)| pid.as_ref()) {
            if !self.agents.is_registering(pid) {
                self.messenger().nudge(pid);
            }
        }
        match missing.last() {
            Some((last, _)) if missing.len() == NUDGES_PER_TURN => {
                self.timers.at(now + TURN_PAUSE, Timer::Nudge(Some(last.clone())));
            }
            // Nobody is missing: agents that leave from now on are looked after by pings and timeouts.
            None if after.is_none() => {}
            _ => self.timers.at(now + ROUND_PAUSE, Timer::Nudge(None)),
        }
    }
}

#[cfg(test)]
mod tests;
