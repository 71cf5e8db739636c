//! What a server says: the reply to the first frame, replies, events.

use bytes::{BufMut, BytesMut};

use super::frame::put_frame;
use super::wire::{Reader, put_buffer};
use super::{Malformed, xid};

/// The reply to the first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectReply {
    /// The session timeout that counts, in milliseconds; not above 0 when the session the client had is over.
    pub timeout_ms: i32,
    /// The session.
    pub session_id: i64,
    /// To take the session up on another connection.
    pub password: Vec<u8>,
    /// Sent only to clients that sent theirs; older ones read exactly 36 bytes.
    pub read_only: Option<bool>,
}

impl ConnectReply {
    /// Reads the payload of the first frame.
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame, "connect reply");
        let _protocol_version = reader.int()?;
        Ok(ConnectReply {
            timeout_ms: reader.int()?,
            session_id: reader.long()?,
            password: reader.buffer()?.to_vec(),
            read_only: if reader.is_empty() { None } else { Some(reader.flag()?) },
        })
    }

    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        put_frame(out, |out| {
            out.put_i32(0);
            out.put_i32(self.timeout_ms);
            out.put_i64(self.session_id);
            put_buffer(out, &self.password);
            if let Some(read_only) = self.read_only {
                out.put_u8(read_only.into());
            }
        });
    }
}

/// The first part of every later frame of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyHeader {
    /// The number of the request, or one of [`xid`].
    pub xid: i32,
    /// The state of the tree that was answered from.
    pub zxid: i64,
    /// One of [`error_code`]; a body follows only after 0.
    pub error: i32,
}

/// What happened to a node. The C++ client of Mesos aborts its process at `Created` and `Deleted`; it never sets the watches that
/// these answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// It is there now.
    Created,
    /// It is gone.
    Deleted,
    /// Its data have changed.
    DataChanged,
    /// The list of its children has changed.
    ChildrenChanged,
}

impl EventKind {
    const ALL: [EventKind; 4] = [
        EventKind::Created,
        EventKind::Deleted,
        EventKind::DataChanged,
        EventKind::ChildrenChanged,
    ];
}

/// The event of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// To which node.
    pub path: String,
}

/// The connection is up, says every event.
pub(crate) const CONNECTED: i32 = 3;

impl Event {
    /// Appends the frame.
    pub fn encode(&self, out: &mut BytesMut) {
        crate::protocol::encode_event(self.kind, &self.path, -1, out);
    }
}

/// A later frame of a server, as a client reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply<'f> {
    /// The answer to a request, with a body for [`decode_children`] or [`decode_data`].
    Answer(ReplyHeader, &'f [u8]),
    /// An event; `None` if it is about the session and not about a node.
    Event(Option<Event>),
}

impl<'f> Reply<'f> {
    /// Reads the payload of a frame.
    pub fn decode(frame: &'f [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame, "reply");
        let header = ReplyHeader {
            xid: reader.int()?,
            zxid: reader.long()?,
            error: reader.int()?,
        };
        if header.xid != xid::EVENT {
            return Ok(Reply::Answer(header, reader.rest()));
        }
        let kind = reader.int()?;
        let _state = reader.int()?;
        let path = reader.text()?.to_owned();
        let kind = EventKind::ALL.into_iter().find(|known| *known as i32 + 1 == kind);
        Ok(Reply::Event(kind.map(|kind| Event { kind, path })))
    }
}

/// The names in the body of an answer to `GetChildren`.
pub fn decode_children(body: &[u8]) -> Result<Vec<&str>, Malformed> {
    Reader::new(body, "list of children").texts()
}

/// The data in the body of an answer to `GetData`.
pub fn decode_data(body: &[u8]) -> Result<&[u8], Malformed> {
    Reader::new(body, "data of a node").buffer()
}

/// Appends the frame of a reply.
pub(crate) fn put_reply(out: &mut BytesMut, header: ReplyHeader, body: impl FnOnce(&mut BytesMut)) {
    put_frame(out, |out| {
        out.put_i32(header.xid);
        out.put_i64(header.zxid);
        out.put_i32(header.error);
        body(out);
    });
}
