//! What operations do to the resources of a provider.
//!
//! Reservations and volumes count at once, and a failure undoes nothing: the agent does the same, and only its next report
//! says what holds. A disk operation changes nothing until it has finished.

use proto::v1::{OperationState, OperationStatus, offer};

use super::Changes;
use crate::effect::Effect;
use crate::outcome::Rejection;
use crate::registry::operation::encoded_resources;
use crate::registry::{Agent, AgentRecord, Operation, Registry, is_disk_operation};
use crate::resources::{Conversion, Resources};

impl Registry {
    /// The agent's record after an operation on `provider`, whose `conversions` fit what no task uses.
    pub(super) fn convert_provided(
        &self,
        agent: &Agent,
        provider: &str,
        info: &offer::Operation,
        conversions: &[Conversion],
    ) -> Result<AgentRecord, Rejection> {
        let refused = Rejection::OperationRefused;
        let Some(provider) = self.provider(&agent.id, provider) else {
            return Err(refused(format!("Resource provider {provider} is not connected")));
        };
        let mut available = provider.resources(agent);
        available.take_available(&self.busy_disks(&agent.id));
        available.convert(conversions).map_err(|error| refused(error.0))?;
        let mut record = AgentRecord::clone(agent.record());
        if !is_disk_operation(info) {
            let mut provided = agent.provided();
            provided.convert(conversions).map_err(|error| refused(error.0))?;
            record.provider_resources = Some(encoded_resources(&provided));
        }
        Ok(record)
    }

    /// A pending operation has ended with `status`.
    pub(super) fn end_provider_operation(
        &mut self,
        operation: &Operation,
        status: &OperationStatus,
        changes: &mut Changes,
    ) {
        let (Some(source), Some(agent)) = (operation.source_disk(), self.agent(&operation.agent_id).cloned()) else {
            return;
        };
        let mut provided = agent.provided();
        if status.state() == OperationState::OperationFinished && provided.subtract(&source) {
            // If the result is unusable, the source is gone all the same, and the provider's next report has the rest.
            let result = Resources::from_proto(&status.converted_resources).unwrap_or_default();
            let provider = operation.provider();
            provided.add(
                &result
                    .unallocated()
                    .filter(|entry| entry.kind().provider() == provider.as_deref()),
            );
            self.put_agent(AgentRecord {
                provider_resources: Some(encoded_resources(&provided)),
                ..AgentRecord::clone(agent.record())
            });
        }
        changes.effect(Effect::AgentTotalChanged {
            agent_id: agent.id.clone(),
        });
    }
}
