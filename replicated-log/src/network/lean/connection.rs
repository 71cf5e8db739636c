//! Either end of a connection, with all its calls in one task.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::time::{Instant, Sleep, sleep};
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::failure;
use super::part::{Inbox, Incoming, Part};

const READ_BYTES: usize = 4096;

type Outgoing = BoxStream<'static, Part>;
/// Begins the response to a request. A client has none.
type Respond<'a> = &'a mut dyn FnMut(Request<Body>) -> Option<Outgoing>;

pub(super) struct Connection {
    stream: seams::BoxStream,
    input: BytesMut,
    output: BytesMut,
    calls: BTreeMap<u32, (Inbox, Outgoing)>,
    /// Interval and timeout of pings.
    keepalive: (Duration, Duration),
    timer: Pin<Box<Sleep>>,
    last_read: Instant,
    awaits_pong: bool,
}

impl Connection {
    pub(super) fn new(stream: seams::BoxStream, keepalive: (Duration, Duration)) -> Self {
        Connection {
            stream,
            input: BytesMut::new(),
            output: BytesMut::new(),
            calls: BTreeMap::new(),
            keepalive,
            timer: Box::pin(sleep(keepalive.0)),
            last_read: Instant::now(),
            awaits_pong: false,
        }
    }

    pub(super) fn begin(&mut self, id: u32, inbox: Inbox, outgoing: Outgoing) {
        self.calls.insert(id, (inbox, outgoing));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.calls.is_empty()
    }

    /// Ready when the connection has failed, and its calls have been told.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, respond: Respond<'_>) -> Poll<()> {
        let outcome = self.receive(context, respond).and_then(|()| self.keep_alive(context));
        let Err(error) = outcome.and_then(|()| self.send(context)) else {
            return Poll::Pending;
        };
        // The codes that tonic has for these.
        let code = match error.kind() {
            ErrorKind::TimedOut => Code::Unavailable,
            _ => Code::Unknown,
        };
        for (inbox, _) in self.calls.values() {
            // Its reader may have gone.
            inbox.try_send(Err(failure(code, &error))).ok();
        }
        Poll::Ready(())
    }

    fn receive(&mut self, context: &mut Context<'_>, respond: Respond<'_>) -> io::Result<()> {
        loop {
            self.input.reserve(READ_BYTES);
            match pin!(self.stream.read_buf(&mut self.input)).poll(context)? {
                Poll::Pending => return Ok(()),
                Poll::Ready(0) => return Err(ErrorKind::BrokenPipe.into()),
                Poll::Ready(_) => self.last_read = Instant::now(),
            }
            while let Some(frame) = Part::split_frame(&mut self.input) {
                let (id, part) = Part::decode(frame).ok_or(ErrorKind::InvalidData)?;
                self.take(id, part, respond)?;
            }
        }
    }

    fn take(&mut self, id: u32, part: Part, respond: Respond<'_>) -> io::Result<()> {
        match (part, self.calls.get(&id)) {
            (Part::Ping, _) => Part::Pong.encode(0, &mut self.output),
            (Part::Pong, _) => {
                self.awaits_pong = false;
                self.timer.as_mut().reset(self.last_read + self.keepalive.0);
            }
            (part, Some((inbox, _))) => {
                let is_last = matches!(part, Part::Close(_));
                if inbox.try_send(Ok(part)).is_err() && !inbox.is_closed() {
                    return Err(ErrorKind::OutOfMemory.into());
                }
                if is_last {
                    self.calls.remove(&id);
                }
            }
            (Part::Head(head), None) if !head.0.is_empty() => {
                let (inbox, incoming) = Incoming::new();
                let mut request = Request::post(head.0)
                    .body(Body::new(incoming))
                    .map_err(io::Error::other)?;
                *request.headers_mut() = head.1;
                self.begin(id, inbox, respond(request).ok_or(ErrorKind::InvalidData)?);
            }
            // This end has closed that call.
            (_, None) => {}
        }
        Ok(())
    }

    fn keep_alive(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while self.timer.as_mut().poll(context).is_ready() {
            if self.awaits_pong {
                return Err(ErrorKind::TimedOut.into());
            }
            let (now, mut due) = (Instant::now(), self.last_read + self.keepalive.0);
            if due <= now {
                Part::Ping.encode(0, &mut self.output);
                (self.awaits_pong, due) = (true, now + self.keepalive.1);
            }
            self.timer.as_mut().reset(due);
        }
        Ok(())
    }

    fn send(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.calls.retain(|id, (_, outgoing)| {
            while let Poll::Ready(Some(part)) = outgoing.poll_next_unpin(context) {
                part.encode(*id, &mut self.output);
                if matches!(part, Part::Close(_)) {
                    return false;
                }
            }
            true
        });
        while !self.output.is_empty()
            && let Poll::Ready(written) = Pin::new(&mut self.stream).poll_write(context, &self.output)?
        {
            self.output.advance(written);
        }
        Ok(())
    }
}
