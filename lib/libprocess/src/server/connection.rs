//! One connection: requests in, answers out, in order.
//!
//! Everything happens in one task, so nothing is locked. While a handler or a stream runs, the task keeps reading, in order
//! to notice at once that the peer has closed; it never abandons a handler for that. A message is delivered before its
//! `202` is even queued, and a failed write never stops the requests that were already received.
//!
//! ```text
//! read ─► RequestDecoder ─┬─ malformed ───────────► close unanswered
//!                         ├─ message ► deliver ───► 202 (written together with others that are ready)
//!                         ├─ plain   ► handle ────► answer, or stream (overlap.rs, stream.rs, written.rs)
//!                         └─ streamed body (upload.rs)
//! ```

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;

use bytes::{BufMut, Bytes};
use seams::{Blocking, BoxStream, Clock, Gate, Seams};
use tokio::time::Instant;
use tracing::debug;

use super::control::Control;
use super::held::{Budget, NoRoom, Share};
use super::transport::Transport;
use super::written::{self, Begun};
use crate::codec::{Malformed, ReceivedBody, ReceivedRequest, RequestDecoder, RequestHead};
use crate::date::DateCache;
use crate::gzip::{self, InflateError};
use crate::limits::Limits;
use crate::message;
use crate::response::{Body, BodySource, BodyWriter, HttpResponse, write_field};
use crate::service::{Message, Service};

/// Most bytes of answers to messages that wait for a peer which does not read them, before no further message is taken.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;

pub(super) struct Connection {
    pub(super) transport: Transport,
    pub(super) control: Arc<Control>,
    pub(super) limits: Limits,
    pub(super) decoder: RequestDecoder,
    /// Taken off the input while those before were being handled.
    pub(super) taken: Option<Result<ReceivedRequest, Malformed>>,
    /// Of the body that is being received.
    share: Share,
    pub(super) peer: SocketAddr,
    /// Of a port without authentication.
    pub(super) gate: Option<Arc<Gate>>,
    pub(super) service: Arc<dyn Service>,
    clock: Arc<dyn Clock>,
    pub(super) blocking: Blocking,
    date: DateCache,
    /// When the first byte of the request that is being received arrived.
    request_began: Option<Instant>,
}

/// What becomes of the connection after an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The next request.
    Continue,
    /// A close that lets the answer arrive.
    Close,
    /// An immediate close.
    Abort,
}

/// What the head of an answer says of its body.
#[derive(Clone, Copy)]
enum Length {
    Bytes(usize),
    Chunked,
}

/// What an answer depends on besides itself.
pub(super) struct AnswerTo {
    is_head: bool,
    is_old: bool,
    pub(super) keep_alive: bool,
    accepts_gzip: bool,
}

impl AnswerTo {
    pub(super) fn new(head: &RequestHead) -> Self {
        AnswerTo {
            is_head: head.method == "HEAD",
            is_old: head.is_old,
            keep_alive: head.keep_alive,
            accepts_gzip: gzip::is_accepted(head.headers.get("Accept-Encoding")),
        }
    }
}

impl Connection {
    pub(super) fn new(
        stream: BoxStream,
        peer: SocketAddr,
        limits: Limits,
        seams: &Seams,
        service: Arc<dyn Service>,
        control: Arc<Control>,
        bodies: Arc<Budget>,
    ) -> Self {
        Connection {
            transport: Transport::new(stream),
            control,
            limits,
            decoder: RequestDecoder::new(limits.max_header_bytes, limits.max_body_bytes),
            taken: None,
            share: Share::new(bodies),
            peer,
            gate: None,
            service,
            clock: seams.clock.clone(),
            blocking: seams.blocking,
            date: DateCache::default(),
            request_began: None,
        }
    }

    /// Serves the connection to its end.
    pub(super) async fn run(mut self) {
        let next = self.serve_requests().await;
        self.transport.flush(self.limits.write_stall_timeout).await;
        if next != Next::Abort {
            self.transport.close(next == Next::Close).await;
        }
    }

    async fn serve_requests(&mut self) -> Next {
        loop {
            match self.taken.take().or_else(|| self.take_request()) {
                Some(Err(error @ Malformed::HeadTooLong { .. })) => return self.refuse(431, error.to_string()).await,
                Some(Err(error)) => {
                    debug!(peer = %self.peer, %error, "closing a connection without a response");
                    return Next::Abort;
                }
                Some(Ok(request)) => {
                    let next = self.serve(request).await;
                    if next != Next::Continue {
                        return next;
                    }
                }
                None if self.transport.is_eof => return Next::Continue,
                None => {
                    let received = self.transport.input.len() + self.decoder.held();
                    if let Err(no_room) = self.share.grow_to(received) {
                        return self.refuse(503, no_room.to_string()).await;
                    }
                    if !self.receive().await {
                        return Next::Continue;
                    }
                }
            }
        }
    }

    /// The next request, as soon as it has come whole.
    pub(super) fn take_request(&mut self) -> Option<Result<ReceivedRequest, Malformed>> {
        let service = &self.service;
        let is_streamed = |head: &RequestHead| service.streams_body(head.method, &head.path, &head.headers);
        let taken = self.decoder.decode_unless(&mut self.transport.input, is_streamed);
        let taken = taken.transpose()?;
        if taken.is_ok() {
            self.request_began = None;
            self.control.asked();
            self.transport.closed.begin_request();
        }
        Some(taken)
    }

    /// Waits for more input while answers go out. False if the connection is to end: it is idle and the server stops, or
    /// the peer began a request and does not finish it.
    async fn receive(&mut self) -> bool {
        let is_idle = self.transport.input.is_empty() && !self.decoder.is_in_body();
        if is_idle {
            self.transport.input = bytes::BytesMut::new();
            self.request_began = None;
        }
        let awaited = self.decoder.awaited(self.transport.input.len());
        let (transport, control) = (&mut self.transport, &self.control);
        let receiving = poll_fn(|context| {
            if control.poll_is_stopping(context) && is_idle {
                return Poll::Ready(false);
            }
            let mut progress = false;
            // Whether output is left does not matter here: it goes out while input is awaited.
            let _is_written = transport.poll_write(context, &mut progress).is_ready();
            transport.poll_read(context, awaited).map(|()| true)
        });
        if is_idle {
            return receiving.await;
        }
        let began = *self.request_began.get_or_insert_with(Instant::now);
        let limit = if self.decoder.is_in_body() {
            self.limits.body_timeout
        } else {
            self.limits.head_timeout
        };
        match tokio::time::timeout_at(began + limit, receiving).await {
            Ok(is_going_on) => is_going_on,
            Err(_) => {
                debug!(peer = %self.peer, ?limit, "closing a connection: its request timed out");
                false
            }
        }
    }

    /// Answers a request that is rejected half received.
    async fn refuse(&mut self, status: u16, reason: String) -> Next {
        debug!(peer = %self.peer, reason, "rejecting a request");
        self.transport.input = bytes::BytesMut::new();
        self.decoder = RequestDecoder::new(self.limits.max_header_bytes, self.limits.max_body_bytes);
        self.share.release();
        let answer_to = AnswerTo {
            is_head: false,
            is_old: false,
            keep_alive: false,
            accepts_gzip: false,
        };
        self.answer(HttpResponse::text(status, reason), answer_to).await
    }

    async fn serve(&mut self, request: ReceivedRequest) -> Next {
        let ReceivedRequest { head, body } = request;
        if let Some(reason) = reject_host(self.gate.as_deref(), &head) {
            return self.refuse(403, reason).await;
        }
        let answer_to = AnswerTo::new(&head);
        if body == ReceivedBody::Streamed {
            self.share.release();
            let (response, is_complete) = self.handle_streamed(head).await;
            let keep_alive = is_complete && answer_to.keep_alive;
            return self
                .answer(
                    response,
                    AnswerTo {
                        keep_alive,
                        ..answer_to
                    },
                )
                .await;
        }
        let body = match take_body(self.blocking, self.limits.max_body_bytes, &mut self.share, &head, body).await {
            Ok(body) => body,
            Err(response) => {
                let is_readable = !matches!(response.status, 413 | 503);
                let next = self.answer(
                    response,
                    AnswerTo {
                        keep_alive: is_readable && answer_to.keep_alive,
                        ..answer_to
                    },
                );
                return next.await;
            }
        };
        if !head.path.starts_with('/') {
            return self
                .answer(
                    HttpResponse::text(400, "Request URL path must start with '/'"),
                    answer_to,
                )
                .await;
        }
        if head.path.contains("/..") {
            return self.answer(HttpResponse::status(404), answer_to).await;
        }
        if message::is_message(&head) {
            return self.serve_message(&head, body, answer_to).await;
        }
        if !message::has_decodable_actor(&head.path) {
            return self.answer(HttpResponse::status(404), answer_to).await;
        }
        self.handle(head, body, answer_to).await
    }

    async fn serve_message(&mut self, head: &RequestHead, body: Bytes, answer_to: AnswerTo) -> Next {
        let (to, name) = match message::target(&head.path) {
            Ok(target) => target,
            Err(error) => {
                let text = format!("Failed to decode URL path: {error}");
                return self.answer(HttpResponse::text(500, text), answer_to).await;
            }
        };
        if !self.service.knows_actor(&to) {
            return self.answer(HttpResponse::status(404), answer_to).await;
        }
        let from = message::sender(head);
        if self.limits.requires_peer_address
            && let Some(refusal) = message::forged_address(from.as_ref(), self.peer)
        {
            return self.answer(HttpResponse::text(400, refusal), answer_to).await;
        }
        let message = Message {
            from,
            to,
            name: name.to_owned(),
            body,
            peer: self.peer,
        };
        self.service.deliver_with_token(message, message::token(head)).await;
        if !message::wants_response(head) && answer_to.keep_alive && !self.control.is_stopping() {
            return Next::Continue;
        }
        self.answer(HttpResponse::new(202), answer_to).await
    }

    /// Queues or sends an answer behind which there is nothing to answer yet.
    async fn answer(&mut self, response: HttpResponse, answer_to: AnswerTo) -> Next {
        self.answer_one_of(response, answer_to, true).await
    }

    /// Queues or sends an answer; only the last one can end the connection.
    pub(super) async fn answer_one_of(
        &mut self,
        mut response: HttpResponse,
        answer_to: AnswerTo,
        is_last: bool,
    ) -> Next {
        let keep_alive = answer_to.keep_alive && !(is_last && self.control.is_stopping());
        let next = if keep_alive { Next::Continue } else { Next::Close };
        let mut held = None;
        let body = match std::mem::replace(&mut response.body, Body::Empty) {
            Body::Empty => Bytes::new(),
            Body::Full(body) => body,
            Body::Stream(_) | Body::AbortableStream(_) if answer_to.is_head => {
                self.put_head(&response, Length::Chunked, keep_alive, &answer_to);
                self.transport.flush(self.limits.write_stall_timeout).await;
                return next;
            }
            Body::Stream(chunks) => {
                self.put_head(&response, Length::Chunked, keep_alive, &answer_to);
                return self.stream(chunks, self.service.aborts_on_stop(&response), next).await;
            }
            Body::AbortableStream(chunks) => {
                self.put_head(&response, Length::Chunked, keep_alive, &answer_to);
                return self.stream(chunks, self.service.aborts_on_stop(&response), next).await;
            }
            Body::Written(BodyWriter(BodySource::File(file, length))) => {
                self.put_head(&response, Length::Bytes(length), keep_alive, &answer_to);
                self.transport.flush(self.limits.write_stall_timeout).await;
                let length = if answer_to.is_head { 0 } else { length };
                return self.send_file(file, length, next).await;
            }
            Body::Written(BodyWriter(BodySource::Function(writer, guard))) => {
                // HTTP/1.0 knows no chunks, and HEAD asks for the length.
                let may_chunk = !answer_to.is_old && !answer_to.is_head;
                match written::begin(self.blocking, writer, may_chunk, answer_to.accepts_gzip).await {
                    Ok(Begun::Whole(body)) => {
                        held = Some(guard);
                        body
                    }
                    Ok(Begun::Long(chunks)) => {
                        if answer_to.accepts_gzip {
                            response = response.header("Content-Encoding", "gzip");
                        }
                        self.put_head(&response, Length::Chunked, keep_alive, &answer_to);
                        return self.send_chunks(chunks, guard, next).await;
                    }
                    Err(error) => {
                        let is_busy = error.kind() == std::io::ErrorKind::ResourceBusy;
                        response = HttpResponse::status(if is_busy { 503 } else { 500 });
                        format!("cannot write the response: {error}").into()
                    }
                }
            }
        };
        let body = compressed(self.blocking, body, &mut response, &answer_to).await;
        drop(held);
        self.put_head(&response, Length::Bytes(body.len()), keep_alive, &answer_to);
        if !answer_to.is_head {
            self.transport.put_body(body);
        }
        if self.transport.output.len() > OUTPUT_BYTES_MAX || self.transport.has_tail() {
            self.transport.flush(self.limits.write_stall_timeout).await;
        }
        next
    }

    fn put_head(&mut self, response: &HttpResponse, length: Length, keep_alive: bool, answer_to: &AnswerTo) {
        let date = self.date.at(self.clock.now_micros());
        let out = &mut self.transport.output;
        response.write_head(date, out);
        if !keep_alive {
            write_field("Connection", "close", out);
        } else if answer_to.is_old {
            write_field("Connection", "keep-alive", out);
        }
        match length {
            Length::Bytes(0) if matches!(response.status, 204 | 304) => {}
            Length::Bytes(0) => write_field("Content-Length", "0", out),
            Length::Bytes(bytes) => write_field("Content-Length", &bytes.to_string(), out),
            Length::Chunked => write_field("Transfer-Encoding", "chunked", out),
        }
        out.put_slice(b"\r\n");
    }
}

fn reject_host(gate: Option<&Gate>, head: &RequestHead) -> Option<String> {
    gate?.reject_host(head.headers.get("Host"))
}

/// Whether a request with this head goes to the service as it is: it is no message, and needs no refusal and no inflating.
pub(super) fn is_plain(gate: Option<&Gate>, head: &RequestHead) -> bool {
    reject_host(gate, head).is_none()
        && head.path.starts_with('/')
        && !head.path.contains("/..")
        && !message::is_message(head)
        && message::has_decodable_actor(&head.path)
        && !head.headers.contains("Content-Encoding")
}

/// The body as the service sees it, or the answer that refuses it.
async fn take_body(
    blocking: Blocking,
    limit: usize,
    share: &mut Share,
    head: &RequestHead,
    body: ReceivedBody,
) -> Result<Bytes, HttpResponse> {
    let undecodable = || HttpResponse::text(500, "failed to decode body");
    let crowded = |no_room: NoRoom| HttpResponse::text(503, no_room.to_string());
    let body = match body {
        ReceivedBody::Complete(body) => share.hold(body).map_err(crowded)?,
        ReceivedBody::Undecodable | ReceivedBody::Streamed => {
            share.release();
            return Err(undecodable());
        }
        ReceivedBody::TooLarge { bytes } => {
            return Err(HttpResponse::text(
                413,
                format!("body of {bytes} bytes exceeds the limit of {limit} bytes"),
            ));
        }
    };
    if !head
        .headers
        .get("Content-Encoding")
        .is_some_and(|coding| coding.eq_ignore_ascii_case("gzip"))
    {
        return Ok(body);
    }
    let length = body.len();
    let inflated = gzip::inflate(blocking, body, limit, share.beside()).await;
    inflated.map_err(|error| match error {
        InflateError::NotGzip => undecodable(),
        InflateError::NoRoom(no_room) => crowded(no_room),
        InflateError::TooLarge => HttpResponse::text(
            413,
            format!("body of {length} bytes inflates beyond the limit of {limit} bytes"),
        ),
    })
}

/// The body compressed, if it is worth it and allowed; the header field is added then.
async fn compressed(blocking: Blocking, body: Bytes, response: &mut HttpResponse, answer_to: &AnswerTo) -> Bytes {
    let is_wanted = answer_to.accepts_gzip
        && !answer_to.is_head
        && body.len() >= gzip::COMPRESS_BYTES_MIN
        && !response.has_header("Content-Encoding");
    if !is_wanted {
        return body;
    }
    match gzip::compress(blocking, body.clone()).await {
        Some(smaller) => {
            response.headers.push(("Content-Encoding".into(), "gzip".to_owned()));
            smaller
        }
        None => body,
    }
}
