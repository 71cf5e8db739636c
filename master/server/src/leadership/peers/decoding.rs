//! Decodes libprocess messages. One that cannot be read is logged and dropped, as in Mesos.

use libprocess::{Message, Upid};
use proto::limits::{Lease, Rejection};

use crate::health::rejected_subscriptions::Applicant;
use crate::leadership::handlers::Messenger;

/// The messages with which a driver can subscribe.
const SUBSCRIPTIONS: [&str; 3] = [
    "mesos.scheduler.Call",
    "mesos.internal.RegisterFrameworkMessage",
    "mesos.internal.ReregisterFrameworkMessage",
];

impl Messenger<'_> {
    /// The sender and the body. A message without a sender, or that cannot be read, is dropped.
    pub(crate) fn decode<'m, M: prost::Message + Default + proto::json::JsonMessage>(
        &self,
        message: &'m Message,
    ) -> Option<(&'m Upid, M)> {
        self.with_sender(
            message,
            Lease::unshared(&message.body).protobuf(&message.body, &message.name),
        )
    }

    /// The same for a message that has its own way to be read.
    pub(crate) fn with_sender<'m, M>(
        &self,
        message: &'m Message,
        decoded: Result<M, Rejection>,
    ) -> Option<(&'m Upid, M)> {
        let Some(from) = &message.from else {
            tracing::debug!(message = message.name, "dropping a message without a sender");
            self.context.metrics.dropped_message();
            return None;
        };
        let is_subscription =
            decoded.is_err() && SUBSCRIPTIONS.contains(&message.name.as_str()) && self.frameworks.at(from).is_none();
        if let (Err(error), true) = (&decoded, is_subscription) {
            self.context
                .rejected_subscriptions
                .record(Applicant::new(*from.address.ip(), None), &error.to_string());
        }
        match decoded {
            Ok(decoded) => return Some((from, decoded)),
            Err(error @ Rejection::Exceeded { .. }) => {
                tracing::warn!(name = message.name, %from, %error, "rejected a message that exceeds a limit");
                self.context.metrics.dropped_message();
                // A driver would retry its subscription forever. A subscribed one keeps running without this call.
                if is_subscription {
                    self.end_driver(from, &error.to_string());
                }
            }
            Err(error) => {
                tracing::info!(message = message.name, %from, %error, "dropping a message that cannot be read");
                self.context.metrics.dropped_message();
            }
        }
        None
    }
}
