//! Tells the leader when this agent cannot start tasks, so that it is not offered.

use bytes::Bytes;

use super::Actor;
use crate::messages;

const DISK_FULL: &str = "the disk of its work directory is full";

impl Actor {
    /// Why this agent cannot start tasks, as a `google.protobuf.StringValue`; empty if it can. Every pong has it too.
    pub(super) fn condition(&self) -> Bytes {
        let reason = self
            .disk
            .is_full
            .then_some(DISK_FULL)
            .or(self.runtime_outage.as_deref());
        prost::Message::encode_to_vec(&reason.unwrap_or_default().to_owned()).into()
    }

    pub(super) fn send_condition(&self) {
        if let Some(leader) = self.leader.as_ref().filter(|_| self.is_registered) {
            self.send(&leader.pid, messages::CONDITION, self.condition());
        }
    }

    pub(super) fn check_runtime(&mut self) {
        let outage = self.host.runtime_outage();
        if outage == self.runtime_outage {
            return;
        }
        match &outage {
            Some(reason) => tracing::error!(reason, "asking the leader not to offer this agent"),
            None => tracing::info!("containerd responds again"),
        }
        self.runtime_outage = outage;
        self.send_condition();
    }
}
