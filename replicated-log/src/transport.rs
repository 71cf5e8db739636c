//! Moves messages between replicas: gRPC over the network seam. It knows no subject.
//!
//! [`Transport`] finds a member, and signs a call to it. `connections` keeps the connections, and `closable` lets those of a stopped
//! replica break at once. `server` accepts the others' connections, and the [`Gate`] rejects calls that are not meant for this
//! replica. `wire` converts messages. A subject takes part in all calls as a [`Screen`], and in the probes as [`Gossip`].

use std::time::Duration;

mod address_book;
pub(crate) mod callers;
pub(crate) mod checksummed;
mod closable;
mod connections;
mod gate;
mod hooks;
pub(crate) mod identity;
mod outbound;
pub(crate) mod server;
pub(crate) mod tunnel;
pub(crate) mod wire;

pub(crate) use self::connections::{Connections, Lane};
pub(crate) use self::gate::Gate;
pub(crate) use self::hooks::{Gossip, Screen, Teller};
pub(crate) use self::outbound::{PeerError, Transport, bounded};
pub(crate) use self::wire::parse_log_id;

/// The generated messages and services.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::too_many_lines,
    reason = "generated"
)]
pub(crate) mod proto {
    tonic::include_proto!("replicated_log.v2");
}

/// Bytes of one message at most: an entry of one maximal command and some room, or many small ones of 1 MiB together.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// The innermost cause: tonic's own words for a broken connection say only that it broke.
pub(crate) fn reason(status: &tonic::Status) -> String {
    let first = std::error::Error::source(status);
    let causes = std::iter::successors(first, |error| error.source());
    causes
        .last()
        .map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// The response to a call that may succeed later, or at another replica.
pub(crate) fn unavailable(error: impl std::fmt::Display) -> tonic::Status {
    tonic::Status::unavailable(error.to_string())
}

/// The responses of a streaming call.
pub(crate) type Replies<T> = futures_util::stream::BoxStream<'static, Result<T, tonic::Status>>;

/// Metadata of a refused operator's call: where the leader is, as `host:port`.
pub(crate) const LEADER_ADDRESS: &str = "leader-address";

/// Interval and timeout of the pings on a connection that may carry much. They are a last resort, because a ping waits behind all that
/// was sent before it, and TCP carries some 45 kB/s at 300 ms and 2 % loss. The probes on the control lane notice a dead link.
const BULK_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));
/// Bytes of one stream on their way: several append requests, so that a round trip does not limit throughput.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// Bytes of one connection on their way.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
