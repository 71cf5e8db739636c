//! A session of the client on one connection: a request at a time, pings, and the news that the directory has changed.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use seams::{BoxStream, Seams};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use super::SESSION_TIMEOUT;
use crate::codec::{
    ConnectReply, ConnectRequest, Malformed, Reply, ReplyHeader, decode_children, decode_data, error_code, take_frame,
    xid,
};
use crate::protocol::Request;

/// Longest frame of a server, in bytes: its own limit of a node.
const REPLY_BYTES_MAX: usize = 2 << 20;

/// Why a server is of no use now.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{server}: {error}")]
    At { server: String, error: Box<Error> },
    #[error("connection lost: {0}")]
    Io(#[from] io::Error),
    #[error("request timed out")]
    Silent,
    #[error("{0}")]
    Malformed(#[from] Malformed),
    #[error("the server did not open a session")]
    NoSession,
    #[error("the directory does not exist")]
    NoDirectory,
    #[error("the server returned error {0}")]
    Refused(i32),
}

impl Error {
    /// Says which server it was.
    pub(super) fn of(self, server: &str) -> Self {
        Error::At {
            server: server.to_owned(),
            error: Box::new(self),
        }
    }
}

pub(super) struct Connection {
    stream: BoxStream,
    input: BytesMut,
    last_xid: i32,
    zxid: i64,
    /// An event came that nobody was told of yet.
    has_changed: bool,
    /// When something came last.
    heard: Instant,
    patience: Duration,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Connection")
            .field("zxid", &self.zxid)
            .finish_non_exhaustive()
    }
}

impl Connection {
    /// Opens a session at `server`, `host:port`. Callers bound it.
    pub(super) async fn open(seams: &Seams, server: &str, credentials: Option<&str>, zxid: i64) -> Result<Self, Error> {
        let network = seams.unencrypted().network;
        let stream = network.connect(server).await?;
        let mut connection = Connection {
            stream,
            input: BytesMut::new(),
            last_xid: 0,
            zxid,
            has_changed: false,
            heard: Instant::now(),
            patience: SESSION_TIMEOUT,
        };
        let mut out = BytesMut::new();
        ConnectRequest {
            last_zxid_seen: zxid,
            timeout_ms: i32::try_from(SESSION_TIMEOUT.as_millis()).unwrap_or(i32::MAX),
            session_id: 0,
            password: vec![0; 16],
            read_only: Some(false),
        }
        .encode(&mut out);
        connection.stream.write_all(&out).await?;
        let reply = ConnectReply::decode(&connection.frame().await?)?;
        let granted = u64::try_from(reply.timeout_ms).ok().filter(|timeout| *timeout > 0);
        connection.patience = granted.map(Duration::from_millis).ok_or(Error::NoSession)?;
        if let Some(credentials) = credentials {
            let operation = Request::Auth {
                scheme: "digest".to_owned(),
                credentials: credentials.as_bytes().to_vec(),
            };
            let (header, _) = connection.exchange(xid::AUTH, operation).await?;
            if header.error != error_code::OK {
                return Err(Error::Refused(header.error));
            }
        }
        Ok(connection)
    }

    /// The newest state of the tree seen.
    pub(super) fn zxid(&self) -> i64 {
        self.zxid
    }

    /// The names in a directory, with a watch for their next change.
    pub(super) async fn children(&mut self, path: &str) -> Result<Vec<String>, Error> {
        // What changed before this answer is in it.
        self.has_changed = false;
        let operation = Request::GetChildren {
            path: path.to_string(),
            watch: true,
            with_stat: false,
        };
        match self.ask(operation).await? {
            Some(body) => Ok(decode_children(&body)?.into_iter().map(str::to_owned).collect()),
            None => Err(Error::NoDirectory),
        }
    }

    /// The data of a node; `None` if it is not there.
    pub(super) async fn data(&mut self, path: &str) -> Result<Option<Bytes>, Error> {
        let body = self
            .ask(Request::GetData {
                path: path.to_string(),
                watch: false,
            })
            .await?;
        Ok(match body {
            Some(body) => Some(Bytes::copy_from_slice(decode_data(&body)?)),
            None => None,
        })
    }

    /// Waits for an event of a watch, and keeps the session alive meanwhile.
    pub(super) async fn change(&mut self) -> Result<(), Error> {
        while !std::mem::take(&mut self.has_changed) {
            if self.heard.elapsed() >= self.patience * 2 / 3 {
                return Err(Error::Silent);
            }
            match timeout(self.patience / 3, self.frame()).await {
                Ok(frame) => {
                    self.take(&frame?)?;
                }
                Err(_) => self.send(xid::PING, Request::Ping).await?,
            }
        }
        Ok(())
    }

    /// The body of the answer; `None` if there is no such node.
    async fn ask(&mut self, operation: Request) -> Result<Option<Bytes>, Error> {
        self.last_xid = self.last_xid.wrapping_add(1).max(1);
        let (header, body) = self.exchange(self.last_xid, operation).await?;
        match header.error {
            error_code::OK => Ok(Some(body)),
            error_code::NO_NODE => Ok(None),
            error => Err(Error::Refused(error)),
        }
    }

    async fn exchange(&mut self, xid: i32, operation: Request) -> Result<(ReplyHeader, Bytes), Error> {
        self.send(xid, operation).await?;
        let answer = async {
            loop {
                let frame = self.frame().await?;
                if let Some((header, body)) = self.take(&frame)?
                    && header.xid == xid
                {
                    return Ok((header, body));
                }
            }
        };
        timeout(SESSION_TIMEOUT * 2 / 3, answer)
            .await
            .unwrap_or(Err(Error::Silent))
    }

    async fn send(&mut self, xid: i32, operation: Request) -> Result<(), Error> {
        let mut out = BytesMut::new();
        operation.encode(xid, &mut out);
        Ok(self.stream.write_all(&out).await?)
    }

    /// Notes what a frame says; returns an answer.
    fn take(&mut self, frame: &Bytes) -> Result<Option<(ReplyHeader, Bytes)>, Malformed> {
        Ok(match Reply::decode(frame)? {
            Reply::Event(event) => {
                self.has_changed |= event.is_some();
                None
            }
            Reply::Answer(header, body) => {
                self.zxid = self.zxid.max(header.zxid);
                Some((header, frame.slice_ref(body)))
            }
        })
    }

    /// The next frame. Cancel safety: a dropped future loses nothing.
    async fn frame(&mut self) -> Result<Bytes, Error> {
        loop {
            if let Some(frame) = take_frame(&mut self.input, REPLY_BYTES_MAX)? {
                self.heard = Instant::now();
                return Ok(frame);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}
