//! Messages of agents, as `master-server` handles them, without its soft state.

use master_core::command::{
    AdmitAgent, AgentRemoval, RemoveAgent, RemoveExecutor, UpdateOperationStatus, UpdateTaskStatus,
};
use master_core::fixture::MASTER_PID;
use master_core::ids::AgentId;
use master_core::machine::CommandKind;
use master_core::{Encoded, Registry, decide, validate};
use proto::internal;
use proto::json::JsonMessage;

use crate::world::{self, PID};

/// The first byte names the message, the rest is its body.
pub fn agent_messages(bytes: &[u8]) {
    let Some((kind, body)) = bytes.split_first() else {
        return;
    };
    let mut registry = world::registry();
    let command = match kind % 12 {
        0 => decoded(body).and_then(|message| register(&registry, &message)),
        1 => reregister(&mut registry, body),
        2 => decoded(body).and_then(|message| status_update(&message)),
        3 => decoded(body).and_then(|message: internal::UpdateSlaveMessage| {
            let agent_id = AgentId::from(&message.slave_id);
            decide::agent_update(&registry, &agent_id, &message).map(CommandKind::from)
        }),
        4 => decoded(body).and_then(|message: internal::UpdateOperationStatusMessage| {
            let agent_id = message.slave_id.as_ref().map(AgentId::from)?;
            let update = Encoded::new(&message);
            Some(UpdateOperationStatus { agent_id, update }.into())
        }),
        5 => decoded(body).map(|message: internal::ExitedExecutorMessage| {
            CommandKind::from(RemoveExecutor {
                agent_id: AgentId::from(&message.slave_id),
                framework_id: (&message.framework_id).into(),
                executor_id: (&message.executor_id).into(),
                status: message.status,
            })
        }),
        6 => decoded(body).map(|message: internal::UnregisterSlaveMessage| {
            CommandKind::from(RemoveAgent {
                agent_id: AgentId::from(&message.slave_id),
                reason: AgentRemoval::Unregistered,
            })
        }),
        7 => nothing::<internal::ExecutorToFrameworkMessage>(body),
        8 => nothing::<internal::AuthenticateMessage>(body),
        9 => nothing::<internal::AuthenticationStartMessage>(body),
        10 => nothing::<internal::AuthenticationStepMessage>(body),
        _ => nothing::<internal::PingSlaveMessage>(body),
    };
    if let Some(command) = command {
        world::apply(&mut registry, command);
    }
}

/// As strictly as the port decodes; what cannot be read is dropped.
fn decoded<M: prost::Message + JsonMessage + Default>(body: &[u8]) -> Option<M> {
    proto::limits::Lease::unshared(body).relayed(body, "message").ok()
}

/// Only decoded, and printed as operators' tools would.
fn nothing<M: prost::Message + JsonMessage + Default>(body: &[u8]) -> Option<CommandKind> {
    if let Some(message) = decoded::<M>(body) {
        drop(proto::json::to_vec(&message));
    }
    None
}

fn register(registry: &Registry, message: &internal::RegisterSlaveMessage) -> Option<CommandKind> {
    validate::register_agent(message).ok()?;
    let facts = decide::facts_of_registration(message, PID);
    match decide::registration(registry, &facts) {
        decide::Registration::Known(_) | decide::Registration::Refused(_) => None,
        decide::Registration::Admit { replaces } => Some(AdmitAgent { facts, replaces }.into()),
    }
}

fn reregister(registry: &mut Registry, body: &[u8]) -> Option<CommandKind> {
    let is_disconnected = body.len() % 2 == 1;
    let report = decide::Report::read(registry, body, |_| is_disconnected).ok()?;
    validate::reregister_agent(&report.message).ok()?;
    let agent_id = report.message.slave.id.as_ref().map(AgentId::from)?;
    let mut decision = report.decide(registry, PID, MASTER_PID, is_disconnected);
    if let Some(whole) = decoded(body) {
        let expected = decide::reregistration(registry, &whole, PID, MASTER_PID, is_disconnected);
        assert_eq!(decision, expected, "leaving out unchanged tasks changes the decision");
    }
    if let Some(command) = decision.command.take() {
        world::apply(registry, command);
    }
    // What is sent again is made of what was committed.
    decision.bring_up_to_date(registry, &agent_id);
    drop(decision.operations_to_send(registry, &agent_id));
    None
}

fn status_update(message: &internal::StatusUpdateMessage) -> Option<CommandKind> {
    let agent_id = message.update.slave_id.as_ref().map(AgentId::from)?;
    // Others are dropped before.
    message.update.uuid.as_ref().filter(|uuid| uuid.len() == 16)?;
    let update = Encoded::new(&message.update);
    Some(UpdateTaskStatus { agent_id, update }.into())
}
