//! The first frame of a client.

use bytes::{BufMut, BytesMut};

use super::Malformed;
use super::frame::put_frame;
use super::wire::{Reader, put_buffer};

/// The first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectRequest {
    /// The newest state of the tree that this client has seen anywhere; 0 for none.
    pub last_zxid_seen: i64,
    /// The session timeout it wishes, in milliseconds.
    pub timeout_ms: i32,
    /// The session it had, or 0 for a new one.
    pub session_id: i64,
    /// Of the session it had.
    pub password: Vec<u8>,
    /// Whether it would take a read-only server. Older clients do not send this, and then must not be sent theirs.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// Reads the payload of the first frame.
    pub fn decode(frame: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(frame, "connect request");
        let _protocol_version = reader.int()?;
        Ok(ConnectRequest {
            last_zxid_seen: reader.long()?,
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
            out.put_i64(self.last_zxid_seen);
            out.put_i32(self.timeout_ms);
            out.put_i64(self.session_id);
            put_buffer(out, &self.password);
            if let Some(read_only) = self.read_only {
                out.put_u8(read_only.into());
            }
        });
    }
}
