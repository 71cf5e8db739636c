//! Messages of registered drivers wait for their principal's turn. As in Mesos, calls over HTTP do not.
//!
//! Source: `Master::consume` in Mesos `src/master/master.cpp`.

use std::collections::BTreeSet;

use bytes::Bytes;
use libprocess::{Exited, Message};
use master_core::ids::FrameworkId;
use metrics::Sample;
use tokio::time::Instant;

use super::Leadership;
use super::state::throttle::QueueId;
use super::timers::Timer;

/// What waits for its turn.
#[derive(Debug)]
pub(super) enum Throttled {
    /// With the principal that it counts for.
    Message(Message, Option<String>),
    /// The end of a driver must not overtake what it sent before.
    Exit(FrameworkId, Exited),
}

impl Leadership {
    /// Whether the message is to be handled now. If not it waits, or is dropped and its driver told.
    pub(super) fn admit(&mut self, message: &Message) -> bool {
        let Some(from) = &message.from else { return true };
        let Some(framework_id) = self.frameworks.of_driver(from) else {
            return true;
        };
        let principal = self.principal_of(framework_id);
        self.throttle.count_received(principal.as_deref());
        if let Some(queue) = self.throttle.queue_of(principal.as_deref()) {
            if let Some(capacity) = self.throttle.exceeded_capacity(queue) {
                let error = format!("Message {} dropped: capacity({capacity}) exceeded", message.name);
                tracing::warn!(%framework_id, principal, error, "a driver sends more than --rate_limits allows");
                self.end_driver(from, &error);
                return false;
            }
            if !self.throttle.pass(queue, Instant::now()) {
                // A copy, so that a short message does not keep the whole buffer it was read into.
                let body = Bytes::copy_from_slice(&message.body);
                let bytes = body.len() + message.name.len() + from.id.len() + principal.as_ref().map_or(0, String::len);
                let message = Message {
                    body,
                    ..message.clone()
                };
                self.wait_in(queue, Throttled::Message(message, principal), bytes);
                return false;
            }
        }
        self.throttle.count_processed(principal.as_deref());
        true
    }

    /// The link to the framework's driver broke: that counts once the messages that wait are through.
    pub(super) fn exit_in_turn(&mut self, framework_id: FrameworkId, exited: &Exited) {
        let queue = self.throttle.queue_of(self.principal_of(&framework_id).as_deref());
        match queue.filter(|queue| !self.throttle.is_empty(*queue)) {
            Some(queue) => self.wait_in(queue, Throttled::Exit(framework_id, *exited), 0),
            None => self.driver_exited(&framework_id, exited),
        }
    }

    fn wait_in(&mut self, queue: QueueId, item: Throttled, bytes: usize) {
        if let Some(due) = self.throttle.push(queue, item, bytes) {
            self.timers.at(due, Timer::Throttle(queue));
        }
    }

    pub(super) fn throttle_due(&mut self, queue: QueueId, now: Instant) {
        let Some((item, next)) = self.throttle.pop(queue, now) else {
            return;
        };
        if let Some(due) = next {
            self.timers.at(due, Timer::Throttle(queue));
        }
        match item {
            Throttled::Message(message, principal) => {
                self.throttle.count_processed(principal.as_deref());
                self.handle_message(&message);
            }
            Throttled::Exit(framework_id, exited) => self.driver_exited(&framework_id, &exited),
        }
    }

    /// A principal's counters go with its last framework.
    pub(super) fn forget_idle_principals(&mut self) {
        let in_use: BTreeSet<&str> = self
            .registry
            .frameworks()
            .filter_map(|it| it.info.principal.as_deref())
            .collect();
        self.throttle.retain_counters(|principal| in_use.contains(principal));
    }

    /// Messages received and processed, by principal.
    pub(crate) fn traffic(&self) -> Vec<Sample> {
        self.throttle.samples().collect()
    }

    fn principal_of(&self, framework_id: &FrameworkId) -> Option<String> {
        self.registry.framework(framework_id)?.info.principal.clone()
    }
}
