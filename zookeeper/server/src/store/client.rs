//! What the hub knows about one connection.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::codec::ConnectReply;
use crate::protocol::{Request, Response};
use bytes::BytesMut;
use tokio::sync::Notify;
use tokio::time::Instant;
use zookeeper_tree::{Attachment, Credentials, Tenant};

/// Identifies a connection on this master.
pub(crate) type ClientId = u64;

/// Unsent bytes at which a client is disconnected. Only events and pipelined reads can pile up like this.
pub(crate) const OUTPUT_BYTES_MAX: usize = 64 << 20;

pub(crate) struct Client {
    pub(crate) id: ClientId,
    pub(crate) peer: SocketAddr,
    /// It has connected to the relay's port.
    pub(crate) is_relayed: bool,
    pub(crate) phase: Phase,
    pub(crate) credentials: Credentials,
    /// `None` at a port that admits clients without an identity.
    pub(crate) tenant: Option<Tenant>,
    pub(crate) timeout: Duration,
    /// When it last sent anything, by the clock of [`Timers`](crate::store::expiry::Timers).
    pub(crate) heard: Duration,
    /// Requests without a response, in order.
    pub(crate) pending: VecDeque<Pending>,
    pub(crate) pending_bytes: usize,
    pub(crate) pending_reads: usize,
    /// Responses and events, in order.
    pub(crate) output: BytesMut,
    /// The size of its buffers after its last turn.
    pub(crate) buffered: usize,
    /// The bytes of the events that it has been given since then.
    pub(crate) fresh_events: usize,
    pub(crate) paused_until: Option<Instant>,
    /// Reads that the rate limit has not counted since the last tick.
    pub(crate) free_reads: u32,
    pub(crate) received: u64,
    pub(crate) sent: u64,
    /// The xid and zxid of its last response, other than to a ping.
    pub(crate) last_response: (i32, i64),
    pub(crate) wake: Arc<Notify>,
}

pub(crate) enum Phase {
    /// Waits for the first frame, since then.
    Accepted(Instant),
    /// Waits for its session; the reply lacks only the id.
    Connecting(ConnectReply),
    Connected(Attachment),
    /// Only the remaining output is sent.
    Closed,
}

pub(crate) struct Pending {
    pub(crate) xid: i32,
    pub(crate) bytes: usize,
    pub(crate) kind: PendingKind,
}

pub(crate) enum PendingKind {
    Write,
    Sync(String),
    Close,
    /// Answered locally once the requests before it are.
    Read(Box<Request>),
}

impl Pending {
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.kind, PendingKind::Read(_))
    }
}

impl Client {
    pub(crate) fn new(id: ClientId, peer: SocketAddr, wake: Arc<Notify>) -> Client {
        Client {
            id,
            peer,
            is_relayed: false,
            phase: Phase::Accepted(Instant::now()),
            credentials: Credentials {
                address: Some(peer.ip()),
                ..Credentials::default()
            },
            tenant: None,
            timeout: Duration::ZERO,
            heard: Duration::ZERO,
            pending: VecDeque::new(),
            pending_bytes: 0,
            pending_reads: 0,
            output: BytesMut::new(),
            buffered: 0,
            fresh_events: 0,
            paused_until: None,
            free_reads: 0,
            received: 0,
            sent: 0,
            last_response: (0, -1),
            wake,
        }
    }

    pub(crate) fn attachment(&self) -> Option<Attachment> {
        match self.phase {
            Phase::Connected(attachment) => Some(attachment),
            _ => None,
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed)
    }

    /// Appends a frame. After a dropped frame nothing else is sent, so the client never misses one unknowingly.
    pub(crate) fn send(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        if !self.is_closed() && self.output.len() <= OUTPUT_BYTES_MAX {
            encode(&mut self.output);
            self.sent += 1;
        }
    }

    pub(crate) fn respond(&mut self, xid: i32, zxid: i64, response: &Response) {
        if xid >= 0 {
            self.last_response = (xid, zxid);
        }
        self.send(|out| response.encode(xid, zxid, out));
    }

    pub(crate) fn push(&mut self, pending: Pending) {
        self.pending_bytes += pending.bytes;
        self.pending_reads += usize::from(pending.is_read());
        self.pending.push_back(pending);
    }

    pub(crate) fn pop(&mut self) -> Option<Pending> {
        let pending = self.pending.pop_front()?;
        self.pending_bytes -= pending.bytes;
        self.pending_reads -= usize::from(pending.is_read());
        Some(pending)
    }

    pub(crate) fn has_read_due(&self) -> bool {
        self.pending.front().is_some_and(Pending::is_read)
    }
}
