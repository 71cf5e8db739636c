//! One connection of a session.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use seams::{BoxStream, Network};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::time::{Instant, sleep_until, timeout};

use super::{Call, Code, Response};
use crate::codec::{ConnectReply, ConnectRequest, Malformed, Reply, take_frame, xid};
use crate::protocol::{self, Request};

/// Enough for the names of a few million children.
const FRAME_BYTES_MAX: usize = 256 << 20;
const READ_BYTES: usize = 16 << 10;

const XID_SET_WATCHES: i32 = -8;

/// The reason that a connection ended. The outcome of its unanswered requests is unknown.
#[derive(Debug, thiserror::Error)]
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
    #[error("the server does not follow the ZooKeeper protocol: it sent a {0}")]
    Protocol(#[from] Malformed),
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
    /// Each unanswered request, with its xid.
    pending: VecDeque<(i32, Request)>,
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
        let request = ConnectRequest {
            last_zxid_seen: self.session.last_zxid,
            timeout_ms: self.session.timeout.as_millis().try_into().unwrap_or(i32::MAX),
            session_id: self.session.id,
            password: self.session.password.clone(),
            read_only: Some(false),
        };
        request.encode(&mut self.output);
        let reply = ConnectReply::decode(&self.frame().await?)?;
        if reply.timeout_ms <= 0 {
            return Err(Error::Expired);
        }
        self.session.timeout = Duration::from_millis(reply.timeout_ms.unsigned_abs().into());
        (self.session.id, self.session.password) = (reply.session_id, reply.password);
        Ok(())
    }

    /// The session, to resume it elsewhere.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// Queues a request. Servers answer [`Call::Digest`] out of order, so send it when no other request is pending.
    pub fn send(&mut self, call: &Call<'_>) {
        let xid = match call {
            Call::Ping => xid::PING,
            Call::Digest(_) => xid::AUTH,
            Call::SetWatches { .. } => XID_SET_WATCHES,
            _ => {
                self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
                self.last_xid
            }
        };
        let request = call.request();
        request.encode(xid, &mut self.output);
        if xid != xid::PING {
            self.pending.push_back((xid, request));
        }
        self.sent_at = Instant::now();
    }

    /// Waits for the next reply or event. Cancel safe.
    pub async fn receive(&mut self) -> Result<Incoming, Error> {
        loop {
            let frame = self.frame().await?;
            let (header, body) = match Reply::decode(&frame)? {
                Reply::Event(Some(event)) => return Ok(Incoming::Event(event.path)),
                Reply::Answer(header, body) if header.xid != xid::PING => (header, body),
                _ => continue,
            };
            let oldest = self.pending.pop_front().filter(|(expected, _)| *expected == header.xid);
            let (_, request) = oldest.ok_or(Malformed("order of replies"))?;
            self.session.last_zxid = self.session.last_zxid.max(header.zxid);
            return Ok(Incoming::Reply(match Code(header.error) {
                Code::OK => Response::default().with(protocol::Response::decode(&request, body)?),
                code => Err(code),
            }));
        }
    }

    /// Reads while it writes: a server stops reading from a client that does not take its replies.
    async fn frame(&mut self) -> Result<Bytes, Error> {
        loop {
            if let Some(frame) = take_frame(&mut self.input, FRAME_BYTES_MAX)? {
                return Ok(frame);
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
                () = sleep_until(self.sent_at + third) => self.send(&Call::Ping),
            }
        }
    }
}
