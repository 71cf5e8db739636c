//! Messages of agents to the actor `master`. An unknown name or a body that cannot be read is logged and dropped, as in Mesos.

use libprocess::{Message, Upid};
use master_core::Encoded;
use master_core::command::{AgentRemoval, RemoveAgent, RemoveExecutor, UpdateTaskStatus};
use master_core::decide::{Claim, TaskDigest};
use master_core::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use master_core::machine::CommandKind;
use master_core::registry::uuid_bytes;
use master_core::version::RESOURCE_PROVIDERS;
use planted::{Bug, is_planted};
use proto::internal::{
    ExecutorToFrameworkMessage, ExitedExecutorMessage, RegisterSlaveMessage, StatusUpdateMessage,
    SubmitSchedulerResponse, UnregisterSlaveMessage, UpdateOperationStatusMessage, UpdateSlaveMessage,
};
use proto::limits::{Lease, Rejection};
use proto::v1::scheduler::{Event, event};
use uuid::Uuid;

use crate::health::rejected_subscriptions::Applicant;
use crate::leadership::Leadership;
use crate::leadership::agents::impaired::CONDITION;
use crate::leadership::frameworks::stream::event;
use crate::leadership::proposals::Pending;
use crate::leadership::proposals::state::UpdateKey;
use crate::metrics::Event as Counted;

/// The messages with which a driver can subscribe.
const SUBSCRIPTIONS: [&str; 3] = [
    "mesos.scheduler.Call",
    "mesos.internal.RegisterFrameworkMessage",
    "mesos.internal.ReregisterFrameworkMessage",
];

impl Leadership {
    pub(crate) fn agent_message(&mut self, message: &Message) {
        self.context.metrics.message(&message.name);
        let name = message.name.strip_prefix("mesos.internal.").unwrap_or(&message.name);
        match name {
            "PongSlaveMessage" => {
                if let Some(from) = &message.from {
                    self.agents.pong(from);
                }
                self.note_response(message);
                self.offering().agent_condition(message);
            }
            CONDITION => self.offering().agent_condition(message),
            "RegisterSlaveMessage" => self.decoded::<RegisterSlaveMessage>(message, Self::register),
            "ReregisterSlaveMessage" | TaskDigest::MESSAGE | Claim::MESSAGE => self.report(message),
            "StatusUpdateMessage" => self.decoded::<StatusUpdateMessage>(message, Self::status_update),
            "ExitedExecutorMessage" => {
                self.decoded::<ExitedExecutorMessage>(message, |this, from, it| this.exited_executor(from, &it));
            }
            "ExecutorToFrameworkMessage" => {
                self.decoded::<ExecutorToFrameworkMessage>(message, Self::executor_message);
            }
            "UpdateSlaveMessage" => self.decoded::<UpdateSlaveMessage>(message, Self::update_agent),
            "UpdateOperationStatusMessage" => {
                self.decoded::<UpdateOperationStatusMessage>(message, Self::operation_status);
            }
            "UnregisterSlaveMessage" => self.decoded::<UnregisterSlaveMessage>(message, Self::unregister),
            "SubmitSchedulerRequest" => {
                if let Some(from) = &message.from {
                    self.messenger()
                        .send_to_pid(from, &SubmitSchedulerResponse { okay: false });
                }
            }
            _ => self.driver_message(message),
        }
    }

    /// Hands a message on to `then` with its sender; one without, or that cannot be read, is dropped.
    pub(crate) fn decoded<M: prost::Message + Default + proto::json::JsonMessage>(
        &mut self,
        message: &Message,
        then: impl FnOnce(&mut Self, &Upid, M),
    ) {
        let read = |_: &Self| Lease::unshared(&message.body).protobuf(&message.body, &message.name);
        self.read_with(message, read, then);
    }

    /// The same for a message that has its own way to be read.
    pub(crate) fn read_with<M>(
        &mut self,
        message: &Message,
        read: impl FnOnce(&Self) -> Result<M, Rejection>,
        then: impl FnOnce(&mut Self, &Upid, M),
    ) {
        let Some(from) = &message.from else {
            tracing::debug!(message = message.name, "dropping a message without a sender");
            self.context.metrics.dropped_message();
            return;
        };
        let decoded = read(self);
        let is_subscription =
            decoded.is_err() && SUBSCRIPTIONS.contains(&message.name.as_str()) && self.frameworks.at(from).is_none();
        if let (Err(error), true) = (&decoded, is_subscription) {
            self.context
                .rejected_subscriptions
                .record(Applicant::new(*from.address.ip(), None), &error.to_string());
        }
        match decoded {
            Ok(decoded) => then(self, from, decoded),
            Err(error @ Rejection::Exceeded { .. }) => {
                tracing::warn!(name = message.name, %from, %error, "rejected a message that exceeds a limit");
                self.context.metrics.dropped_message();
                // A driver would retry its subscription forever. A subscribed one keeps running without this call.
                if is_subscription {
                    self.end_driver(from, &error.to_string());
                }
            }
            Err(error) => {
                tracing::info!(message = message.name, %from, %error, "dropping a message that cannot be read");
                self.context.metrics.dropped_message();
            }
        }
    }

    fn status_update(&mut self, from: &Upid, mut message: StatusUpdateMessage) {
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
        if !self.is_from_agent(&agent_id, from) {
            return;
        }
        self.context.metrics.event(Counted::StatusUpdateValid);
        if self.registry.is_completed_framework(&framework_id) {
            // The agent has missed the teardown, and would retry this update for ever.
            return self.messenger().shut_down_framework_at(&agent_id, from, &framework_id);
        }
        if self.acknowledge_former(from, &message) {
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
        if is_planted(Bug::UpdateBeforeCommit) {
            self.events().forward_status(&key.framework_id, message.update.clone());
        }
        self.confirmations().add_cause(&agent_id, &mut message.update);
        self.confirmations()
            .check_executor_after_restart(&agent_id, &message.update);
        let command = UpdateTaskStatus {
            agent_id,
            update: Encoded::new(&message.update),
        };
        self.propose(CommandKind::UpdateTaskStatus(command), Pending::StatusUpdate(key));
    }

    fn exited_executor(&mut self, from: &Upid, message: &ExitedExecutorMessage) {
        let agent_id = AgentId::from(&message.slave_id);
        let framework_id = FrameworkId::from(&message.framework_id);
        let executor_id = ExecutorId::from(&message.executor_id);
        let known = self.registry.agent(&agent_id).is_some_and(|agent| {
            agent
                .executors
                .contains_key(&(framework_id.clone(), executor_id.clone()))
        });
        if !self.agents.contains(&agent_id) || !self.is_from_agent(&agent_id, from) || !known {
            return;
        }
        let pending = Pending::AgentMessage(agent_id.clone());
        let command = RemoveExecutor {
            agent_id,
            framework_id,
            executor_id,
            status: message.status,
        };
        self.propose(CommandKind::RemoveExecutor(command), pending);
    }

    fn executor_message(&mut self, from: &Upid, message: ExecutorToFrameworkMessage) {
        if !self.is_from_agent(&AgentId::from(&message.slave_id), from) {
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

    /// Proposes only what differs from the registry.
    fn update_agent(&mut self, from: &Upid, mut message: UpdateSlaveMessage) {
        let agent_id = AgentId::from(&message.slave_id);
        if !self.agents.contains(&agent_id) || !self.is_from_agent(&agent_id, from) {
            return;
        }
        // It follows the response to a registration, and may come long before the first pong.
        self.agents.forget_report(&agent_id);
        if let Some(report) = message
            .resource_providers
            .take_if(|_| self.registry.has(RESOURCE_PROVIDERS))
        {
            self.providers_reported(&agent_id, &report);
        }
        let Some(command) = master_core::decide::agent_update(&self.registry, &agent_id, &message) else {
            return;
        };
        // Our agent has one version for each process. This one has taken the answer to its predecessor's report for its own,
        // and its own report was dropped while the other was in the log.
        let is_ours = (self.registry.agent(&agent_id)).is_some_and(|agent| agent.deduplicates_launches);
        if is_ours && command.resource_version.is_some() {
            self.messenger().nudge(from);
        }
        self.proposer().propose_unattended(CommandKind::UpdateAgent(command));
    }

    fn unregister(&mut self, from: &Upid, message: UnregisterSlaveMessage) {
        let agent_id = AgentId::from(&message.slave_id);
        // One that is not back with this leadership, or whose reregistration is on its way through the log, leaves as well: its
        // successor at the same address is another agent.
        let agent = self.registry.agent(&agent_id);
        if agent.is_none_or(|agent| *agent.pid != *from.to_string()) {
            tracing::info!(%agent_id, %from, "ignoring an unregistration that is not from the registered agent");
            return;
        }
        let command = RemoveAgent {
            agent_id,
            reason: AgentRemoval::Unregistered,
        };
        self.proposer().propose_unattended(CommandKind::RemoveAgent(command));
    }
}
