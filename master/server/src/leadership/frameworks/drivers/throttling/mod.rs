//! Messages of registered drivers wait for their principal's turn. As in Mesos, calls over HTTP do not.
//!
//! Source: `Master::consume` in Mesos `src/master/master.cpp`.

pub(crate) mod state;

use std::collections::BTreeSet;

use bytes::Bytes;
use libprocess::{Exited, HttpResponse, Message};
use master_core::ids::FrameworkId;
use prost::Message as _;
use tokio::time::Instant;

use self::state::QueueId;
use crate::leadership::SchedulerCall;
use crate::leadership::frameworks::stream::error_event;
use crate::leadership::handlers::ThrottleHandler;
use crate::leadership::timers::Timer;

/// What waits for its turn.
#[derive(Debug)]
pub(crate) enum Throttled {
    /// With the principal that it counts for.
    Message(Message, Option<String>),
    /// Of a driver behind a relay.
    Call(Box<SchedulerCall>, Option<String>),
    /// The end of a driver must not overtake what it sent before.
    Exit(FrameworkId, Exited),
}

enum Admission {
    Now,
    Later(QueueId),
    /// With the error that ends the driver.
    Rejected(String),
}

impl ThrottleHandler<'_> {
    /// Counts a message of a registered driver, and decides when it is handled.
    fn admission(&mut self, framework_id: &FrameworkId, principal: Option<&str>, name: &str) -> Admission {
        self.throttle.count_received(principal);
        if let Some(queue) = self.throttle.queue_of(principal) {
            if let Some(capacity) = self.throttle.exceeded_capacity(queue) {
                let error = format!("Message {name} dropped: capacity({capacity}) exceeded");
                tracing::warn!(%framework_id, principal, error, "a driver sends more than --rate_limits allows");
                return Admission::Rejected(error);
            }
            if !self.throttle.pass(queue, Instant::now()) {
                return Admission::Later(queue);
            }
        }
        self.throttle.count_processed(principal);
        Admission::Now
    }

    /// Whether the message is to be handled now. If not it waits, or is dropped and its driver told.
    pub(crate) fn admit(&mut self, message: &Message) -> bool {
        let Some(from) = &message.from else { return true };
        let Some(framework_id) = self.frameworks.of_driver(from).cloned() else {
            return true;
        };
        let principal = self.principal_of(&framework_id);
        match self.admission(&framework_id, principal.as_deref(), &message.name) {
            Admission::Now => return true,
            Admission::Rejected(error) => self.messenger().end_driver(from, &error),
            Admission::Later(queue) => {
                // A copy, so that a short message does not keep the whole buffer it was read into.
                let body = Bytes::copy_from_slice(&message.body);
                let bytes = body.len() + message.name.len() + from.id.len() + principal.as_ref().map_or(0, String::len);
                let message = Message {
                    body,
                    ..message.clone()
                };
                self.wait_in(queue, Throttled::Message(message, principal), bytes);
            }
        }
        false
    }

    /// The same for a call, which is returned if it is to be handled now. Only those of relayed drivers are limited.
    pub(crate) fn admit_call(&mut self, call: Box<SchedulerCall>) -> Option<Box<SchedulerCall>> {
        let is_limited = call.stream_id.is_some() && call.relayed.as_ref().is_some_and(|it| it.driver.is_some());
        let Some(framework_id) = call.call.framework_id.as_ref().filter(|_| is_limited) else {
            return Some(call);
        };
        let framework_id = FrameworkId::from(framework_id);
        let principal = self.principal_of(&framework_id);
        match self.admission(&framework_id, principal.as_deref(), "mesos.scheduler.Call") {
            Admission::Now => return Some(call),
            Admission::Rejected(error) => {
                if self
                    .framework_handler()
                    .is_current_stream(&framework_id, call.stream_id.as_deref())
                {
                    self.events().send_event(&framework_id, &error_event(&error));
                }
                call.reply.send(HttpResponse::text(429, error));
            }
            Admission::Later(queue) => {
                let bytes = size_of::<SchedulerCall>() + call.call.encoded_len();
                self.wait_in(queue, Throttled::Call(call, principal), bytes);
            }
        }
        None
    }

    /// The link to the framework's driver broke: that counts once the messages that wait are through.
    fn exit_in_turn(&mut self, framework_id: FrameworkId, exited: &Exited) {
        let queue = self.throttle.queue_of(self.principal_of(&framework_id).as_deref());
        match queue.filter(|queue| !self.throttle.is_empty(*queue)) {
            Some(queue) => self.wait_in(queue, Throttled::Exit(framework_id, *exited), 0),
            None => self.framework_handler().driver_exited(&framework_id, exited),
        }
    }

    fn wait_in(&mut self, queue: QueueId, item: Throttled, bytes: usize) {
        if let Some(due) = self.throttle.push(queue, item, bytes) {
            self.timers.at(due, Timer::Throttle(queue));
        }
    }

    /// The item whose turn has come.
    pub(crate) fn throttle_due(&mut self, queue: QueueId, now: Instant) -> Option<Throttled> {
        let (item, next) = self.throttle.pop(queue, now)?;
        if let Some(due) = next {
            self.timers.at(due, Timer::Throttle(queue));
        }
        if let Throttled::Message(_, principal) | Throttled::Call(_, principal) = &item {
            self.throttle.count_processed(principal.as_deref());
        }
        Some(item)
    }

    /// A principal's counters go with its last framework.
    pub(crate) fn forget_idle_principals(&mut self) {
        let in_use: BTreeSet<&str> = self
            .registry
            .frameworks()
            .filter_map(|it| it.info.principal.as_deref())
            .collect();
        self.throttle.retain_counters(|principal| in_use.contains(principal));
    }

    fn principal_of(&self, framework_id: &FrameworkId) -> Option<String> {
        self.registry.framework(framework_id)?.info.principal.clone()
    }

    /// The outbound connection to `exited.address` broke: every driver behind it is disconnected.
    pub(crate) fn driver_connection_exited(&mut self, exited: &Exited) {
        let gone: Vec<FrameworkId> = self
            .frameworks
            .subscribers()
            .filter(|(_, subscriber)| subscriber.has_exited(exited))
            .map(|(id, _)| id.clone())
            .collect();
        for framework_id in gone {
            self.exit_in_turn(framework_id, exited);
        }
    }
}
