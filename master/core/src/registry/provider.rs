//! The resource providers of Apache Mesos agents.
//!
//! Their resources are in [`AgentRecord::provider_resources`], each with its provider's id. A provider keeps its own
//! reservations and volumes, so its report replaces what is recorded here.

use std::sync::Arc;

use master_common::{first_resource, provider_of};
use proto::v1::ResourceProviderInfo;
use proto::v1::offer::{self, operation::Type};
use serde::{Deserialize, Serialize};

use super::store::decode_resources;
use super::{Agent, AgentRecord, Operation, Registry};
use crate::command::UuidBytes;
use crate::encoded::Encoded;
use crate::ids::AgentId;
use crate::resources::Resources;
use crate::version::EXACT_OPERATIONS;

/// Ended operations that are remembered for one agent. A report would have to be overtaken by as many.
const ENDED_OPERATIONS_MAX: usize = 256;

/// A provider as its agent last reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    /// Same as `info.id`.
    pub id: String,
    /// Its type, name and so on.
    pub info: Encoded<ResourceProviderInfo>,
    /// The version of its resources, which operations and launches must repeat.
    pub version: UuidBytes,
}

impl Provider {
    /// Its part of its agent's total.
    pub fn resources(&self, agent: &Agent) -> Resources {
        agent.total.filter(|entry| entry.kind().provider() == Some(&self.id))
    }
}

/// CREATE_DISK or DESTROY_DISK, whose result is known only when the provider reports it.
pub fn is_disk_operation(operation: &offer::Operation) -> bool {
    matches!(operation.r#type(), Type::CreateDisk | Type::DestroyDisk)
}

impl Operation {
    /// `None`: the agent itself carries it out.
    pub fn provider(&self) -> Option<String> {
        provider_of(&self.info.decode().ok()?).map(str::to_owned)
    }

    /// The input of a CREATE_DISK or DESTROY_DISK.
    pub fn source_disk(&self) -> Option<Resources> {
        let info = self.info.decode().ok().filter(is_disk_operation)?;
        let source = Resources::from_proto(std::slice::from_ref(first_resource(&info)?));
        Some(source.ok()?.unallocated())
    }
}

impl AgentRecord {
    /// The sum over its providers.
    pub(super) fn provided(&self) -> Resources {
        let decoded = self.provider_resources.as_ref().map(decode_resources);
        // Checked before it was recorded.
        decoded.and_then(Result::ok).unwrap_or_default()
    }
}

impl Registry {
    /// The providers of an admitted or unreachable agent, ordered by id.
    pub fn providers(&self, agent_id: &AgentId) -> &[Provider] {
        self.providers.get(agent_id).map_or(&[], |providers| providers)
    }

    /// One of them.
    pub fn provider(&self, agent_id: &AgentId, id: &str) -> Option<&Provider> {
        self.providers(agent_id).iter().find(|provider| provider.id == id)
    }

    /// The inputs of an agent's pending disk operations: they are part of its total, but nobody can have them.
    pub fn busy_disks(&self, agent_id: &AgentId) -> Resources {
        let mut disks = Resources::new();
        if self.providers.contains_key(agent_id) {
            let pending = self.operations_of_agent(agent_id).filter(|it| it.is_pending());
            pending
                .filter_map(|operation| operation.source_disk())
                .for_each(|disk| disks.add(&disk));
        }
        disks
    }

    /// Whether a provider's final status of this operation was acknowledged lately. An outdated report may still list it.
    pub fn has_operation_ended(&self, agent_id: &AgentId, uuid: &UuidBytes) -> bool {
        self.ended_operations.get(agent_id).is_some_and(|it| it.contains(uuid))
    }

    /// Takes out an operation whose final status is being acknowledged.
    pub(super) fn take_acknowledged_operation(&mut self, operation: &Operation) {
        self.take_operation(operation);
        if self.has(EXACT_OPERATIONS) && operation.provider().is_some() {
            let former = self
                .ended_operations
                .get(&operation.agent_id)
                .cloned()
                .unwrap_or_default();
            let kept = former.iter().skip(usize::from(former.len() >= ENDED_OPERATIONS_MAX));
            let ended: Arc<[UuidBytes]> = kept.copied().chain([operation.uuid]).collect();
            self.ended_operations.insert((operation.agent_id.clone(), ended));
        }
    }

    pub(super) fn put_providers(&mut self, agent_id: &AgentId, providers: Vec<Provider>) {
        match providers.is_empty() {
            true => self.providers.remove(agent_id),
            false => self.providers.insert((agent_id.clone(), Arc::from(providers))),
        };
    }
}
