//! One connection of a session.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use seams::{BoxStream, Network};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::{Instant, sleep_until, timeout};

use crate::request::{put_buffer, put_frame};
use crate::response::Reader;
use crate::{Code, Request, Response};

/// Enough for the names of a few million children.
const FRAME_BYTES_MAX: usize = 256 << 20;
const READ_BYTES: usize = 16 << 10;

const XID_EVENT: i32 = -1;
const XID_PING: i32 = -2;
const XID_AUTH: i32 = -4;
const XID_SET_WATCHES: i32 = -8;

/// The reason that a connection ended. The outcome of its unanswered requests is unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The network failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The server closed the connection.
    #[error("the server closed the connection")]
    Closed,
    /// The server was silent for too long.
    #[error("the server does not respond")]
    Timeout,
    /// The session cannot be resumed.
    #[error("the session has expired")]
    Expired,
    /// The server violated the protocol.
    #[error("the server does not follow the ZooKeeper protocol: it sent {0}")]
    Protocol(&'static str),
}

/// The state that a client carries from one connection to the next.
#[derive(Clone)]
pub struct Session {
    /// 0 until the session is established.
    pub id: i64,
    /// The requested timeout, and later the negotiated one.
    pub timeout: Duration,
    /// The highest zxid of a reply.
    pub last_zxid: i64,
    password: Vec<u8>,
}

impl Session {
    /// A session that [`Connection::open`] will create.
    pub fn new(timeout: Duration) -> Session {
        Session {
            id: 0,
            timeout,
            last_zxid: 0,
            password: vec![0; 16],
        }
    }
}

/// A message from the server.
#[derive(Debug)]
pub enum Incoming {
    /// The reply to the oldest unanswered request.
    Reply(Result<Response, Code>),
    /// A watch on this path was triggered.
    Event(String),
}

/// A connection. It sends requests and pings only while [`Connection::receive`] is polled.
pub struct Connection {
    reader: ReadHalf<BoxStream>,
    writer: WriteHalf<BoxStream>,
    input: BytesMut,
    output: BytesMut,
    session: Session,
    /// Xid and opcode of each unanswered request.
    pending: VecDeque<(i32, i32)>,
    last_xid: i32,
    sent_at: Instant,
    heard_at: Instant,
}

impl Connection {
    /// Creates or resumes `session` at `address`, within a third of its timeout.
    pub async fn open(network: &dyn Network, address: &str, session: &Session) -> Result<Connection, Error> {
        let opening = async {
            let (reader, writer) = tokio::io::split(network.connect(address).await?);
            let mut connection = Connection {
                reader,
                writer,
                input: BytesMut::new(),
                output: BytesMut::new(),
                session: session.clone(),
                pending: VecDeque::new(),
                last_xid: 0,
                sent_at: Instant::now(),
                heard_at: Instant::now(),
            };
            connection.handshake().await?;
            Ok(connection)
        };
        timeout(session.timeout / 3, opening).await.or(Err(Error::Timeout))?
    }

    async fn handshake(&mut self) -> Result<(), Error> {
        put_frame(&mut self.output, |out| {
            out.put_i32(0);
            out.put_i64(self.session.last_zxid);
            out.put_i32(self.session.timeout.as_millis().try_into().unwrap_or(i32::MAX));
            out.put_i64(self.session.id);
            put_buffer(out, Some(&self.session.password));
            out.put_u8(0);
        });
        let frame = self.frame().await?;
        let mut reader = Reader(&frame);
        let (_protocol, timeout_ms) = (reader.int()?, reader.int()?);
        if timeout_ms <= 0 {
            return Err(Error::Expired);
        }
        self.session.timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
        self.session.id = reader.long()?;
        self.session.password = reader.buffer()?.unwrap_or_default();
        Ok(())
    }

    /// The session, to resume it elsewhere.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Queues a request. Servers answer [`Request::Digest`] out of order, so send it when no other request is pending.
    pub fn send(&mut self, request: &Request<'_>) {
        let xid = match request {
            Request::Ping => XID_PING,
            Request::Digest(_) => XID_AUTH,
            Request::SetWatches { .. } => XID_SET_WATCHES,
            _ => {
                self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
                self.last_xid
            }
        };
        put_frame(&mut self.output, |out| {
            out.put_i32(xid);
            out.put_i32(request.opcode());
            request.put_body(out);
        });
        if xid != XID_PING {
            self.pending.push_back((xid, request.opcode()));
        }
        self.sent_at = Instant::now();
    }

    /// Waits for the next reply or event. Cancel safe.
    pub async fn receive(&mut self) -> Result<Incoming, Error> {
        loop {
            let frame = self.frame().await?;
            let mut reader = Reader(&frame);
            let (xid, zxid, code) = (reader.int()?, reader.long()?, reader.int()?);
            if xid == XID_PING {
                continue;
            }
            if xid == XID_EVENT {
                let (_type, _state) = (reader.int()?, reader.int()?);
                return Ok(Incoming::Event(reader.text()?));
            }
            let oldest = self.pending.pop_front().filter(|(expected, _)| *expected == xid);
            let (_, opcode) = oldest.ok_or(Error::Protocol("a reply out of order"))?;
            self.session.last_zxid = self.session.last_zxid.max(zxid);
            return Ok(Incoming::Reply(match code {
                0 => reader.response(opcode)?,
                code => Err(Code(code)),
            }));
        }
    }

    /// Reads while it writes: a server stops reading from a client that does not take its replies.
    async fn frame(&mut self) -> Result<BytesMut, Error> {
        loop {
            if let Some(length) = self
                .input
                .first_chunk()
                .map(|bytes| u32::from_be_bytes(*bytes) as usize)
            {
                if length > FRAME_BYTES_MAX {
                    return Err(Error::Protocol("an oversized frame"));
                }
                if self.input.len() >= 4 + length {
                    self.input.advance(4);
                    return Ok(self.input.split_to(length));
                }
            }
            self.input.reserve(READ_BYTES);
            // The intervals of ZooKeeper's own clients.
            let third = self.session.timeout / 3;
            tokio::select! {
                biased;
                written = self.writer.write_buf(&mut self.output), if !self.output.is_empty() => {
                    if written? == 0 {
                        return Err(Error::Closed);
                    }
                }
                read = self.reader.read_buf(&mut self.input) => match read? {
                    0 => return Err(Error::Closed),
                    _ => self.heard_at = Instant::now(),
                },
                () = sleep_until(self.heard_at + 2 * third) => return Err(Error::Timeout),
                () = sleep_until(self.sent_at + third) => self.send(&Request::Ping),
            }
        }
    }
}
