//! A v0 driver: a scheduler behind a libprocess address, as libmesos (Spark, Marathon, Aurora) and older libraries have it.
//!
//! It knows no event stream: each event becomes the message that an unmodified master sends, under the name by which the driver knows the master.
//! Its end is the end of the link to it; there are no heartbeats.

pub(crate) mod decoding;
mod messages;
pub(crate) mod retries;
pub(crate) mod throttling;

use bytes::Bytes;
use libprocess::{Links, Upid};
use master_core::Registry;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use prost::{Message, Name};
use proto::internal::{
    ExecutorToFrameworkMessage, ExitedExecutorMessage, FrameworkErrorMessage, FrameworkRegisteredMessage,
    FrameworkReregisteredMessage, LostSlaveMessage, RescindResourceOfferMessage, ResourceOffersMessage, StatusUpdate,
    StatusUpdateMessage,
};
use proto::v1::scheduler::{Event, event};
use proto::v1::task_status::Reason;
use proto::v1::{self, TaskStatus};
use uuid::Uuid;

use crate::leadership::agents::registration::NO_PID;

/// The connection to a subscribed driver.
#[derive(Debug)]
pub(crate) struct Driver {
    /// Names this subscription.
    pub(crate) id: Uuid,
    pub(crate) framework_id: FrameworkId,
    pub(crate) pid: Upid,
    /// How it knows the master.
    pub(crate) master: String,
    /// Generation of the outbound connection, so that the end of an older one does not count.
    pub(crate) link: u64,
    /// The same driver has subscribed again: told by another message than one that is new or has taken over.
    pub(crate) is_back: bool,
    pub(crate) links: Links,
}

/// A message with its protobuf name.
pub(crate) type Named = (String, Bytes);

pub(crate) fn named<M: Message + Name>(message: &M) -> Named {
    (M::full_name(), message.encode_to_vec().into())
}

/// Ends a driver, with the reason.
pub(crate) fn send_error(links: &Links, master: &str, pid: &Upid, message: &str) {
    let message = message.to_owned();
    let (name, body) = named(&FrameworkErrorMessage { message });
    links.send(master, pid, &name, body);
}

impl Driver {
    /// Queues the message that tells of `event`; nothing for events that drivers do not know.
    pub(crate) fn send(&self, event: &Event, registry: &Registry) {
        if let Some((name, body)) = self.message(event, registry) {
            self.links.send(&self.master, &self.pid, &name, body);
        }
    }

    fn message(&self, event: &Event, registry: &Registry) -> Option<Named> {
        let framework_id = self.framework_id.to_proto();
        match event.r#type() {
            event::Type::Subscribed => event
                .subscribed
                .as_ref()
                .map(|subscribed| self.registered(subscribed.master_info.clone().unwrap_or_default())),
            event::Type::Offers => event.offers.as_ref().map(|offers| {
                named(&ResourceOffersMessage {
                    pids: offers
                        .offers
                        .iter()
                        .map(|offer| pid_of(registry, &offer.agent_id))
                        .collect(),
                    offers: offers.offers.clone(),
                })
            }),
            event::Type::Rescind => event.rescind.as_ref().map(|rescind| {
                named(&RescindResourceOfferMessage {
                    offer_id: rescind.offer_id.clone(),
                })
            }),
            event::Type::Update => event
                .update
                .as_ref()
                .map(|update| named(&self.status_update(&update.status, registry))),
            event::Type::Message => event.message.as_ref().map(|message| {
                named(&ExecutorToFrameworkMessage {
                    slave_id: message.agent_id.clone(),
                    framework_id,
                    executor_id: message.executor_id.clone(),
                    data: message.data.clone(),
                })
            }),
            event::Type::Failure => event.failure.as_ref().and_then(|failure| self.failure(failure)),
            event::Type::Error => event.error.as_ref().map(|error| {
                named(&FrameworkErrorMessage {
                    message: error.message.clone(),
                })
            }),
            // Of these, drivers know nothing.
            event::Type::Unknown
            | event::Type::InverseOffers
            | event::Type::RescindInverseOffer
            | event::Type::UpdateOperationStatus
            | event::Type::Heartbeat => None,
        }
    }

    fn registered(&self, master_info: v1::MasterInfo) -> Named {
        let framework_id = self.framework_id.to_proto();
        if self.is_back {
            named(&FrameworkReregisteredMessage {
                framework_id,
                master_info,
            })
        } else {
            named(&FrameworkRegisteredMessage {
                framework_id,
                master_info,
            })
        }
    }

    /// The pid tells older drivers whether to acknowledge: an agent's if it waits for that, else the empty one, or none in
    /// answers to reconciliation.
    fn status_update(&self, status: &TaskStatus, registry: &Registry) -> StatusUpdateMessage {
        let is_awaited = status.uuid.is_some();
        let task = registry.task(&self.framework_id, &TaskId::from(&status.task_id));
        let pid = match &status.agent_id {
            Some(agent_id) if is_awaited => Some(pid_of(registry, agent_id)),
            _ if status.reason() == Reason::Reconciliation => None,
            _ => Some(NO_PID.to_owned()),
        };
        let update = StatusUpdate {
            framework_id: self.framework_id.to_proto(),
            executor_id: status.executor_id.clone(),
            slave_id: status.agent_id.clone(),
            timestamp: status.timestamp(),
            uuid: status.uuid.clone(),
            latest_state: task.filter(|_| is_awaited).map(|task| task.state as i32),
            status: status.clone(),
        };
        StatusUpdateMessage {
            update,
            pid,
            launched_at: None,
        }
    }

    fn failure(&self, failure: &event::Failure) -> Option<Named> {
        let slave_id = failure.agent_id.clone()?;
        Some(match &failure.executor_id {
            Some(executor_id) => named(&ExitedExecutorMessage {
                slave_id,
                framework_id: self.framework_id.to_proto(),
                executor_id: executor_id.clone(),
                status: failure.status(),
            }),
            None => named(&LostSlaveMessage { slave_id }),
        })
    }
}

/// The address of an agent, empty if it has just left.
fn pid_of(registry: &Registry, agent_id: &v1::AgentId) -> String {
    let agent = registry.agent(&AgentId::from(agent_id));
    agent.map(|agent| agent.pid.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
