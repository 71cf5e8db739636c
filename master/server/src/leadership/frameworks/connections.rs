//! Connections of frameworks: heartbeats, disconnection and failover timeouts.

use std::time::Duration;

use libprocess::Exited;
use master_core::allocator::FrameworkFacts;
use master_core::command::{FrameworkRemoval, RemoveFramework};
use master_core::ids::FrameworkId;
use master_core::machine::CommandKind;
use master_core::registry::FAILED_OVER;
use planted::Bug;
use proto::v1::scheduler::event;
use tokio::time::Instant;
use uuid::Uuid;

use super::stream::{NotReading, error_event, event};
use super::subscriber::Subscriber;
use crate::leadership::handlers::FrameworkHandler;
use crate::leadership::timers::{Owner, Timer};
use crate::security::authentication::LOCKOUT_GRACE;

/// Pause before the removal of a framework is proposed again.
const REMOVAL_RETRY: Duration = Duration::from_secs(5);

impl FrameworkHandler<'_> {
    /// Frameworks of the registry wait for their schedulers: the failover timers start now. Those that do not mean to survive
    /// their own disconnection have to survive that of the master: each gets as long as agents that do not answer.
    pub(crate) fn recover_frameworks(&mut self, now: Instant) {
        let grace = self.context.config.total_ping_timeout();
        let ids: Vec<FrameworkId> = self
            .registry
            .frameworks()
            .map(|framework| framework.id.clone())
            .collect();
        for framework_id in ids {
            self.framework_to_allocator(&framework_id);
            self.allocator.deactivate_framework(&framework_id);
            self.start_failover_timer(&framework_id, now, grace);
        }
    }

    /// A framework that is in the registry but has never subscribed with this leadership is waited for like one that has
    /// left: its SUBSCRIBE was committed when its caller had gone, or an agent has told of it.
    pub(crate) fn await_framework(&mut self, framework_id: &FrameworkId) {
        if self.frameworks.contains(framework_id) || self.registry.framework(framework_id).is_none() {
            return;
        }
        self.framework_to_allocator(framework_id);
        self.allocator.deactivate_framework(framework_id);
        let grace = self.context.config.total_ping_timeout();
        self.start_failover_timer(framework_id, Instant::now(), grace);
    }

    /// The framework is removed after its failover timeout, and not before `grace`.
    fn start_failover_timer(&mut self, framework_id: &FrameworkId, now: Instant, grace: Duration) {
        let Some(framework) = self.registry.framework(framework_id) else {
            return;
        };
        let timeout = failover_timeout(framework.info.failover_timeout());
        let is_locked_out = self.frameworks.get(framework_id).is_some_and(|it| it.is_locked_out());
        if is_locked_out {
            tracing::warn!(%framework_id, "keeping the tasks of a framework whose principal has lost a secret");
        }
        let grace = if is_locked_out { LOCKOUT_GRACE } else { grace };
        // A timeout beyond what the clock can express never comes.
        let due = timeout.and_then(|timeout| now.checked_add(timeout.max(grace)));
        self.frameworks.await_scheduler(framework_id, due);
        if let Some(due) = due {
            self.timers.at(due, Timer::FailoverTimeout(framework_id.clone(), due));
        }
    }

    /// Gives disconnected frameworks back the part of their failover timeout that an outage of this length has used.
    pub(crate) fn extend_failover_timers(&mut self, outage: Duration, now: Instant) {
        for framework in self.registry.frameworks() {
            if let Some(due) = self.frameworks.get(&framework.id).and_then(|it| it.removal_due())
                && let Some(extended) = due.checked_add(outage)
                && let Some(timeout) = failover_timeout(framework.info.failover_timeout())
                && let Some(restarted) = now.checked_add(timeout)
            {
                let due = extended.min(restarted).max(due);
                self.frameworks.await_scheduler(&framework.id, Some(due));
                self.timers.at(due, Timer::FailoverTimeout(framework.id.clone(), due));
            }
        }
    }

    /// A framework that read slowly has read on: it is told more.
    pub(crate) fn stream_has_room(&mut self, framework_id: &FrameworkId, stream: Uuid) {
        let subscriber = self.frameworks.subscriber_mut(framework_id);
        let Some(subscriber) = subscriber.filter(|current| current.id() == stream) else {
            return;
        };
        match subscriber.resume() {
            Ok(()) => self.answer_questions(framework_id),
            Err(NotReading) => self.events().does_not_read(framework_id),
        }
    }

    pub(crate) fn heartbeat(&mut self, framework_id: &FrameworkId, subscriber: Uuid, now: Instant) {
        let current = self.frameworks.subscriber(framework_id);
        if current.is_none_or(|current| current.id() != subscriber) {
            return;
        }
        if self.events().send_event(framework_id, &event(event::Type::Heartbeat)) {
            let next = now + self.context.config.heartbeat_interval;
            self.timers.at(next, Timer::Heartbeat(framework_id.clone(), subscriber));
        }
    }

    /// The peer closed its side of the subscribe connection.
    pub(crate) fn stream_closed(&mut self, framework_id: &FrameworkId, stream: Uuid) {
        if self
            .frameworks
            .subscriber(framework_id)
            .is_some_and(|current| current.id() == stream)
        {
            tracing::info!(%framework_id, "framework disconnected");
            self.disconnect_framework(framework_id);
        }
    }

    /// Disconnects the framework, unless its scheduler is behind another link by now.
    pub(crate) fn driver_exited(&mut self, framework_id: &FrameworkId, exited: &Exited) {
        if self
            .frameworks
            .subscriber(framework_id)
            .is_some_and(|it| it.has_exited(exited))
        {
            tracing::info!(%framework_id, address = %exited.address, "driver disconnected");
            // In case it lives, and only the connection broke: nothing else would tell it.
            self.events()
                .send_event(framework_id, &error_event("Framework disconnected"));
            self.disconnect_framework(framework_id);
        }
    }

    /// Drops the connection, takes back the offers and starts the failover timer.
    pub(crate) fn disconnect_framework(&mut self, framework_id: &FrameworkId) {
        let subscriber = self.frameworks.disconnect(framework_id);
        if Bug::DescriptorLeak.is_injected() {
            // A framework that closes its own end frees the socket, so a second descriptor stands for it.
            std::mem::forget((subscriber, std::fs::File::open("/dev/null")));
        }
        self.offering().discard_offers_of_framework(framework_id);
        self.allocator.deactivate_framework(framework_id);
        // Losing the relay is like losing the master, and not the framework's doing. Neither is the rotation of a CA.
        let is_blameless = self.frameworks.get(framework_id).is_some_and(|it| {
            it.relayed().is_some_and(|relayed| !relayed.has_left.is_closed())
                || it
                    .subscribed_at()
                    .is_some_and(|at| self.context.health.has_new_authorities_since(at))
        });
        let grace = match is_blameless {
            true => self.context.config.total_ping_timeout(),
            false => Duration::ZERO,
        };
        self.start_failover_timer(framework_id, Instant::now(), grace);
    }

    pub(crate) fn failover_timeout(&mut self, framework_id: &FrameworkId, due: Instant, now: Instant) {
        let Some(connection) = self.frameworks.get(framework_id) else {
            return;
        };
        let is_back = connection.removal_due() != Some(due);
        if is_back && !Bug::FrameworkForgotten.is_injected() {
            return;
        }
        // Again as long as it is there: a proposal may come to nothing.
        let again = Timer::FailoverTimeout(framework_id.clone(), due);
        self.timers.at(now + REMOVAL_RETRY, again);
        if self.proposals.subscribes(framework_id) || self.outage.protects(connection.connected_at()) {
            return;
        }
        self.frameworks.begin_removal(framework_id);
        tracing::info!(%framework_id, "failover timeout expired; removing the framework");
        self.proposer()
            .propose_unattended(CommandKind::RemoveFramework(RemoveFramework {
                framework_id: framework_id.clone(),
                reason: FrameworkRemoval::FailoverTimeout,
            }));
    }

    /// An aborted driver: its offers return, and it gets none until it subscribes again.
    pub(super) fn deactivate_framework(&mut self, framework_id: &FrameworkId) {
        self.frameworks.deactivate(framework_id);
        tracing::info!(%framework_id, "framework deactivated");
        self.allocator.deactivate_framework(framework_id);
        self.offering().rescind_offers_of_framework(framework_id);
    }

    /// The framework is gone from the registry: its stream ends cleanly, without an ERROR.
    pub(crate) fn forget_framework(&mut self, framework_id: &FrameworkId) {
        self.offering().discard_offers_of_framework(framework_id);
        self.freeze_counters(framework_id);
        self.offers.forget_history(framework_id);
        self.timers.cancel(&Owner::Framework(framework_id.clone()));

        let subscriber = self.frameworks.forget(framework_id);
        if let Some(address) = subscriber.and_then(Subscriber::finish) {
            self.messenger().release_link(address);
        }
        self.allocator.remove_framework(framework_id);
    }

    /// Puts a scheduler in the place of the last one. That is told, unless it is the same driver.
    pub(super) fn replace_subscriber(&mut self, framework_id: &FrameworkId, subscriber: Subscriber) {
        let driver = subscriber.pid().cloned();
        let last = self.frameworks.subscriber(framework_id);
        let is_same = last.is_some_and(|last| driver.is_some() && last.pid() == driver.as_ref());
        if is_same {
            // It may have answered offers while it believed itself disconnected, and not have sent that.
            self.offering().rescind_offers_of_framework(framework_id);
        } else {
            if let Some(last) = self.frameworks.subscriber_mut(framework_id) {
                // It learns from the end of its stream as well, if it does not read.
                last.send(&error_event(FAILED_OVER), self.registry).ok();
            }
            self.offering().discard_offers_of_framework(framework_id);
        }
        let now = self.context.seams.clock.now_micros();
        let last = self.frameworks.connect(framework_id, subscriber, now);
        if let Some(address) = last.and_then(Subscriber::finish) {
            self.messenger().release_link(address);
        }
    }

    /// Makes the framework known to the allocator, or brings what it knows up to date.
    pub(crate) fn framework_to_allocator(&mut self, framework_id: &FrameworkId) {
        let Some(framework) = self.registry.framework(framework_id) else {
            return;
        };
        let connection = self.frameworks.get(framework_id);
        let suppressed: Vec<String> = connection.map(|it| it.suppressed_roles()).unwrap_or_default();
        let constraints = connection.and_then(|it| it.offer_constraints());
        let facts = FrameworkFacts::from_info(&framework.info, &suppressed, constraints);
        let is_active = connection.is_some_and(|it| it.is_active());
        self.allocator.add_framework(framework_id.clone(), facts, is_active);
    }
}

/// Seconds to a duration; `None` never expires. Negative acts as zero.
fn failover_timeout(seconds: f64) -> Option<Duration> {
    Duration::try_from_secs_f64(seconds.max(0.0)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_negative_failover_timeout_acts_as_zero_and_an_infinite_one_never_comes() {
        assert_eq!(failover_timeout(-1.0), Some(Duration::ZERO));
        assert_eq!(failover_timeout(2.5), Some(Duration::from_millis(2_500)));
        assert_eq!(failover_timeout(f64::INFINITY), None);
    }
}
