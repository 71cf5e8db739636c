//! What agents report of tasks and executors.

use libprocess::Upid;
use master_core::Encoded;
use master_core::command::{RemoveExecutor, UpdateTaskStatus};
use master_core::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use master_core::machine::CommandKind;
use master_core::registry::uuid_bytes;
use planted::Bug;
use proto::internal::{ExecutorToFrameworkMessage, ExitedExecutorMessage, StatusUpdateMessage};
use proto::v1::scheduler::{Event, event};
use uuid::Uuid;

use crate::leadership::frameworks::stream::event;
use crate::leadership::handlers::LaunchHandler;
use crate::leadership::proposals::Pending;
use crate::leadership::proposals::state::UpdateKey;
use crate::metrics::Event as Counted;

impl LaunchHandler<'_> {
    pub(crate) fn status_update(&mut self, from: &Upid, mut message: StatusUpdateMessage) {
        // Mesos aborts without a pid; nothing we do needs it.
        let Some(agent_id) = message.update.slave_id.as_ref().map(AgentId::from) else {
            return;
        };
        let framework_id = FrameworkId::from(&message.update.framework_id);
        let task_id = TaskId::from(&message.update.status.task_id);
        let Some(uuid) = uuid_bytes(message.update.uuid.as_deref()).map(Uuid::from_bytes) else {
            tracing::info!(%agent_id, %framework_id, %task_id, "dropping a status update without uuid");
            self.context.metrics.dropped_message();
            self.context.metrics.event(Counted::StatusUpdateInvalid);
            return;
        };
        if !self.agents.contains(&agent_id) {
            // The agent sends it again once it is registered with this leadership.
            tracing::info!(%agent_id, %framework_id, %task_id, "dropping a status update: agent not reregistered");
            self.messenger().stray_message(&agent_id, from);
            self.context.metrics.event(Counted::StatusUpdateInvalid);
            return;
        }
        if !self.agent_check().is_from_agent(&agent_id, from) {
            return;
        }
        self.context.metrics.event(Counted::StatusUpdateValid);
        if self.registry.is_completed_framework(&framework_id) {
            // The agent has missed the teardown, and would retry this update for ever.
            return self.messenger().shut_down_framework_at(&agent_id, from, &framework_id);
        }
        if self.acknowledge_former(from, &message) || self.acknowledge_late(&message.update) {
            return;
        }
        let subscriber = self.frameworks.subscriber(&framework_id);
        if subscriber.is_some_and(|it| it.holds(&uuid)) {
            // Committed, and about to be told: the repetition would be written to the log for nothing.
            return;
        }
        let key = UpdateKey {
            uuid: uuid.as_u128(),
            framework_id,
            task_id,
        };
        if !self.proposals.begin_update(&key) {
            return;
        }
        if Bug::UpdateBeforeCommit.is_injected() {
            self.events().forward_status(&key.framework_id, message.update.clone());
        }
        self.confirmations().add_cause(&agent_id, &mut message.update);
        self.confirmations()
            .check_executor_after_restart(&agent_id, &message.update);
        let command = UpdateTaskStatus {
            agent_id,
            update: Encoded::new(&message.update),
        };
        self.proposer()
            .propose(CommandKind::UpdateTaskStatus(command), Pending::StatusUpdate(key));
    }

    pub(crate) fn exited_executor(&mut self, from: &Upid, message: &ExitedExecutorMessage) {
        let agent_id = AgentId::from(&message.slave_id);
        let framework_id = FrameworkId::from(&message.framework_id);
        let executor_id = ExecutorId::from(&message.executor_id);
        let known = self.registry.agent(&agent_id).is_some_and(|agent| {
            agent
                .executors
                .contains_key(&(framework_id.clone(), executor_id.clone()))
        });
        if !self.agents.contains(&agent_id) || !self.agent_check().is_from_agent(&agent_id, from) || !known {
            return;
        }
        let pending = Pending::AgentMessage(agent_id.clone());
        let command = RemoveExecutor {
            agent_id,
            framework_id,
            executor_id,
            status: message.status,
        };
        self.proposer().propose(CommandKind::RemoveExecutor(command), pending);
    }

    pub(crate) fn executor_message(&mut self, from: &Upid, message: ExecutorToFrameworkMessage) {
        if !self
            .agent_check()
            .is_from_agent(&AgentId::from(&message.slave_id), from)
        {
            return;
        }
        let framework_id = FrameworkId::from(&message.framework_id);
        self.context
            .metrics
            .event(match self.registry.framework(&framework_id) {
                Some(_) => Counted::ToFrameworkValid,
                None => Counted::ToFrameworkInvalid,
            });
        let event = Event {
            message: Some(event::Message {
                agent_id: message.slave_id,
                executor_id: message.executor_id,
                data: message.data,
            }),
            ..event(event::Type::Message)
        };
        self.events().send_event(&framework_id, &event);
    }
}
