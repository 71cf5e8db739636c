//! On whose behalf an input is handled. Inputs of one lane keep their order, and the lanes take turns.

use libprocess::{Message, Upid};
use master_core::decide::TaskDigest;
use master_core::ids::FrameworkId;
use prost::Message as _;
use proto::v1;

use super::Input;
use crate::leadership::is_agent;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Its calls over HTTP or through a relay, and what agents report of its tasks and executors.
    Framework(FrameworkId),
    Driver(Upid),
    /// Reregistrations. After a failover, most of the fleet waits here.
    Reports,
    /// The first message of each authentication. The later ones overtake these, or no agent would be back before all have begun.
    Authentications,
    /// The other messages of agents, and the later steps of an authentication.
    Agents,
    /// Anybody can send them, so a flood of them must not delay [`Lane::Other`].
    Pongs,
    /// Operators, new frameworks and the master's own checks.
    Other,
}

/// The start of `StatusUpdateMessage`.
#[derive(prost::Message)]
struct UpdateMessage {
    #[prost(message, optional, tag = "1")]
    update: Option<Update>,
}

#[derive(prost::Message)]
struct Update {
    #[prost(message, optional, tag = "1")]
    framework_id: Option<v1::FrameworkId>,
}

/// The start of `ExitedExecutorMessage` and `ExecutorToFrameworkMessage`.
#[derive(prost::Message)]
struct ExecutorMessage {
    #[prost(message, optional, tag = "2")]
    framework_id: Option<v1::FrameworkId>,
}

/// The limit of an id. The handler rejects a longer one.
const ID_BYTES_MAX: usize = 1_024;

impl Lane {
    pub(crate) fn of(input: &Input) -> Lane {
        match input {
            Input::Scheduler(call) => Lane::of_framework(call.call.framework_id.as_ref()).unwrap_or(Lane::Other),
            Input::StreamClosed(id, _) | Input::StreamHasRoom(id, _) | Input::Reconcile(id) => {
                Lane::Framework(id.clone())
            }
            Input::Message(message, _) => Lane::of_message(message),
            Input::Read(reader) => reader.behind.clone().map_or(Lane::Other, Lane::Framework),
            Input::Teardown(..) | Input::Change(_) | Input::Operation(_) => Lane::Other,
        }
    }

    fn of_framework(id: Option<&v1::FrameworkId>) -> Option<Lane> {
        id.filter(|id| id.value.len() <= ID_BYTES_MAX)
            .map(|id| Lane::Framework(id.into()))
    }

    fn of_message(message: &Message) -> Lane {
        let body = &message.body[..];
        let framework_id = match message.name.strip_prefix("mesos.internal.").unwrap_or(&message.name) {
            "PongSlaveMessage" => return Lane::Pongs,
            "ReregisterSlaveMessage" | TaskDigest::MESSAGE | credentials::tickets::MESSAGE => return Lane::Reports,
            "AuthenticateMessage" => return Lane::Authentications,
            "StatusUpdateMessage" => UpdateMessage::decode(body).ok().and_then(|it| it.update?.framework_id),
            "ExitedExecutorMessage" | "ExecutorToFrameworkMessage" => {
                ExecutorMessage::decode(body).ok().and_then(|it| it.framework_id)
            }
            name => match &message.from {
                Some(from) if !is_agent(from) && !name.starts_with("Authentication") => {
                    return Lane::Driver(from.clone());
                }
                _ => None,
            },
        };
        Lane::of_framework(framework_id.as_ref()).unwrap_or(Lane::Agents)
    }
}
