//! Sends events to frameworks, and counts them.

use master_core::ids::{AgentId, ExecutorId, FrameworkId};
use proto::internal::StatusUpdate;
use proto::v1::scheduler::{Event, event};
use tokio::time::Instant;

use super::stream::{NotReading, Sent, event};
use crate::leadership::handlers::EventSender;
use crate::leadership::timers::Timer;
use crate::metrics;

impl EventSender<'_> {
    /// Sends an event; a framework that does not read is disconnected. Returns whether it was queued.
    pub(crate) fn send_event(&mut self, framework_id: &FrameworkId, event: &Event) -> bool {
        let Some(subscriber) = self.frameworks.subscriber_mut(framework_id) else {
            return false;
        };
        let sent = subscriber.send(event, self.registry);
        self.count(framework_id, |it| it.events.count(event.r#type()));
        match sent {
            Ok(Sent::Now) => true,
            Ok(Sent::HeldBack) => {
                self.context.metrics.event(metrics::Event::UpdateHeldBack);
                true
            }
            Err(NotReading) => {
                self.does_not_read(framework_id);
                false
            }
        }
    }

    pub(super) fn does_not_read(&mut self, framework_id: &FrameworkId) {
        tracing::info!(%framework_id, "the framework does not read its event stream; disconnecting it");
        // No event may follow the lost one. The offers stay until the sender, which may be going through them, is done.
        self.frameworks.disconnect(framework_id);
        self.timers
            .at(Instant::now(), Timer::Disconnected(framework_id.clone()));
    }

    /// UPDATE, if the framework is connected; otherwise the agent sends it again, or reconciliation tells it.
    pub(crate) fn forward_status(&mut self, framework_id: &FrameworkId, update: StatusUpdate) {
        let StatusUpdate {
            executor_id,
            slave_id,
            mut status,
            timestamp,
            uuid,
            ..
        } = update;
        status.agent_id = slave_id.or(status.agent_id);
        status.executor_id = executor_id.or(status.executor_id);
        status.timestamp = Some(timestamp);
        // Present exactly when the framework has to acknowledge.
        status.uuid = uuid.filter(|uuid| !uuid.is_empty());
        self.context.metrics.task_update(&status);
        let update = Event {
            update: Some(event::Update { status }),
            ..event(event::Type::Update)
        };
        self.send_event(framework_id, &update);
    }

    /// Tells every framework.
    pub(crate) fn agent_lost(&mut self, agent_id: &AgentId) {
        let lost = failure(event::Failure {
            agent_id: Some(agent_id.to_proto()),
            ..event::Failure::default()
        });
        for framework_id in Vec::from_iter(self.frameworks.subscribers().map(|(id, _)| id.clone())) {
            self.send_event(&framework_id, &lost);
        }
    }

    pub(crate) fn executor_exited(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        executor_id: &ExecutorId,
        status: i32,
    ) {
        let exited = failure(event::Failure {
            agent_id: Some(agent_id.to_proto()),
            executor_id: Some(executor_id.to_proto()),
            status: Some(status),
        });
        self.send_event(framework_id, &exited);
    }
}

fn failure(failure: event::Failure) -> Event {
    Event {
        failure: Some(failure),
        ..event(event::Type::Failure)
    }
}
