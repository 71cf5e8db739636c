//! Talking to peers: gRPC over the network seam.
//!
//! `connections` keeps the connections to other replicas, `peers` and `client` (for openraft) send on them, `server` accepts
//! theirs, `peer_service` and `admin_service` answer, `wire` converts, `identity` refuses replicas of other clusters,
//! `closable` lets a stopped replica's connections break at once. Nothing here decides about the log.

use std::time::Duration;

mod address_book;
mod admin_service;
mod checksummed;
mod client;
mod closable;
mod commits;
mod connections;
mod head_start;
mod identity;
mod peer_service;
mod peers;
mod screening;
pub(crate) mod server;
mod snapshot_receiver;
pub(crate) mod tunnel;
pub(crate) mod wire;

pub(crate) use self::connections::{Connections, Lane};
pub(crate) use self::identity::Refusals;
pub(crate) use self::peer_service::unavailable;
pub(crate) use self::peers::{PeerError, Peers};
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
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// The innermost cause: tonic's own words for a broken connection say only that it broke.
pub(crate) fn reason(status: &tonic::Status) -> String {
    let first = std::error::Error::source(status);
    let causes = std::iter::successors(first, |error| error.source());
    causes
        .last()
        .map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Metadata of a refused operator's call: where the leader is, as `host:port`.
pub(crate) const LEADER_ADDRESS: &str = "leader-address";

/// Interval and timeout of the pings on a connection that may carry much. They are a last resort, because a ping waits behind all that
/// was sent before it, and TCP carries some 45 kB/s at 300 ms and 2 % loss. The probes on the control lane notice a dead link.
const BULK_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));
/// Bytes of one stream on their way: several append requests, so that a round trip does not limit throughput.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// Bytes of one connection on their way.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
