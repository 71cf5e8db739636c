//! Takes a client's requests in order: writes go to the log, and reads wait for the writes before them.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BytesMut};
use planted::Bug;
use sha1::{Digest, Sha1};
use tokio::time::Instant;
use zookeeper_tree::{Attachment, Code, Command, Connect, ID_BYTES_MAX};

use super::client::{Client, ClientId, Pending, PendingKind, Phase};
use super::hub::{Hub, Server};
use super::outbox::Waiter;
use super::output::Output;
use crate::codec::{ConnectReply, ConnectRequest, take_frame};
use crate::protocol::{Request, Response};

pub(crate) const PASSWORD_BYTES: usize = 16;
/// A fixed part and the password.
const HANDSHAKE_BYTES_MAX: usize = 256;
/// Requests taken before other connections get the lock.
const REQUESTS_PER_TURN: usize = 256;
/// With so many requests, reads or bytes waiting for a response, no more are taken from a client.
const PENDING_MAX: usize = 2048;
const PENDING_READS_MAX: usize = 32;
const PENDING_BYTES_MAX: usize = 4 << 20;
/// The same for unsent responses.
const UNSENT_BYTES_MAX: usize = 64 << 10;
/// Digest identities of one connection; each write carries them.
const IDENTITIES_MAX: usize = 32;
/// Reads per tick that the rate limit ignores, so that it never delays leader detection.
const FREE_READS: u32 = 4;

/// The buffers of a connection.
#[derive(Default)]
pub(crate) struct Buffers {
    pub(crate) input: BytesMut,
    pub(crate) output: Output,
    /// Follows the output once this master may respond again.
    pub(crate) withheld: Output,
    /// Whether bytes arrived since the last turn.
    pub(crate) has_received: bool,
}

impl Buffers {
    pub(crate) fn unsent(&self) -> usize {
        self.output.remaining() + self.withheld.remaining()
    }
}

/// What a connection does after a turn, besides sending its output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Read,
    /// Lets other connections run.
    Yield,
    /// Waits until responses arrive or are sent.
    Wait,
    Pause(Instant),
    Close,
}

impl Hub {
    /// Takes requests from the input, and moves responses and events to the output.
    pub(crate) fn turn(&mut self, id: ClientId, buffers: &mut Buffers, now: Instant) -> Next {
        self.follow_leader(now);
        let is_new = self
            .clients
            .get(&id)
            .is_some_and(|client| matches!(client.phase, Phase::Accepted(_)));
        if is_new && let Some(text) = buffers.input.first_chunk().and_then(|word| self.answer_word(*word)) {
            buffers.output.append(text.as_bytes().into());
            return Next::Close;
        }
        let (Some(client), server) = (self.clients.get_mut(&id), &mut self.server) else {
            return Next::Close;
        };
        let received = client.received;
        let next = match &mut self.delivery {
            Some(delivery) => delivery.defer(id),
            None => server.take_requests(client, buffers, now).unwrap_or_else(|reason| {
                server.count(super::statistics::Refusal::Malformed);
                server.reject(client, reason);
                Next::Close
            }),
        };
        let is_heard = std::mem::take(&mut buffers.has_received) || client.received > received;
        if is_heard && !Bug::ZkReaderExpires.is_injected() {
            client.heard = server.timers.clock(now);
        }
        let fresh = std::mem::take(&mut client.output);
        if server.timers.may_respond(client, now) {
            buffers.output.append_all(std::mem::take(&mut buffers.withheld));
            buffers.output.append(fresh);
        } else {
            buffers.withheld.append(fresh);
            server.silenced.insert(id);
        }
        server.account(client, buffers);
        server.update_statistics();
        if client.is_closed() { Next::Close } else { next }
    }
}

impl Server {
    /// Errors: why the connection must close.
    fn take_requests(
        &mut self,
        client: &mut Client,
        buffers: &mut Buffers,
        now: Instant,
    ) -> Result<Next, &'static str> {
        if let Phase::Accepted(_) = client.phase {
            let frame = take_frame(&mut buffers.input, HANDSHAKE_BYTES_MAX);
            let request = frame.and_then(|frame| frame.map(|frame| ConnectRequest::decode(&frame)).transpose());
            match request.map_err(|_| "the handshake is malformed; clients with TLS need --zk_tls_port")? {
                Some(request) => self.connect(client, request, now)?,
                None => return Ok(Next::Read),
            }
        }
        for _ in 0..REQUESTS_PER_TURN {
            let is_full = client.pending.len() >= PENDING_MAX
                || client.pending_reads >= PENDING_READS_MAX
                || client.pending_bytes >= PENDING_BYTES_MAX
                || client.output.len() + buffers.unsent() >= UNSENT_BYTES_MAX;
            let Some(attachment) = client
                .attachment()
                .filter(|_| !is_full && !awaits_authentication(client))
            else {
                return Ok(Next::Wait);
            };
            if let Some(until) = client.paused_until.filter(|until| *until > now) {
                return Ok(Next::Pause(until));
            }
            let limit = self.read_only.as_ref().map(|_| crate::codec::FRAME_BYTES_MAX);
            let frame = take_frame(&mut buffers.input, limit.unwrap_or(self.settings.request_bytes_max()));
            let Some(frame) = frame.map_err(|_| "it is too large; see --zk_max_node_bytes")? else {
                return Ok(Next::Read);
            };
            let request = match self.read_only {
                Some(_) => self.screen(client, &frame),
                None => Request::decode(&frame).map(Some),
            };
            client.received += 1;
            if let Some((xid, request)) = request.map_err(|_| "it is malformed")? {
                self.take(client, attachment, (xid, frame.len()), request, now)?;
            }
        }
        Ok(Next::Yield)
    }

    /// The session passes through the log, so this master then has all that the client can have seen of this cluster.
    fn connect(&mut self, client: &mut Client, request: ConnectRequest, now: Instant) -> Result<(), &'static str> {
        if (self.leader.is_none() && self.read_only.is_none()) || (client.is_relayed && self.relay.is_none()) {
            return Err(match request.read_only {
                Some(true) => "this master has no quorum, and read-only mode is not supported",
                _ => "this master has no quorum",
            });
        }
        let mut password = request.password;
        if request.session_id == 0 {
            password = vec![0; PASSWORD_BYTES];
            self.seams.entropy.fill(&mut password);
        }
        let requested = Duration::from_millis(request.timeout_ms.try_into().unwrap_or(0));
        client.timeout = requested.clamp(self.settings.session_timeout_min, self.settings.session_timeout_max);
        let timeout_ms = i32::try_from(client.timeout.as_millis()).unwrap_or(i32::MAX);
        let connect = Connect {
            session: request.session_id,
            password_hash: Sha1::digest(&password).into(),
            timeout_ms: timeout_ms.unsigned_abs(),
            address: client.peer.ip(),
        };
        let session_id = match (&self.read_only, request.session_id) {
            (None, _) => 0,
            (Some(_), 0) => (self.seams.random_u64() >> 1).cast_signed().max(1),
            (Some(_), resumed) => resumed,
        };
        client.received += 1;
        client.phase = Phase::Connecting(ConnectReply {
            timeout_ms,
            session_id,
            password,
            read_only: request.read_only.map(|_| false),
        });
        match self.read_only {
            Some(_) => self.connect_locally(client, request.last_zxid_seen, now),
            None => self.outbox.push(Command::Connect(connect), Waiter::Client(client.id)),
        }
        Ok(())
    }

    fn take(
        &mut self,
        client: &mut Client,
        attachment: Attachment,
        (xid, bytes): (i32, usize),
        request: Request,
        now: Instant,
    ) -> Result<(), &'static str> {
        let who = || client.credentials.clone();
        let (operations, command, kind) = match request {
            Request::Write(operation) if let Some(writer) = self.writer(client, std::slice::from_ref(&operation)) => {
                (1, Command::WriteAs(attachment, writer, operation), PendingKind::Write)
            }
            Request::Multi(all) if let Some(writer) = self.writer(client, &all) => {
                (all.len(), Command::MultiAs(attachment, writer, all), PendingKind::Write)
            }
            Request::Write(operation) => (1, Command::Write(attachment, who(), operation), PendingKind::Write),
            Request::Multi(all) => (all.len(), Command::Multi(attachment, who(), all), PendingKind::Write),
            Request::Sync { path } if Bug::ZkLocalSync.is_injected() => {
                client.respond(xid, self.tree.zxid(), &Response::Path(path));
                return Ok(());
            }
            Request::Sync { path } => (1, Command::Sync, PendingKind::Sync(path)),
            Request::Close => (1, Command::Close(attachment), PendingKind::Close),
            // A ping overtakes writes: they may be waiting for an election, and the client must not give up.
            read if client.pending.is_empty() || read == Request::Ping || Bug::ZkReadOvertakesWrite.is_injected() => {
                self.answer(client, (xid, bytes), &read, now);
                return Ok(());
            }
            read => {
                client.push(Pending {
                    xid,
                    bytes,
                    kind: PendingKind::Read(Box::new(read)),
                });
                return Ok(());
            }
        };
        if self.is_queue_full() {
            return Err("too many writes are waiting for the log");
        }
        if client.pending.back().is_some_and(Pending::is_read) {
            self.outbox.push(Command::View, Waiter::Client(client.id));
        }
        let bytes = bytes.max(command.encoded_len());
        self.outbox.push(command, Waiter::Client(client.id));
        client.push(Pending { xid, bytes, kind });
        self.counters.writes += 1;
        let until = self.pace.write(operations, bytes, now);
        self.pause(client, until, now);
        Ok(())
    }

    /// Answers the reads that no longer wait for a write.
    pub(crate) fn answer_due_reads(&mut self, client: &mut Client, now: Instant) {
        while client.has_read_due() {
            if let Some(Pending {
                xid,
                bytes,
                kind: PendingKind::Read(read),
            }) = client.pop()
            {
                let capacity = client.output.capacity();
                self.answer(client, (xid, bytes), &read, now);
                self.account_responses(client, capacity);
            }
        }
    }

    fn answer(&mut self, client: &mut Client, (xid, bytes): (i32, usize), request: &Request, now: Instant) {
        let before = client.output.len();
        let response = self
            .read(client, request)
            .inspect_err(|code| self.note_error(client, *code));
        let response = response.unwrap_or_else(Response::Error);
        client.respond(xid, self.tree.zxid(), &response);
        if let Response::Error(Code::AUTH_FAILED | Code::UNIMPLEMENTED) = response {
            self.close(client);
        }
        self.counters.reads += u64::from(!matches!(request, Request::Ping));
        if client.free_reads < FREE_READS {
            client.free_reads += 1;
        } else if self.pace.is_busy(now) {
            let visited = match response {
                Response::Number(nodes) => nodes.unsigned_abs() as usize,
                _ => 0,
            };
            let until = self.pace.read(bytes + visited + client.output.len() - before, now);
            self.pause(client, until, now);
        }
    }

    /// A pause also holds back pings, so it ends before the client would give up.
    fn pause(&mut self, client: &mut Client, until: Option<Instant>, now: Instant) {
        if let Some(until) = until {
            client.paused_until = Some(until.min(now + client.timeout / 3));
            self.counters.throttled += 1;
        }
    }

    /// Errors: why authentication failed.
    pub(crate) fn authenticate(&self, client: &mut Client, scheme: &str, secret: &[u8]) -> Result<(), &'static str> {
        match scheme {
            "digest" => {}
            "ip" => return Ok(()),
            _ => return Err("only the authentication schemes digest and ip are supported"),
        }
        let secret = String::from_utf8_lossy(secret);
        let user = secret.split(':').next().unwrap_or_default();
        let digest = format!("{user}:{}", STANDARD.encode(Sha1::digest(secret.as_bytes())));
        let credentials = &mut client.credentials;
        if credentials.digests.iter().any(|known| **known == digest) {
            return Ok(());
        }
        if credentials.digests.len() >= IDENTITIES_MAX || digest.len() > ID_BYTES_MAX {
            return Err("it has too many identities, or the user name is too long");
        }
        credentials.is_superuser |= self.settings.super_digest.as_ref() == Some(&digest);
        credentials.digests.push(digest.into());
        Ok(())
    }
}

/// The writes after an auth request must carry the new identity.
fn awaits_authentication(client: &Client) -> bool {
    let last = client.pending.back().map(|pending| &pending.kind);
    matches!(last, Some(PendingKind::Read(read)) if matches!(**read, Request::Auth { .. }))
}
