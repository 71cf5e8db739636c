//! The messages between a relay and the leader. Members of different releases exchange them: never reuse a tag.

use std::net::SocketAddr;

use bytes::Bytes;
use libprocess::{Body, HttpResponse};
use prost::{Message, Oneof};
use proto::v1::scheduler::call::Subscribe;
use proto::v1::{AgentId, TaskId};

/// Orders the subscriptions of a cluster. A resumed subscription keeps its rank.
#[derive(Clone, Copy, Message, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
}

/// The leader's first message: a [`Rank`], and what it can do.
#[derive(Clone, Copy, Message)]
pub(super) struct Grant {
    #[prost(uint64, tag = "1")]
    pub(super) term: u64,
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
    /// It records the progress of each ACCEPT in the log, and skips what is recorded.
    #[prost(bool, tag = "3")]
    pub(super) deduplicates: bool,
}

/// The first message of a tunnel. The relay vouches for everything but `subscribe`.
#[derive(Clone, Message)]
pub(super) struct Open {
    #[prost(message, required, tag = "1")]
    pub(super) subscribe: Subscribe,
    /// The authenticated principal.
    #[prost(string, optional, tag = "2")]
    pub(super) principal: Option<String>,
    /// The scheduler's `ip:port`.
    #[prost(string, tag = "3")]
    pub(super) peer: String,
    /// The pid of a v0 driver.
    #[prost(string, optional, tag = "4")]
    pub(super) driver: Option<String>,
    /// Whether it replaces any other scheduler.
    #[prost(bool, tag = "5")]
    pub(super) force: bool,
    /// Set to resume a subscription.
    #[prost(message, optional, tag = "6")]
    pub(super) rank: Option<Rank>,
    #[prost(message, required, tag = "7")]
    pub(super) attempt: Attempt,
    /// The principal's password is from `--credentials`, and not that of an identity.
    #[prost(bool, tag = "8")]
    pub(super) is_listed: bool,
}

/// Orders the tunnels of one session, which may reach the leader in any order.
#[derive(Clone, Copy, Message)]
pub(crate) struct Attempt {
    /// Random.
    #[prost(uint64, tag = "1")]
    pub(crate) session: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
}

/// A scheduler call.
#[derive(Clone, Message)]
pub(super) struct RelayedCall {
    /// A `scheduler.Call`, which may take far more memory once it is decoded.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) call: Bytes,
    /// The `ip:port` that it came from.
    #[prost(string, tag = "2")]
    pub(super) peer: String,
    /// Counts the calls of the session. Set if the [`Grant`] says that the leader deduplicates.
    #[prost(uint64, optional, tag = "3")]
    pub(super) number: Option<u64>,
    /// Set on an ACCEPT whose offers were valid until an earlier subscription ended.
    #[prost(message, optional, tag = "4")]
    pub(super) source: Option<OfferSource>,
}

/// The agent and role of an offer.
#[derive(Clone, Message, PartialEq)]
pub(crate) struct OfferSource {
    #[prost(message, required, tag = "1")]
    pub(crate) agent_id: AgentId,
    /// Unset for a framework without MULTI_ROLE.
    #[prost(string, optional, tag = "2")]
    pub(crate) role: Option<String>,
}

/// A task as its scheduler knows it.
#[derive(Clone, Message, PartialEq)]
pub(crate) struct KnownTask {
    #[prost(message, required, tag = "1")]
    pub(crate) task_id: TaskId,
    #[prost(message, optional, tag = "2")]
    pub(crate) agent_id: Option<AgentId>,
    /// A `TaskState`; unset until the first update.
    #[prost(int32, optional, tag = "3")]
    pub(crate) state: Option<i32>,
}

#[derive(Clone, Message)]
pub(super) struct KnownTasks {
    #[prost(message, repeated, tag = "1")]
    pub(super) tasks: Vec<KnownTask>,
}

/// An HTTP response without a stream.
#[derive(Clone, Message)]
pub(super) struct Response {
    #[prost(uint32, tag = "1")]
    pub(super) status: u32,
    #[prost(string, tag = "2")]
    pub(super) text: String,
}

impl From<HttpResponse> for Response {
    fn from(response: HttpResponse) -> Response {
        let text = match response.body {
            Body::Full(text) => String::from_utf8_lossy(&text).into_owned(),
            _ => String::new(),
        };
        let status = response.status.into();
        Response { status, text }
    }
}

impl From<Response> for HttpResponse {
    fn from(Response { status, text }: Response) -> HttpResponse {
        let status = status.try_into().unwrap_or(500);
        match text.is_empty() {
            true => HttpResponse::new(status),
            false => HttpResponse::text(status, text),
        }
    }
}

/// From the relay to the leader, after [`Open`].
#[derive(Clone, Oneof)]
pub(super) enum Up {
    /// Calls get their responses in order.
    #[prost(message, tag = "1")]
    Call(RelayedCall),
    /// Asks for an update about each task whose state differs.
    #[prost(message, tag = "2")]
    Verify(KnownTasks),
    /// The driver has aborted.
    #[prost(message, tag = "3")]
    Deactivate(()),
    /// The scheduler has disconnected.
    #[prost(message, tag = "4")]
    Leave(()),
    /// The relay has disconnected the scheduler, because its secret was removed.
    #[prost(message, tag = "5")]
    Revoked(()),
}

/// From the leader to the relay.
#[derive(Clone, Oneof)]
pub(super) enum Down {
    /// The events follow.
    #[prost(message, tag = "1")]
    Opened(Grant),
    /// No events follow.
    #[prost(message, tag = "2")]
    Refused(Response),
    /// A `scheduler.Event`.
    #[prost(bytes = "bytes", tag = "3")]
    Event(Bytes),
    /// To the oldest call without one.
    #[prost(message, tag = "4")]
    Response(Response),
    /// Tasks that cannot be verified yet.
    #[prost(message, tag = "5")]
    Undecided(KnownTasks),
    /// The subscription has ended for good.
    #[prost(message, tag = "6")]
    Finished(()),
}

#[derive(Message)]
struct UpFrame {
    #[prost(oneof = "Up", tags = "1, 2, 3, 4, 5")]
    frame: Option<Up>,
}

#[derive(Message)]
struct DownFrame {
    #[prost(oneof = "Down", tags = "1, 2, 3, 4, 5, 6")]
    frame: Option<Down>,
}

pub(super) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, String> {
    M::decode(bytes).map_err(|error| error.to_string())
}

pub(super) fn parse_peer(peer: &str) -> Result<SocketAddr, String> {
    peer.parse().map_err(|error| format!("peer '{peer}': {error}"))
}

const UNKNOWN_FRAME: &str = "received a message of a later release";

impl Up {
    pub(super) fn into_bytes(self) -> Bytes {
        UpFrame { frame: Some(self) }.encode_to_vec().into()
    }

    pub(super) fn from_bytes(bytes: Bytes) -> Result<Up, String> {
        decode::<UpFrame>(bytes)?.frame.ok_or_else(|| UNKNOWN_FRAME.to_owned())
    }
}

impl Down {
    pub(super) fn into_bytes(self) -> Bytes {
        DownFrame { frame: Some(self) }.encode_to_vec().into()
    }

    pub(super) fn from_bytes(bytes: Bytes) -> Result<Down, String> {
        decode::<DownFrame>(bytes)?
            .frame
            .ok_or_else(|| UNKNOWN_FRAME.to_owned())
    }
}
