//! Requests whose bodies are handed on as they arrive, e.g. the input of somebody at a terminal.
//!
//! A body may last for hours, so there is no limit on its time; a handler that does not read makes its peer wait. Must never
//! hold more of a body than a few pieces.

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::sync::mpsc;
use tracing::debug;

use super::connection::Connection;
use super::transport::Transport;
use crate::codec::{BodyPieces, RequestHead, Taken};
use crate::response::HttpResponse;
use crate::service::{BodyBroken, BodyStream, HttpRequest};
use crate::turn::Turn;

/// Pieces of a body that wait for its handler.
const PIECES_MAX: usize = 4;

type Next = Result<Bytes, BodyBroken>;

impl Connection {
    /// Runs the handler to its end; also tells whether the whole body was received, so that another request can follow.
    pub(super) async fn handle_streamed(&mut self, head: RequestHead) -> (HttpResponse, bool) {
        if head.headers.contains("Content-Encoding") {
            let text = "A streamed request body must not be encoded";
            return (HttpResponse::text(415, text), false);
        }
        let mut pieces = BodyPieces::of_request(head.body_length);
        let (sender, receiver) = mpsc::channel(PIECES_MAX);
        let request = HttpRequest {
            method: head.method,
            path: head.path,
            query: head.query,
            headers: head.headers,
            body: Bytes::new(),
            peer: self.peer,
            closed: self.transport.closed.clone(),
            turn: Turn::default(),
        };
        let service = self.service.clone();
        let mut handling = service.handle_stream(request, BodyStream::new(receiver));
        // Dropped at the end of the body, which tells the handler.
        let mut sender = Some(sender);
        let mut waiting: Option<Next> = None;
        let mut is_complete = false;
        let mut revoked = std::pin::pin!(self.transport.closed.clone().revoked().fuse());
        loop {
            tokio::select! {
                biased;
                response = &mut handling => return (response, is_complete),
                () = &mut revoked => waiting = Some(Err(BodyBroken)),
                next = next_piece(&mut self.transport, &mut pieces), if sender.is_some() && waiting.is_none() => match next {
                    Some(next) => waiting = Some(next),
                    None => {
                        is_complete = true;
                        sender = None;
                    }
                },
                is_read = hand_over(sender.as_ref(), &mut waiting), if waiting.is_some() => {
                    if !is_read {
                        sender = None;
                        waiting = None;
                    }
                }
            }
        }
    }
}

/// The next piece of a body, or `None` at its end. Cancel safety: a dropped future loses nothing.
async fn next_piece(transport: &mut Transport, pieces: &mut BodyPieces) -> Option<Next> {
    loop {
        match pieces.take(&mut transport.input) {
            Ok(Taken::Piece(piece)) => return Some(Ok(piece)),
            Ok(Taken::End) => return None,
            Ok(Taken::Nothing) if transport.is_eof => return Some(Err(BodyBroken)),
            Ok(Taken::Nothing) => std::future::poll_fn(|context| transport.poll_read(context, 0)).await,
            Err(error) => {
                debug!(%error, "a streamed body is malformed");
                return Some(Err(BodyBroken));
            }
        }
    }
}

/// Gives the handler what waits for it, as soon as there is room. False if nothing more is to come: the handler does not
/// read any more, or has been told that the body is broken. Cancel safety: a dropped future loses nothing.
async fn hand_over(sender: Option<&mpsc::Sender<Next>>, waiting: &mut Option<Next>) -> bool {
    let Some(sender) = sender else { return false };
    let Ok(permit) = sender.reserve().await else {
        return false;
    };
    let Some(next) = waiting.take() else { return true };
    let is_broken = next.is_err();
    permit.send(next);
    !is_broken
}
