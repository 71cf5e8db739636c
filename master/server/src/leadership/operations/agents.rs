//! The messages about operations between the master and an agent.

use std::sync::Arc;

use libprocess::Upid;
use master_core::command::{UpdateOperationStatus, UuidBytes};
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::CommandKind;
use master_core::registry::{Operation, uuid_bytes};
use master_core::resources::is_strict_subrole;
use master_core::{Encoded, Registry, validate};
use proto::internal::{
    AcknowledgeOperationStatusMessage, ApplyOperationMessage, CheckpointResourcesMessage, ResourceVersionUuid,
    UpdateOperationStatusMessage,
};
use proto::v1::agent_info::capability::Type as Capability;
use proto::v1::{OperationStatus, ResourceProviderId, offer};

use super::delivery::state::Delivery;
use super::uuid;
use crate::leadership::agents::unconfirmed::Request;
use crate::leadership::handlers::OperationHandler;
use crate::leadership::offers::accept::allocate_to;
use crate::leadership::offers::allocation::roles_of;

impl OperationHandler<'_> {
    /// An operation was committed. An agent that is away, or is just coming back, gets it with its answer, behind those it
    /// has missed: without them it could not carry it out.
    pub(crate) fn send_new_operation(&mut self, operation: &Operation) {
        self.unconfirmed
            .sent(&operation.agent_id, Request::operation(operation));
        let info = operation.info.decode().unwrap_or_default();
        if let Err(problem) = self.check_provider(&operation.agent_id, &info) {
            self.drop_provider_operation(operation, &problem);
        } else if operation.provider().is_none() && self.messenger().is_apache(&operation.agent_id) {
            self.deliveries.set(operation, Delivery::Unsent);
            self.deliver_operations(&operation.agent_id);
        } else if operation.provider().is_some() || self.agents.awaits_operation(&operation.agent_id, operation.number)
        {
            self.send_operation(operation);
        }
    }

    /// ApplyOperationMessage. On another link than the one of its registration, the reader may be a new process that lacks
    /// the resources, and would abort.
    pub(super) fn send_operation(&mut self, operation: &Operation) {
        let Some((agent, pid)) = self
            .registry
            .agent(&operation.agent_id)
            .zip(self.messenger().connected_at(&operation.agent_id))
        else {
            return;
        };
        let Ok(mut operation_info) = operation.info.decode() else {
            return;
        };
        if let Some(framework_id) = &operation.framework_id {
            complete_roles(&mut operation_info, &roles_of(self.registry, framework_id));
        }
        let provider = operation.provider();
        let version = match provider.as_ref().map(|id| self.registry.provider(&agent.id, id)) {
            Some(Some(provider)) => provider.version,
            Some(None) => return,
            None => agent.resource_version.unwrap_or_default(),
        };
        let message = ApplyOperationMessage {
            framework_id: operation.framework_id.as_ref().map(FrameworkId::to_proto),
            operation_info,
            operation_uuid: uuid(&operation.uuid),
            resource_version_uuid: ResourceVersionUuid {
                resource_provider_id: provider.map(|value| ResourceProviderId { value }),
                uuid: uuid(&version),
            },
        };
        self.messenger().send_to_pid(pid, &message);
        if let Some(link) = self.agents.link(&agent.id).filter(|_| !agent.deduplicates_launches) {
            self.deliveries.set(operation, Delivery::Sent { link });
        }
    }

    /// CheckpointResourcesMessage with the whole list, likewise only on the link of the registration.
    pub(crate) fn send_checkpointed_resources(&self, agent_id: &AgentId) {
        let Some((agent, pid)) = self
            .registry
            .agent(agent_id)
            .zip(self.messenger().connected_at(agent_id))
        else {
            return;
        };
        let checkpointed = agent.total.checkpointed();
        let resources = if agent.has_capability(Capability::ReservationRefinement) {
            checkpointed.to_proto()
        } else if checkpointed.has_refined_reservations() {
            // The agent takes the list for whole: what is left out would be gone there, with its volumes.
            tracing::warn!(%agent_id, %checkpointed, "reservations not sent: the agent lacks RESERVATION_REFINEMENT");
            return;
        } else {
            checkpointed.to_proto_pre_refinement()
        };
        self.messenger()
            .send_to_pid(pid, &CheckpointResourcesMessage { resources });
    }

    /// An agent is back: it gets the operations it has missed, or the whole list if it does not understand operations.
    pub(crate) fn bring_reservations_up_to_date(&mut self, agent_id: &AgentId, operations: &[Arc<Operation>]) {
        if let Some(last) = operations.last() {
            self.agents.sent_operations_upto(agent_id, last.number);
        }
        let Some(agent) = self.registry.agent(agent_id) else {
            return;
        };
        if !agent.has_capability(Capability::ResourceProvider) {
            self.send_checkpointed_resources(agent_id);
        }
        if self.messenger().is_apache(agent_id) {
            return self.deliver_operations(agent_id);
        }
        for operation in operations {
            tracing::info!(%agent_id, number = operation.number, "resending an operation");
            self.send_operation(operation);
        }
    }

    /// Acknowledges a status of an operation that was in the registry `before`. Any other is acknowledged when the agent repeats
    /// it: only the status says which provider to name, and the agent aborts without that.
    pub(crate) fn acknowledge_recorded(
        &self,
        before: &Registry,
        agent_id: &AgentId,
        status: &UuidBytes,
        operation: &UuidBytes,
    ) {
        if let Some(known) = before.operation(agent_id, operation) {
            let provider = known.provider().map(|value| ResourceProviderId { value });
            self.acknowledge_operation(agent_id, status, operation, provider);
        }
    }

    /// Acknowledges a status that is not recorded, and passes it on without its uuid.
    pub(super) fn acknowledge_instead_of_framework(
        &mut self,
        agent_id: &AgentId,
        operation: &UuidBytes,
        listener: Option<&FrameworkId>,
        mut status: OperationStatus,
    ) {
        if let Some(status_uuid) = status.uuid.take().and_then(|uuid| uuid_bytes(Some(&uuid.value))) {
            self.acknowledge_operation(agent_id, &status_uuid, operation, status.resource_provider_id.clone());
        }
        if let Some(listener) = listener {
            self.events().forward_operation_status(listener, status);
        }
    }

    fn acknowledge_operation(
        &self,
        agent_id: &AgentId,
        status: &UuidBytes,
        operation: &UuidBytes,
        provider: Option<ResourceProviderId>,
    ) {
        // Older agents expect none for their own operations, and their providers' statuses may lack the id.
        let agent = self.registry.agent(agent_id);
        if provider.is_none() && agent.is_some_and(|it| !it.has_capability(Capability::AgentOperationFeedback)) {
            return;
        }
        let message = AcknowledgeOperationStatusMessage {
            status_uuid: uuid(status),
            operation_uuid: uuid(operation),
            resource_provider_id: provider,
        };
        self.messenger().send_to_agent(agent_id, &message);
    }

    /// UpdateOperationStatusMessage.
    pub(crate) fn operation_status(&mut self, from: &Upid, message: UpdateOperationStatusMessage) {
        let Some(agent_id) = message.slave_id.as_ref().map(AgentId::from) else {
            return;
        };
        if !self.agents.contains(&agent_id) {
            self.messenger().stray_message(&agent_id, from);
            return;
        }
        if !self.agent_check().is_from_agent(&agent_id, from) {
            return;
        }
        let framework_id = message.framework_id.as_ref().map(FrameworkId::from);
        let operation_uuid = message.operation_uuid.as_ref().map(|uuid| &*uuid.value);
        let Some(operation_uuid) = uuid_bytes(operation_uuid) else {
            // The answer to a framework's reconciliation.
            if let Some(framework_id) = framework_id {
                self.events().forward_operation_status(&framework_id, message.status);
            }
            return;
        };
        let Some(known) = self.registry.operation(&agent_id, &operation_uuid).cloned() else {
            // The agent's own were settled before. A provider's may have been forgotten while it was away.
            let status = message.status;
            let is_news =
                status.resource_provider_id.is_some() && !self.registry.has_operation_ended(&agent_id, &operation_uuid);
            let listener = framework_id.filter(|_| is_news && status.operation_id.is_some());
            return self.acknowledge_instead_of_framework(&agent_id, &operation_uuid, listener.as_ref(), status);
        };
        if self.registry.is_for_provider(&known) {
            return self.provider_operation_status(&known, &message);
        }
        // A removed framework acknowledges nothing. The command then ends the operation, which would block a drain for ever.
        let listener = known.framework_id.clone();
        if let Some(framework_id) = listener.filter(|id| self.registry.framework(id).is_some())
            && known.latest_status() == message.status
        {
            // On record; its framework has not acknowledged it.
            self.events().forward_operation_status(&framework_id, message.status);
            return;
        }
        let command = UpdateOperationStatus {
            agent_id,
            update: Encoded::new(&message),
        };
        self.proposer()
            .propose_unattended(CommandKind::UpdateOperationStatus(command));
    }
}

/// Operations were stored without their role before cluster version 13. An Apache Mesos master aborts if an agent reports one of a
/// framework like that, so it gets the first of the framework's roles that can have its resources.
fn complete_roles(operation: &mut offer::Operation, roles: &[String]) {
    for resource in validate::operation_resources(operation) {
        let reserved = resource.reservations.last().map(|it| it.role());
        let fits = |role: &&str| reserved.is_none_or(|it| it == *role || is_strict_subrole(it, role));
        let role = roles
            .iter()
            .map(String::as_str)
            .find(fits)
            .or(reserved)
            .unwrap_or("*")
            .to_owned();
        allocate_to(std::slice::from_mut(resource), &role);
    }
}
