//! Agents that come back from another address: their machine got a new one, and they keep their id and tasks.
//!
//! As long as an agent answers where it is connected, whoever says elsewhere that he is this agent has a copy of its work directory,
//! like a machine made from the image of another: he is refused. Apache Mesos refuses both, at every start.

use libprocess::Upid;
use master_core::decide;
use master_core::ids::AgentId;
use proto::internal::PingSlaveMessage;
use tokio::time::Instant;

use super::Leadership;
use super::proposals::Pending;
use super::state::agents::Contest;

impl Leadership {
    /// Whether the agent may reregister from `from` now. If not yet, it tries again by itself.
    pub(super) fn may_come_from(&mut self, agent_id: &AgentId, hostname: &str, from: &Upid) -> bool {
        let pid = from.to_string();
        let has_moved = self
            .registry
            .agent(agent_id)
            .is_some_and(|agent| decide::has_moved(agent, hostname, &pid));
        if !has_moved {
            return true;
        }
        match self.agents.contest(agent_id, Instant::now()) {
            None => true,
            Some(Contest::Opened(former)) => {
                tracing::warn!(%agent_id, %former, %from, "an agent has a new address; probing its previous one");
                self.messenger()
                    .send_to_agent(agent_id, &PingSlaveMessage { connected: true });
                false
            }
            Some(Contest::Refuted(former)) => {
                let refusal = format!(
                    "Agent {agent_id} is running at {}: two machines cannot share an agent's work directory, remove 'meta' from the copy",
                    former.address
                );
                tracing::warn!(%agent_id, %from, refusal, "rejecting the reregistration of an agent");
                self.agents.begin_registration(from);
                self.confirm(Pending::Refused(from.clone(), refusal));
                false
            }
            Some(Contest::Unanswered(silence)) if silence < self.context.config.agent_ping_timeout => false,
            Some(Contest::Unanswered(_)) => {
                self.agent_handler().disconnect_agent(agent_id);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests;
