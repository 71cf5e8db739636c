//! Resource providers: their reports, and the operations that they carry out. See [`state`].
//!
//! Such an operation is sent at most once. If a report lacks it, the provider is asked once no copy can arrive
//! any more, and answers OPERATION_DROPPED.

pub(crate) mod state;

use std::collections::{BTreeMap, BTreeSet};

use master_core::Encoded;
use master_core::command::{UpdateOperationStatus, UpdateProviders, UuidBytes};
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::Outcome;
use master_core::registry::{Agent, Operation, provider_of, uuid_bytes};
use master_core::resources::Resources;
use proto::internal::update_slave_message::ResourceProviders;
use proto::internal::{ReconcileOperationsMessage, UpdateOperationStatusMessage, reconcile_operations_message};
use proto::v1::agent_info::capability::Type as Capability;
use proto::v1::scheduler::call;
use proto::v1::{OperationState, OperationStatus, ResourceProviderId, offer};
use tokio::time::Instant;

use super::uuid;
use crate::leadership::agents::unconfirmed::{CONFIRMATION_TIMEOUT, Request};
use crate::leadership::handlers::{AgentHandler, OperationHandler};
use crate::leadership::proposals::Pending;

/// A report on its way through the log.
#[derive(Debug)]
pub(crate) struct ReportedProviders {
    pub(crate) agent_id: AgentId,
    generation: u64,
    operations: BTreeSet<UuidBytes>,
}

fn has_provider_resources(agent: &Agent) -> bool {
    agent.total.iter().any(|entry| entry.kind().provider().is_some())
}

impl AgentHandler<'_> {
    /// The part of an agent's total that the allocator gets.
    pub(crate) fn offerable(&self, agent: &Agent) -> Resources {
        if !has_provider_resources(agent) {
            return agent.total.clone();
        }
        if !self.provider_reports.is_current(&agent.id) {
            return agent.total.filter(|entry| entry.kind().provider().is_none());
        }
        let mut total = agent.total.clone();
        total.take_available(&self.registry.busy_disks(&agent.id));
        total
    }
}

impl OperationHandler<'_> {
    /// The agent's providers are not used until its next report is committed.
    fn outdate_providers(&mut self, agent_id: &AgentId) {
        if self.provider_reports.outdate(agent_id) {
            self.agent_handler().agent_total_changed(agent_id);
        }
    }

    /// Earlier cluster versions recorded only the resources of providers.
    pub(crate) fn request_provider_reports(&mut self) {
        let connected = self.agents.iter().filter_map(|(id, _)| self.registry.agent(id));
        let incomplete =
            connected.filter(|it| has_provider_resources(it) && self.registry.providers(&it.id).is_empty());
        for agent_id in Vec::from_iter(incomplete.map(|agent| agent.id.clone())) {
            self.agent_handler().agent_total_changed(&agent_id);
            self.confirmations().require_report(&agent_id);
        }
    }

    /// The list in an UpdateSlaveMessage. It is not compared with the registry, which may be about to change.
    pub(crate) fn providers_reported(&mut self, agent_id: &AgentId, report: &ResourceProviders) {
        let had_providers = self.provider_reports.contains(agent_id)
            || !self.registry.providers(agent_id).is_empty()
            || self
                .registry
                .agent(agent_id)
                .is_some_and(|it| has_provider_resources(it));
        if report.providers.is_empty() && !had_providers {
            return;
        }
        self.outdate_providers(agent_id);
        let operations = report.providers.iter().flat_map(|it| &it.operations.operations);
        let pending = ReportedProviders {
            agent_id: agent_id.clone(),
            generation: self.provider_reports.generation(agent_id),
            operations: operations.filter_map(|it| uuid_bytes(Some(&it.uuid.value))).collect(),
        };
        let command = UpdateProviders {
            agent_id: agent_id.clone(),
            providers: Encoded::new(report),
        };
        self.proposer().propose(command, Pending::Providers(Box::new(pending)));
    }

    pub(crate) fn providers_committed(&mut self, report: &ReportedProviders, outcome: &Outcome) {
        let agent_id = &report.agent_id;
        if let Outcome::Rejected(problem) = outcome {
            return tracing::warn!(%agent_id, %problem, "the resources of an agent's providers are not offered");
        }
        if !self.provider_reports.is_latest(agent_id, report.generation) {
            return;
        }
        let (registry, now, mut missing) = (self.registry.clone(), Instant::now(), BTreeMap::new());
        let pending = registry.operations_of_agent(agent_id).filter(|it| it.is_pending());
        for operation in pending.filter(|it| !report.operations.contains(&it.uuid)) {
            let Some(provider) = operation.provider() else { continue };
            let since = self.provider_reports.asked_since(agent_id, &operation.uuid);
            let link = self.agents.link(agent_id).unwrap_or_default();
            if self
                .deliveries
                .missing(operation, link, now)
                .is_some_and(|until| now < until)
            {
                missing.insert(operation.uuid, None);
                self.unconfirmed.sent(agent_id, Request::operation(operation));
                continue;
            }
            missing.insert(operation.uuid, since.or(Some(now)));
            if since.is_some_and(|since| now >= since + CONFIRMATION_TIMEOUT) {
                self.drop_provider_operation(operation, "The resource provider ignored the operation");
                continue;
            }
            let question = reconcile_operations_message::Operation {
                operation_uuid: Some(uuid(&operation.uuid)),
                resource_provider_id: Some(ResourceProviderId { value: provider }),
                operation_id: None,
            };
            self.ask_agent(agent_id, None, question);
            self.unconfirmed.sent(agent_id, Request::operation(operation));
        }
        self.provider_reports.commit(agent_id, missing);
    }

    /// One operation in each message: an agent answers all of them once for each that it does not know.
    fn ask_agent(
        &self,
        agent_id: &AgentId,
        asker: Option<&FrameworkId>,
        question: reconcile_operations_message::Operation,
    ) -> bool {
        let message = ReconcileOperationsMessage {
            operations: vec![question],
            framework_id: asker.map(FrameworkId::to_proto),
        };
        self.messenger()
            .connected_at(agent_id)
            .map(|pid| self.messenger().send_to_pid(pid, &message))
            .is_some()
    }

    /// Passes a framework's question about an unknown operation to the agent, if only that can know of the provider.
    pub(super) fn forward_reconciliation(
        &self,
        framework_id: &FrameworkId,
        asked: &call::reconcile_operations::Operation,
    ) -> bool {
        let agent = asked.agent_id.as_ref().and_then(|id| self.registry.agent(&id.into()));
        let Some((agent, provider)) = agent.zip(asked.resource_provider_id.as_ref()) else {
            return false;
        };
        // Our own agent has the capabilities, but no providers.
        let answers = agent.has_capability(Capability::ResourceProvider)
            && agent.has_capability(Capability::AgentOperationFeedback)
            && !agent.deduplicates_launches;
        let question = reconcile_operations_message::Operation {
            operation_uuid: None,
            resource_provider_id: Some(provider.clone()),
            operation_id: Some(asked.operation_id.clone()),
        };
        answers
            && self.registry.provider(&agent.id, &provider.value).is_none()
            && self.ask_agent(&agent.id, Some(framework_id), question)
    }

    /// Errors: why the operation's provider cannot get it now.
    pub(super) fn check_provider(&self, agent_id: &AgentId, operation: &offer::Operation) -> Result<(), String> {
        let Some(provider) = provider_of(operation) else {
            return Ok(());
        };
        if self.registry.provider(agent_id, provider).is_none() || self.messenger().connected_at(agent_id).is_none() {
            return Err(format!("Resource provider {provider} is not connected"));
        }
        if !self.provider_reports.is_current(agent_id) {
            return Err(format!("The resources of provider {provider} are being updated"));
        }
        Ok(())
    }

    /// Ends an operation in its provider's place.
    pub(super) fn drop_provider_operation(&mut self, operation: &Operation, message: &str) {
        let status = OperationStatus {
            state: OperationState::OperationDropped.into(),
            message: Some(message.to_owned()),
            ..OperationStatus::default()
        };
        let update = UpdateOperationStatusMessage {
            status,
            operation_uuid: Some(uuid(&operation.uuid)),
            ..UpdateOperationStatusMessage::default()
        };
        self.end_provider_operation(operation, &update);
    }

    /// A status of an operation on a provider. The framework acknowledges only the terminal one.
    pub(super) fn provider_operation_status(&mut self, operation: &Operation, message: &UpdateOperationStatusMessage) {
        let status = operation.identify(message.status.clone());
        let listener = self.registry.listener(operation).cloned();
        if !status.state().is_terminal() {
            self.acknowledge_instead_of_framework(&operation.agent_id, &operation.uuid, listener.as_ref(), status);
        } else if let Some(listener) = listener.filter(|_| operation.latest_status() == status) {
            self.events().forward_operation_status(&listener, status);
        } else {
            self.end_provider_operation(operation, message);
        }
    }

    fn end_provider_operation(&mut self, operation: &Operation, update: &UpdateOperationStatusMessage) {
        let agent_id = &operation.agent_id;
        // After FINISHED and FAILED the agent's view is known, or a report follows. Otherwise it depends on how far the
        // operation got.
        let was_carried_out = matches!(
            update.status.state(),
            OperationState::OperationFinished | OperationState::OperationFailed
        );
        let was_missing = self.provider_reports.lacks(agent_id, &operation.uuid);
        if operation.is_pending() && (was_missing || !was_carried_out) {
            self.outdate_providers(agent_id);
            self.confirmations().require_report(agent_id);
        }
        let command = UpdateOperationStatus {
            agent_id: agent_id.clone(),
            update: Encoded::new(update),
        };
        self.proposer()
            .propose(command, Pending::AgentMessage(agent_id.clone()));
    }
}
