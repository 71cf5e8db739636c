//! The gate that every libprocess message passes: it has to come from the peer that authenticated under its sender's name.
//!
//! Agents are checked with `--authenticate_agents` and drivers with `--authenticate_frameworks`. Without these flags anybody may
//! register in any name, so that there is nothing to protect.

pub(crate) mod state;

use std::sync::Arc;

use credentials::sessions;
use libprocess::{Message, Token, Upid};
use master_core::ids::AgentId;
use serde_json::json;

use self::state::Origin;
use crate::leadership::handlers::{AgentCheck, Gate};
use crate::security::exposure::WeakPeers;

/// Our agents send it after each authentication, unless they run with `--authenticate_http_executors`.
pub(crate) const OPEN_EXECUTOR_API: &str = "mesoraft.OpenExecutorApi";

/// What an agent sends in good faith to a leader that does not know it yet.
const STRAY: [&str; 4] = [
    crate::leadership::agents::impaired::CONDITION,
    "PongSlaveMessage",
    "StatusUpdateMessage",
    "UpdateOperationStatusMessage",
];

/// What else only agents send.
const OF_AGENTS: [&str; 8] = [
    master_core::decide::Claim::MESSAGE,
    master_core::decide::TaskDigest::MESSAGE,
    "RegisterSlaveMessage",
    "ReregisterSlaveMessage",
    "UnregisterSlaveMessage",
    "UpdateSlaveMessage",
    "ExitedExecutorMessage",
    "ExecutorToFrameworkMessage",
];

/// Agents call themselves `slave(N)`.
pub(crate) fn is_agent(pid: &Upid) -> bool {
    pid.id.starts_with("slave")
}

impl Gate<'_> {
    /// Whether the message may be handled. If not, it has been counted.
    pub(crate) fn check_sender(&mut self, message: &Message, token: Option<Token>) -> bool {
        let (checks_agents, checks_drivers) = (
            self.context.authenticates_agents(),
            self.context.authenticates_drivers(),
        );
        // A message without a sender is dropped when it is decoded.
        let Some(from) = message.from.as_ref().filter(|_| checks_agents || checks_drivers) else {
            return true;
        };
        let name = message.name.strip_prefix("mesos.internal.").unwrap_or(&message.name);
        let is_of_agents = STRAY.contains(&name) || OF_AGENTS.contains(&name) || name == OPEN_EXECUTOR_API;
        let is_checked = |is_agent: bool| if is_agent { checks_agents } else { checks_drivers };
        // Its pongs still tell a locked-out agent from a dead one.
        if self.senders.is_revoked(from) && name != "PongSlaveMessage" && !sessions::registers(message) {
            self.context.metrics.dropped_message();
            return false;
        }
        let may_pass = match self.senders.get(from) {
            Some(binding) => binding.matches(from, message, token) || !is_checked(is_agent(from)),
            None if !is_checked(is_of_agents) => true,
            // The handlers reject these, and say what to do about it.
            None if sessions::registers(message) => true,
            // The handlers take these only from a registered agent, and ask any other to come back.
            None if STRAY.contains(&name) => true,
            None => false,
        };
        if !may_pass {
            self.reject(message, "its sender is not authenticated under this name");
        }
        may_pass
    }

    /// Counts, logs and audits a message that is not handled because of its sender.
    pub(crate) fn reject(&mut self, message: &Message, reason: &str) {
        let from = message.from.as_ref().map(Upid::to_string);
        self.context.metrics.dropped_message();
        if self.rejections.is_due_at_once(&message.peer.ip()) {
            tracing::warn!(name = message.name, from, peer = %message.peer, "rejected a message: {reason}");
        }
        self.context.config.audit_log.record(|| authorization::audit::Entry {
            peer: message.peer.to_string(),
            call: "MESSAGE".to_owned(),
            object: json!({"name": message.name, "from": from}),
            ..authorization::audit::Entry::default()
        });
    }

    /// Publishes the connected peers that others could speak for, although they have authenticated.
    pub(crate) fn publish_weak_peers(&self) {
        let mut weak = WeakPeers::default();
        for (pid, binding) in self.senders.weak() {
            let agent = self.agents.at(pid).filter(|id| self.agents.is_connected(id));
            if agent.is_none() && self.frameworks.at(pid).is_none() {
                continue;
            }
            match binding.origin {
                Origin::Address(_) => weak.known_by_address.add(pid),
                Origin::Token(_) => weak.with_open_executor_api.add(pid),
            }
        }
        self.context.weak_peers.store(Arc::new(weak));
    }
}

impl AgentCheck<'_> {
    /// Whether a message about an agent comes from that agent. If not, it has been reported.
    pub(crate) fn is_from_agent(&mut self, agent_id: &AgentId, from: &Upid) -> bool {
        if !self.context.authenticates_agents() {
            return true;
        }
        let pid = self.agents.get(agent_id).map(|agent| agent.pid());
        let is_own = pid == Some(from) && self.senders.get(from).is_some();
        if !is_own {
            self.context.metrics.dropped_message();
            if self.rejections.is_due_at_once(&(*from.address.ip()).into()) {
                tracing::warn!(%from, %agent_id, "rejected a message about an agent not registered at that address");
            }
            self.context.config.audit_log.record(|| authorization::audit::Entry {
                peer: from.address.to_string(),
                call: "MESSAGE".to_owned(),
                object: json!({"from": from.to_string(), "agent_id": agent_id.to_string()}),
                ..authorization::audit::Entry::default()
            });
        }
        is_own
    }
}
