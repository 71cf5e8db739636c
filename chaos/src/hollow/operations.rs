//! Reservations and volumes of a hollow agent: a list that operations change, and what is to be said about them.

use std::collections::BTreeMap;

use bytes::Bytes;
use master_common::resources::{Conversion, Descriptions, Resources};
use proto::internal::{AcknowledgeOperationStatusMessage, ApplyOperationMessage, UpdateOperationStatusMessage};
use proto::v1::{AgentInfo, OperationState, OperationStatus, Resource, Uuid};

/// What is checkpointed of operations.
#[derive(Clone, Debug, Default)]
pub(super) struct Operations {
    /// Dynamic reservations and volumes.
    pub(super) checkpointed: Vec<Resource>,
    /// By the operation's uuid: what came of it; without the status once that is acknowledged.
    known: BTreeMap<Bytes, Option<UpdateOperationStatusMessage>>,
}

impl Operations {
    /// Applies an operation once; returns what is to be said about it.
    pub(super) fn apply(
        &mut self,
        info: &AgentInfo,
        message: &ApplyOperationMessage,
        status_uuid: [u8; 16],
    ) -> Option<UpdateOperationStatusMessage> {
        let uuid = &message.operation_uuid;
        if let Some(known) = self.known.get(&uuid.value) {
            return known.clone();
        }
        let mut status = OperationStatus {
            operation_id: message.operation_info.id.clone(),
            state: OperationState::OperationFinished.into(),
            uuid: Some(Uuid {
                value: status_uuid.to_vec().into(),
            }),
            agent_id: info.id.clone(),
            ..OperationStatus::default()
        };
        match self.converted(info, message) {
            Ok(checkpointed) => self.checkpointed = checkpointed,
            Err(problem) => {
                status.state = OperationState::OperationDropped.into();
                status.message = Some(problem);
            }
        }
        let update = UpdateOperationStatusMessage {
            framework_id: message.framework_id.clone(),
            slave_id: info.id.clone(),
            latest_status: Some(status.clone()),
            status,
            operation_uuid: Some(uuid.clone()),
        };
        self.known.insert(uuid.value.clone(), Some(update.clone()));
        Some(update)
    }

    /// Errors: the operation does not fit the agent's resources, or would be applied twice.
    pub(super) fn check(&self, info: &AgentInfo, message: &ApplyOperationMessage) -> Result<(), String> {
        match self.known.contains_key(&message.operation_uuid.value) {
            true => Err("it has arrived before".to_owned()),
            false => self.converted(info, message).map(drop),
        }
    }

    /// Whether it has the reservations and volumes among these resources.
    pub(super) fn has(&self, resources: &[Resource]) -> bool {
        let own = Resources::from_proto(&self.checkpointed).unwrap_or_default();
        let needed = Resources::from_proto(resources)
            .unwrap_or_default()
            .unallocated()
            .checkpointed();
        own.contains(&Descriptions::of(&own).translate(&needed).unwrap_or(needed))
    }

    fn converted(&self, info: &AgentInfo, message: &ApplyOperationMessage) -> Result<Vec<Resource>, String> {
        let text = |error: master_common::resources::ResourceError| error.to_string();
        let mut total = Resources::agent_total(&info.resources, &self.checkpointed).map_err(text)?;
        let conversions = Conversion::of(&message.operation_info).map_err(text)?;
        let conversions: Vec<Conversion> = conversions.iter().map(Conversion::unallocated).collect();
        total.convert(&conversions).map_err(text)?;
        Ok(total.checkpointed().to_proto())
    }

    /// It is known what came of an operation.
    pub(super) fn acknowledged(&mut self, message: &AcknowledgeOperationStatusMessage) {
        if let Some(known) = self.known.get_mut(&message.operation_uuid.value) {
            *known = None;
        }
    }

    /// Everything that is not acknowledged.
    pub(super) fn unacknowledged(&self) -> impl Iterator<Item = &UpdateOperationStatusMessage> {
        self.known.values().flatten()
    }
}
