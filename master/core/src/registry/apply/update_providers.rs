//! UpdateProviders: an agent reports its resource providers, with their resources and operations.

use std::collections::{BTreeMap, BTreeSet};

use proto::internal::update_slave_message::ResourceProviders;
use proto::v1::{self, OperationState};

use super::Changes;
use super::update_operation_status::operation_verdict;
use crate::command::UuidBytes;
use crate::effect::Effect;
use crate::encoded::Encoded;
use crate::ids::{AgentId, FrameworkId};
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::operation::encoded_resources;
use crate::registry::{AgentRecord, Operation, Provider, Registry, provider_of, uuid_bytes};
use crate::resources::Resources;
use crate::version::EXACT_OPERATIONS;

impl Registry {
    pub(super) fn update_providers(
        &mut self,
        agent_id: &AgentId,
        report: &Encoded<ResourceProviders>,
        changes: &mut Changes,
    ) -> Result<Outcome, Rejection> {
        let Some(agent) = self.agent(agent_id).cloned() else {
            return Err(Rejection::AgentNotAdmitted(agent_id.clone()));
        };
        let malformed = |why: String| Rejection::Malformed {
            what: "list of resource providers",
            why,
        };
        let report = report.decode().map_err(|error| malformed(error.to_string()))?;
        let (providers, resources) = inventory(&report).map_err(malformed)?;
        self.put_providers(agent_id, providers);
        let updated = self.put_agent(AgentRecord {
            provider_resources: Some(encoded_resources(&resources)),
            ..AgentRecord::clone(agent.record())
        });
        self.forget_operations_of_absent_providers(agent_id, changes);
        let by_uuid = self.operations_of_agent(agent_id).map(|it| (it.uuid, it.clone()));
        let known: BTreeMap<UuidBytes, _> = by_uuid.collect();
        let mut seen = BTreeSet::new();
        for reported in report.providers.iter().flat_map(|it| &it.operations.operations) {
            let uuid = uuid_bytes(Some(&reported.uuid.value)).filter(|uuid| seen.insert(*uuid));
            match uuid.map(|uuid| (uuid, known.get(&uuid))) {
                Some((_, Some(operation))) => self.note_reported_end(operation, reported),
                Some((uuid, None)) if !self.has_operation_ended(agent_id, &uuid) => {
                    self.adopt(agent_id, uuid, reported)
                }
                _ => {}
            }
        }
        if self.has(EXACT_OPERATIONS) {
            for operation in known
                .values()
                .filter(|it| !seen.contains(&it.uuid) && is_listed_until_acknowledged(it))
            {
                self.take_operation(operation);
            }
        }
        changes.effect(Effect::AgentTotalChanged {
            agent_id: agent_id.clone(),
        });
        self.finish_drain(agent_id, changes);
        Ok(Outcome::AgentUpdated {
            agent_id: agent_id.clone(),
            total_changed: updated.total != agent.total,
        })
    }

    /// A provider that returns reports them again.
    fn forget_operations_of_absent_providers(&mut self, agent_id: &AgentId, changes: &mut Changes) {
        let is_absent = |id: String| self.provider(agent_id, &id).is_none();
        let absent = self.operations_of_agent(agent_id);
        let absent = Vec::from_iter(absent.filter(|it| it.provider().is_some_and(is_absent)).cloned());
        for operation in absent {
            if let Some(framework_id) = self.listener(&operation).filter(|_| operation.is_pending()) {
                let message = "The resource provider is disconnected";
                changes.effect(Effect::ForwardOperationStatus {
                    framework_id: framework_id.clone(),
                    status: Box::new(operation_verdict(
                        &operation,
                        OperationState::OperationUnreachable,
                        message,
                    )),
                });
            }
            self.take_operation(&operation);
        }
    }

    /// The reported total already has the result. The framework is told when the provider sends the status itself: an
    /// acknowledgement before that aborts the agent.
    fn note_reported_end(&mut self, operation: &Operation, reported: &v1::Operation) {
        if !operation.is_pending() || !reported.latest_status.state().is_terminal() {
            return;
        }
        if self.listener(operation).is_some() && reported.latest_status.uuid.is_some() {
            self.put_operation(Operation {
                status: Encoded::new(&operation.identify(reported.latest_status.clone())),
                ..operation.clone()
            });
        } else {
            self.take_operation(operation);
        }
    }

    /// Records an operation that the provider got from other masters, or before it was away.
    fn adopt(&mut self, agent_id: &AgentId, uuid: UuidBytes, reported: &v1::Operation) {
        if provider_of(&reported.info).is_none_or(|id| self.provider(agent_id, id).is_none()) {
            return;
        }
        let mut operation = Operation {
            uuid,
            number: self.next_entry(),
            agent_id: agent_id.clone(),
            framework_id: reported.framework_id.as_ref().map(FrameworkId::from),
            info: Encoded::new(&reported.info),
            status: Encoded::new(&v1::OperationStatus::default()),
        };
        operation.status = Encoded::new(&operation.identify(v1::OperationStatus {
            state: OperationState::OperationPending.into(),
            ..v1::OperationStatus::default()
        }));
        let operation = self.put_operation(operation);
        self.note_reported_end(&operation, reported);
    }
}

/// If a report lacks such an operation, other masters have acknowledged it, and its status will not come again.
fn is_listed_until_acknowledged(operation: &Operation) -> bool {
    let state = operation.latest_status().state();
    operation.provider().is_some()
        && matches!(
            state,
            OperationState::OperationFinished | OperationState::OperationFailed
        )
}

/// The providers by id, and the sum of their resources.
fn inventory(report: &ResourceProviders) -> Result<(Vec<Provider>, Resources), String> {
    let (mut providers, mut sum) = (BTreeMap::new(), Resources::new());
    for reported in &report.providers {
        let named = reported.info.as_ref().and_then(|info| Some((info, info.id.as_ref()?)));
        let (info, v1::ResourceProviderId { value: id }) = named.ok_or("a provider has no id")?;
        let version = uuid_bytes(Some(&reported.resource_version_uuid.value));
        let version = version.ok_or_else(|| format!("the version of provider '{id}' is not a UUID"))?;
        let resources = Resources::from_proto(&reported.total_resources).map_err(|error| error.0)?;
        if resources.iter().any(|entry| entry.kind().provider() != Some(id)) {
            return Err(format!("provider '{id}' has resources without its id: {resources}"));
        }
        sum.add(&resources.unallocated());
        let provider = Provider {
            id: id.clone(),
            info: Encoded::new(info),
            version,
        };
        if providers.insert(id, provider).is_some() {
            return Err(format!("provider '{id}' is listed twice"));
        }
    }
    Ok((providers.into_values().collect(), sum))
}
