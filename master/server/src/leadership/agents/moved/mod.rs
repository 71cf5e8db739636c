//! Reregistrations from another address: a machine that has moved keeps its id, and a clone does not get it.
//!
//! A clone and a disk in a replacement host look alike, except that the original of a clone returns. A sender without
//! proof therefore waits. Apache Mesos refuses both while the agent is registered, and accepts both otherwise.

pub(crate) mod claims;

use std::time::Duration;

use libprocess::{Message, Upid};
use master_core::decide::{Claim, Evidence, Report};
use master_core::ids::AgentId;
use proto::internal::PingSlaveMessage;
use tokio::time::Instant;

use crate::leadership::handlers::RegistrationHandler;
use crate::leadership::proposals::Pending;

enum Verdict {
    Accept,
    /// The reason completes `Agent ID …`, as does that of `Refuse`.
    Defer(String),
    Refuse(String),
}

impl RegistrationHandler<'_> {
    /// Whether the agent may reregister from `from` now. If not, it has been told why.
    pub(super) fn may_come_from(&mut self, agent_id: &AgentId, from: &Upid, report: &Report, sent: &Message) -> bool {
        let Some(evidence) = Claim::assess(self.registry, report, &from.to_string(), &sent.name, &sent.body) else {
            return true;
        };
        let process = report.message.resource_version_uuid.as_ref();
        let process = process.map(|uuid| bytes::Bytes::copy_from_slice(&uuid.value));
        let since = self.claims.note(agent_id, from, process, Instant::now());
        if since.is_none() {
            tracing::warn!(%agent_id, %from, ?evidence, "an agent reregisters from another address");
        }
        match self.verdict(agent_id, report, evidence, since) {
            Verdict::Accept => {
                if self.agents.is_connected(agent_id) {
                    self.agent_handler().disconnect_agent(agent_id);
                }
                return true;
            }
            Verdict::Defer(reason) => self.defer_claim(agent_id, from, &reason),
            Verdict::Refuse(reason) => self.refuse_claim(agent_id, from, report, &reason),
        }
        false
    }

    /// Pings an agent. `None` if it is not connected, and otherwise whether it has been heard since that moment.
    pub(crate) fn probe(&self, agent_id: &AgentId, since: Instant) -> Option<bool> {
        let agent = self.agents.get(agent_id).filter(|it| it.is_connected())?;
        self.messenger()
            .send_to_agent(agent_id, &PingSlaveMessage { connected: true });
        Some(agent.was_heard_since(since))
    }

    fn verdict(&self, agent_id: &AgentId, report: &Report, evidence: Evidence, since: Option<Instant>) -> Verdict {
        if let Some(holder) = self.agents.get(agent_id).filter(|agent| agent.is_connected())
            && since.is_some_and(|since| holder.was_heard_since(since))
        {
            return Verdict::Refuse(format!("is running at {}", holder.pid().address));
        }
        if evidence == Evidence::Outdated {
            let reason = "has been used on another machine since this work directory was copied".to_owned();
            // This may be a backup of a machine that is lost, with the last copy of its volumes.
            return match report.message.checkpointed_resources.is_empty() {
                true => Verdict::Refuse(reason),
                false => Verdict::Defer(reason),
            };
        }
        let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
        if waited < self.time_to_return(agent_id, evidence) || self.is_being_decided(agent_id) {
            return Verdict::Defer("may still return at its previous address".to_owned());
        }
        Verdict::Accept
    }

    /// The time that the agent gets to show up at its previous address.
    fn time_to_return(&self, agent_id: &AgentId, evidence: Evidence) -> Duration {
        match evidence {
            // An unreachable agent has had that time.
            _ if self.registry.agent(agent_id).is_none() => Duration::ZERO,
            Evidence::Genuine if !self.agents.is_connected(agent_id) => Duration::ZERO,
            Evidence::Genuine | Evidence::Idle => self.context.config.agent_ping_timeout,
            _ => self.context.config.total_ping_timeout(),
        }
    }

    /// Whether a reregistration under this id is in flight: the clones of an image tend to boot together.
    fn is_being_decided(&self, agent_id: &AgentId) -> bool {
        let previous = self
            .registry
            .last_record(agent_id)
            .and_then(|record| Upid::parse(&record.pid));
        let mut senders = self.claims.claimants(agent_id).chain(&previous);
        senders.any(|pid| self.agents.is_registering(pid))
    }

    fn defer_claim(&self, agent_id: &AgentId, from: &Upid, reason: &str) {
        let messenger = self.messenger();
        if self.agents.is_connected(agent_id) {
            messenger.send_to_agent(agent_id, &PingSlaveMessage { connected: true });
        }
        messenger.send_named(from, Claim::DEFERRED, format!("Agent {agent_id} {reason}").into());
    }

    fn refuse_claim(&mut self, agent_id: &AgentId, from: &Upid, report: &Report, reason: &str) {
        // Apache's agents kill their tasks when they are refused.
        if !report.unchanged.is_empty() || report.message.tasks.iter().any(|task| !task.state().is_terminal()) {
            return self.defer_claim(agent_id, from, reason);
        }
        let refusal = format!("Agent {agent_id} {reason}: {}", Claim::REFUSAL);
        tracing::warn!(%agent_id, %from, refusal, "rejecting the reregistration of an agent");
        self.claims.forget(agent_id, from);
        self.agents.begin_registration(from);
        self.proposer().confirm(Pending::Refused(from.clone(), refusal));
    }
}

#[cfg(test)]
mod tests;
