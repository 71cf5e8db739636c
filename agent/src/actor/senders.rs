//! The gate that every libprocess message passes at an agent with a credential: it has to come from the master that the agent
//! authenticated with. An agent without one believes everybody, as those of Apache Mesos do. Messages of v0
//! executors are checked in `drivers.rs` instead.

use std::net::IpAddr;

use bytes::Bytes;
use libprocess::{Message, Token, Upid};
use proto::internal::{FrameworkToExecutorMessage, PingSlaveMessage};
use serde_json::json;

use super::Actor;
use crate::decoding::message as decode;
use crate::messages::{self, from_master};

/// Any master may ping under such a name, to find out whether it reaches this agent.
pub(super) fn is_prober(sender: &Upid) -> bool {
    sender.id.starts_with("agent-prober(")
}

impl Actor {
    /// Whether the message may be handled. If not, it has been dealt with.
    pub(super) fn check_sender(&mut self, message: &Message, token: Option<Token>) -> bool {
        let authentication = self.authentication.as_ref();
        if authentication.is_none_or(|it| it.is_from_leader(message, token)) || self.is_from_driver(message) {
            return true;
        }
        if message.name == from_master::PING {
            // Only the leader has a token. The pong reveals nothing, and cannot be directed at another host.
            if let Some(from) = message.from.as_ref().filter(|it| is_prober(it))
                && message.peer.ip() == IpAddr::from(*from.address.ip())
            {
                self.links.send(crate::ACTOR_ID, from, messages::PONG, Bytes::new());
            }
            // A new leader has no token of this agent yet, and asks it to come back this way. Looking for the leader does no harm.
            if decode::<PingSlaveMessage>(message).is_some_and(|ping| !ping.connected) {
                self.called(message, false);
            }
            return false;
        }
        let from = message.from.as_ref().map(Upid::to_string);
        if self.rejections.is_due_at_once(&message.peer.ip()) {
            tracing::warn!(name = message.name, from, peer = %message.peer, "rejected a message: it is not from the master that this agent authenticated with");
        }
        self.config.audit_log.record(|| authorization::audit::Entry {
            peer: message.peer.to_string(),
            call: "MESSAGE".to_owned(),
            object: json!({"name": message.name, "from": from}),
            ..authorization::audit::Entry::default()
        });
        false
    }

    /// Whether a ping comes from a master of another cluster. One that a restore has replaced keeps asking its agents to return.
    pub(super) fn is_from_stranger(&self, message: &Message) -> bool {
        let is_leader = |sender: &Upid| self.leader.as_ref().is_some_and(|it| it.pid == *sender);
        (message.from.as_ref()).is_some_and(|it| !is_leader(it) && self.masters.is_stranger(it.address))
    }

    /// A v0 driver sends messages to its executors directly. All it can show is its address, as the master has announced it.
    fn is_from_driver(&self, message: &Message) -> bool {
        let is_own =
            |driver: Upid| message.peer.ip() == IpAddr::from(*driver.address.ip()) && message.from == Some(driver);
        message.name == from_master::FRAMEWORK_TO_EXECUTOR
            && decode::<FrameworkToExecutorMessage>(message)
                .and_then(|to| self.book.driver_of(&to.framework_id.value))
                .is_some_and(is_own)
    }
}
