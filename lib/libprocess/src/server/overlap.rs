//! Plain requests: each is handled to its end, and the next one meanwhile where the handler allows it ([`Turn`]).
//!
//! Answers leave in the order of the requests. What is no plain request, and large bodies, wait until everything before them is
//! answered. Must never hold more of what a peer sends ahead than [`READ_AHEAD_BYTES`], be it handled already or not.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;

use super::connection::{AnswerTo, Connection, Next, is_plain};
use crate::codec::{ReceivedBody, ReceivedRequest, RequestHead};
use crate::response::HttpResponse;
use crate::service::{HttpRequest, Service};
use crate::turn::Turn;

/// Most bytes read ahead while handlers run: pipelined requests wait in the kernel beyond it.
const READ_AHEAD_BYTES: usize = 64 * 1024;

/// Most requests of one connection that are handled at the same time.
const OVERLAPPING_MAX: usize = 1_024;

/// Requests that are being handled, in the order in which they came.
#[derive(Default)]
struct Overlapping<'a> {
    handling: FuturesOrdered<BoxFuture<'a, HttpResponse>>,
    places: VecDeque<Place>,
    body_bytes: usize,
}

struct Place {
    turn: Turn,
    answer_to: AnswerTo,
    body_bytes: usize,
}

/// What to do next.
enum Step {
    Answer(HttpResponse),
    Begin(RequestHead, Bytes),
}

impl Connection {
    /// Handles a request, and those behind it for as long as one overlaps the next. A handler is never given up.
    pub(super) async fn handle(&mut self, head: RequestHead, body: Bytes, answer_to: AnswerTo) -> Next {
        let service = self.service.clone();
        let mut overlapping = Overlapping::default();
        self.begin(&*service, &mut overlapping, head, body, answer_to);
        loop {
            match poll_fn(|context| self.poll_step(&mut overlapping, context)).await {
                Step::Begin(head, body) => {
                    let answer_to = AnswerTo::new(&head);
                    self.begin(&*service, &mut overlapping, head, body, answer_to);
                }
                Step::Answer(response) => {
                    let Some(place) = overlapping.places.pop_front() else {
                        return Next::Continue;
                    };
                    overlapping.body_bytes -= place.body_bytes;
                    let following = overlapping.places.front();
                    following.inspect(|place| place.turn.becomes_first());
                    let is_last = following.is_none();
                    let next = self.answer_one_of(response, place.answer_to, is_last).await;
                    if is_last || next != Next::Continue {
                        // Nobody can be answered any more, but what was received is carried out.
                        overlapping.places.iter().for_each(|place| place.turn.becomes_first());
                        while overlapping.handling.next().await.is_some() {}
                        return next;
                    }
                }
            }
        }
    }

    fn begin<'a>(
        &self,
        service: &'a dyn Service,
        overlapping: &mut Overlapping<'a>,
        head: RequestHead,
        body: Bytes,
        answer_to: AnswerTo,
    ) {
        let turn = Turn::behind_others();
        if overlapping.places.is_empty() {
            turn.becomes_first();
        }
        let body_bytes = body.len();
        overlapping.body_bytes += body_bytes;
        overlapping.places.push_back(Place {
            turn: turn.clone(),
            answer_to,
            body_bytes,
        });
        overlapping.handling.push_back(service.handle(HttpRequest {
            method: head.method,
            path: head.path,
            query: head.query,
            headers: head.headers,
            body,
            peer: self.peer,
            closed: self.transport.closed.clone(),
            turn,
        }));
    }

    /// Ready when the first request is answered, or the next can begin. Reads ahead meanwhile, so as to notice when the peer goes.
    fn poll_step(&mut self, overlapping: &mut Overlapping<'_>, context: &mut Context<'_>) -> Poll<Step> {
        loop {
            if let Poll::Ready(Some(response)) = overlapping.handling.poll_next_unpin(context) {
                return Poll::Ready(Step::Answer(response));
            }
            if let Some((head, body)) = self.take_overlapping(overlapping) {
                return Poll::Ready(Step::Begin(head, body));
            }
            let mut progress = false;
            let _is_written = self.transport.poll_write(context, &mut progress).is_ready();
            let ahead = self.transport.input.len() + self.decoder.held();
            if self.transport.is_eof || ahead >= READ_AHEAD_BYTES || self.transport.poll_read(context, 0).is_pending() {
                return Poll::Pending;
            }
        }
    }

    /// The next request, if it has come whole and may begin before the last is answered.
    fn take_overlapping(&mut self, overlapping: &Overlapping<'_>) -> Option<(RequestHead, Bytes)> {
        let last = overlapping.places.back()?;
        let may_begin = last.turn.is_passed()
            && last.answer_to.keep_alive
            && overlapping.places.len() < OVERLAPPING_MAX
            && overlapping.body_bytes < READ_AHEAD_BYTES
            && !self.control.is_stopping();
        if !may_begin || self.taken.is_some() {
            return None;
        }
        match self.take_request()? {
            Ok(ReceivedRequest {
                head,
                body: ReceivedBody::Complete(body),
            }) if is_plain(self.gate.as_deref(), &head) && body.len() < READ_AHEAD_BYTES && last.turn.begin_next() => {
                Some((head, body))
            }
            other => {
                self.taken = Some(other);
                None
            }
        }
    }
}
