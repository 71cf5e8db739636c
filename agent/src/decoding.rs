//! Decoding of calls and messages within the limits of `docs/reference/limits.md`.

use std::sync::LazyLock;

use client::Encoding;
use libprocess::{Limits, Message};
use proto::json::JsonMessage;
use proto::limits::{Budget, Lease, Rejection, at_most};
use proto::v1::executor;

/// Bytes of a task status. With its envelope it must fit into an entry of the masters' log, or it would be retried forever
/// and block the task's later updates.
const STATUS_BYTES_MAX: usize = 4_000_000;

/// The memory of decoded calls: as much as the port holds of their bodies.
static BUDGET: LazyLock<Budget> = LazyLock::new(|| Budget::new(Limits::default().max_bodies_bytes));

/// Decodes a call of the agent or executor API. Keep the lease until the call is answered.
pub(crate) fn call<T>(encoding: Encoding, body: &[u8]) -> Result<(T, Lease), Rejection>
where
    T: prost::Message + Default + JsonMessage,
{
    let mut lease = BUDGET.lease(body);
    let call = match encoding {
        Encoding::Json => lease.json(body, "Call")?,
        Encoding::Protobuf => lease.protobuf(body, "Call")?,
    };
    Ok((call, lease))
}

/// Checks the size of the status in an executor's call.
pub(crate) fn check_status(call: &executor::Call) -> Result<(), Rejection> {
    let status = call.update.as_ref().map(|update| &update.status);
    let bytes = status.map_or(0, prost::Message::encoded_len);
    at_most("'update.status'", bytes, "bytes", STATUS_BYTES_MAX)
}

/// Decodes a master's message, or logs why it is dropped. Its fields are not limited: the master has accepted them.
pub(crate) fn message<T: prost::Message + Default + JsonMessage>(message: &Message) -> Option<T> {
    logged(
        message,
        Lease::unshared(&message.body).relayed(&message.body, &message.name),
    )
}

/// Decodes a v0 executor's message within the limits of a call, or logs why it is dropped.
pub(crate) fn executor_message<T: prost::Message + Default + JsonMessage>(message: &Message) -> Option<T> {
    logged(
        message,
        Lease::unshared(&message.body).protobuf(&message.body, &message.name),
    )
}

fn logged<T>(message: &Message, decoded: Result<T, Rejection>) -> Option<T> {
    match decoded {
        Ok(decoded) => Some(decoded),
        Err(error) => {
            tracing::warn!(name = message.name, %error, "dropped a message that cannot be decoded");
            None
        }
    }
}
