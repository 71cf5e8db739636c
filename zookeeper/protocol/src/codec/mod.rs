//! The wire format: frames with a length in front, the handshake, reply headers and events. All integers are big endian.
//!
//! Pure functions of bytes, bounded by the frame they are given, and written for both ends: what one encodes the other decodes.
//! A fuzzer calls [`take_frame`], [`ConnectRequest::decode`] and [`Reply::decode`].

pub(crate) mod code;
mod frame;
mod reply;
mod request;
#[cfg(test)]
mod tests;
mod wire;

pub use frame::{FRAME_BYTES_MAX, put_frame, take_frame};
pub use reply::{ConnectReply, Event, EventKind, Reply, ReplyHeader, decode_children, decode_data};
pub use request::ConnectRequest;

pub(crate) use reply::{CONNECTED, put_reply};
pub(crate) use wire::{Reader, put_buffer};

/// Bytes that do not follow the protocol; the connection they came by is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed {0}")]
pub struct Malformed(pub &'static str);

/// Numbers of requests with a meaning of their own; every other request counts as it likes.
pub mod xid {
    /// An event, which nobody asked for.
    pub const EVENT: i32 = -1;
    /// A ping and its answer.
    pub const PING: i32 = -2;
    /// Credentials.
    pub const AUTH: i32 = -4;
}

/// Error codes of replies.
///
/// Only those that the C++ client of Mesos knows: it aborts its process at any other.
pub mod error_code {
    /// Done.
    pub const OK: i32 = 0;
    /// The server does not know this request.
    pub const UNIMPLEMENTED: i32 = -6;
    /// There is no such node.
    pub const NO_NODE: i32 = -101;
    /// Not allowed: everything that would change something.
    pub const NO_AUTH: i32 = -102;
    /// The node to be made is there already.
    pub const NODE_EXISTS: i32 = -110;
}
