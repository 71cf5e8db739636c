//! Wrong on purpose: the steps of those planted bugs that take more than their one line. Reached only behind `Bug::is_injected`, so an
//! ordinary build has none of it.

use libprocess::HttpResponse;
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::{Command, CommandKind};
use master_core::resources::Resources;
use master_core::{Effect, Position, Timestamp};
use proto::internal::StatusUpdate;
use proto::v1::offer::Operation;

use super::handlers::{AcceptHandler, Messenger};
use super::launches::former_tasks::acknowledgement_of;
use super::offers::accept::launched_by;
use super::offers::allocation::roles_of;
use super::offers::state::Offer;
use crate::actor::reply::Reply;

/// An ACCEPT as if whatever its tasks ask for had been offered.
pub(super) fn accept_unchecked(
    handler: &mut AcceptHandler<'_>,
    framework_id: &FrameworkId,
    peer: std::net::SocketAddr,
    operations: Vec<Operation>,
    reply: Reply,
) {
    let tasks = || operations.iter().flat_map(launched_by);
    let Some(first) = tasks().next() else {
        return reply.send(HttpResponse::new(202));
    };
    let named: Vec<Resources> = tasks()
        .filter_map(|task| Resources::from_proto(&task.resources).ok())
        .collect();
    let offer = Offer {
        framework_id: framework_id.clone(),
        agent_id: AgentId::from(&first.agent_id),
        role: roles_of(handler.registry, framework_id)
            .into_iter()
            .next()
            .unwrap_or_default(),
        resources: named.iter().sum(),
    };
    let mut pool = handler.pool(&offer, peer, offer.resources.clone(), reply);
    pool.starting = Default::default();
    for operation in operations {
        handler.operation(&mut pool, operation);
    }
}

/// The effect of a launch before it is in the log.
pub(super) fn send_at_once(messenger: &Messenger<'_>, kind: &CommandKind) {
    let command = Command::new(Timestamp(messenger.context.seams.clock.now_micros()), kind.clone());
    for effect in messenger
        .registry
        .clone()
        .apply_command(Position::default(), &command)
        .effects
    {
        if let Effect::SendTasks(launch) = effect {
            messenger.send_tasks(&launch);
        }
    }
}

/// An acknowledgement in place of the framework's.
pub(super) fn acknowledge(messenger: &Messenger<'_>, update: &StatusUpdate) {
    if let Some(message) = acknowledgement_of(update) {
        messenger.send_to_agent(&AgentId::from(&message.slave_id), &message);
    }
}
