//! `--follower_mode=proxy`: a follower hands requests to the leader and its answers back, for clients that lose their credentials or their way when
//! they are redirected.
//!
//! Answers pass chunk by chunk, so that one record of an event stream stays one chunk, and only a few of them are held for a slow reader. A
//! request is handed on once: it says so in a header, and a master that does not lead refuses it with `421` instead of handing it on
//! again. What was certainly not carried out goes to the next leader; what may have been is answered as unknown.

use std::borrow::Cow;
use std::time::Duration;

use authorization::audit::FORWARDED_FOR;
use libprocess::{Body, BodyReader, ClientError, HttpClient, HttpRequest, HttpResponse, Request, Response, StreamItem};
use seams::Seams;
use tokio::sync::{mpsc, watch};

use crate::actor::leader::LeaderView;
use crate::leadership::unknown_outcome;

/// Says that a request was handed on, and by which node.
const FORWARDED: &str = "X-Mesoraft-Forwarded-By";

/// Names the master for which a client means its request; see `gateway.rs`.
pub(crate) const FORWARD_TO: &str = "Mesoraft-Forward-To";

/// Statuses by which a master says that it does not lead, so that nothing has happened: `421` to requests that were handed on; `307` is
/// what a master says that does not know them.
const NOT_LEADING: [u16; 2] = [421, 307];

/// Longest body that is passed with its length, in bytes; longer ones are passed piece by piece.
const WHOLE_BYTES_MAX: usize = 1 << 20;

/// Chunks on their way to a reader that does not keep up; then the leader has to wait, and decides what becomes of it.
const CHUNKS_AHEAD: usize = 4;

/// For how long a leader that leads no more may go on answering: it tells what became of calls under way, and ends its streams. One that
/// is paused or cut off would otherwise hold them for ever.
const DEPOSED_PATIENCE: Duration = Duration::from_secs(5);

/// Header fields that belong to one connection, or that are made anew for the next.
const OF_ONE_CONNECTION: [&str; 13] = [
    "connection",
    "content-length",
    "date",
    "expect",
    "host",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-mesoraft-forwarded-by",
    FORWARD_TO,
];

/// Hands requests on to the leader.
#[derive(Debug)]
pub(crate) struct Forwarder {
    client: HttpClient,
    node_id: u64,
}

/// Whether a follower handed this request on.
pub(crate) fn is_forwarded(request: &HttpRequest) -> bool {
    request.headers.contains(FORWARDED)
}

/// Whether a request has a header that no foreign page can add: that of programs, or that of a follower, which has checked the
/// origin against the host that the browser named.
pub(crate) fn is_from_program(request: &HttpRequest) -> bool {
    request.headers.contains(pages::path::REQUEST_HEADER) || is_forwarded(request)
}

/// The answer to a request that was handed to a master which does not lead.
pub(crate) fn misdirected() -> HttpResponse {
    HttpResponse::text(421, "This master is not the leader")
}

impl Forwarder {
    pub(crate) fn new(node_id: u64, seams: Seams) -> Self {
        Forwarder {
            client: HttpClient::new(seams),
            node_id,
        }
    }

    /// The leader's answer; `None` if `leader` has certainly not carried the request out, because it does not lead or cannot be reached.
    pub(crate) async fn forward(
        &self,
        leader: &str,
        request: &HttpRequest,
        view: watch::Receiver<LeaderView>,
    ) -> Option<HttpResponse> {
        let is_read = matches!(request.method, "GET" | "HEAD");
        let outbound = outbound(request).header(FORWARDED, self.node_id.to_string());
        let answered = tokio::select! {
            biased;
            answered = self.client.request(leader, outbound) => answered,
            () = deposed(view.clone(), leader.to_owned()) => Err(ClientError::ClosedEarly { address: leader.to_owned() }),
        };
        match answered {
            Ok(response) if NOT_LEADING.contains(&response.status) => None,
            Ok(response) => match answer(response, request.method == "HEAD", deposed(view, leader.to_owned())).await {
                Ok(answer) => Some(answer),
                Err(error) => self.lost(&error, is_read),
            },
            Err(error) => self.lost(&error, is_read),
        }
    }

    fn lost(&self, error: &ClientError, is_read: bool) -> Option<HttpResponse> {
        tracing::info!(node_id = self.node_id, %error, "the leader did not respond to a forwarded request");
        if error.was_not_sent() || is_read {
            None
        } else {
            Some(unknown_outcome())
        }
    }
}

/// The request as another master gets it.
pub(crate) fn outbound(request: &HttpRequest) -> Request {
    let path = match &request.query {
        Some(query) => format!("{}?{query}", request.path),
        None => request.path.clone(),
    };
    let mut outbound = Request::new(request.method, path);
    // The body was inflated when it was received.
    outbound
        .headers
        .extend(passed(request.headers.iter(), &["content-encoding", FORWARDED_FOR]));
    outbound.body = request.body.clone();
    let client = request.peer.ip();
    let clients = match request.headers.get(FORWARDED_FOR) {
        Some(earlier) => format!("{earlier}, {client}"),
        None => client.to_string(),
    };
    outbound.header(FORWARDED_FOR, clients)
}

/// The header fields that are passed on.
fn passed<'h>(
    fields: impl Iterator<Item = (&'h str, &'h str)>,
    without: &[&str],
) -> impl Iterator<Item = (Cow<'static, str>, String)> {
    let is_passed = move |name: &str| {
        let mut dropped = OF_ONE_CONNECTION.iter().chain(without);
        !dropped.any(|dropped| dropped.eq_ignore_ascii_case(name))
    };
    fields
        .filter(move |(name, _)| is_passed(name))
        .map(|(name, value)| (name.to_owned().into(), value.trim().to_owned()))
}

/// Another master's answer as this replica gives it. A stream is aborted once that master is `deposed`.
pub(crate) async fn answer(
    response: Response,
    answers_head: bool,
    deposed: impl Future<Output = ()> + Send + 'static,
) -> Result<HttpResponse, ClientError> {
    let mut answer = HttpResponse::new(response.status);
    answer.headers = passed(response.headers.iter(), &[]).collect();
    let length = response.headers.get("Content-Length").map(str::parse::<usize>);
    answer.body = match length {
        _ if answers_head => Body::Empty,
        Some(Ok(0)) => Body::Empty,
        Some(Ok(length)) if length <= WHOLE_BYTES_MAX => Body::Full(response.body.collect(length).await?),
        _ => {
            let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
            seams::spawn(pass_chunks(response.body, sender, deposed));
            Body::AbortableStream(chunks)
        }
    };
    Ok(answer)
}

/// Passes a body on until it ends, its reader has gone, or it comes from a leader of the past. Ends as the leader's answer ends: in order,
/// or broken off.
async fn pass_chunks(mut body: BodyReader, chunks: mpsc::Sender<StreamItem>, deposed: impl Future<Output = ()>) {
    let mut deposed = std::pin::pin!(deposed);
    let broken = loop {
        let item = tokio::select! {
            biased;
            // Dropping the body closes the connection: the leader learns that the client has gone.
            () = chunks.closed() => return,
            item = body.chunk() => item,
            () = &mut deposed => break "the leader has changed".to_owned(),
        };
        match item {
            Ok(Some(chunk)) => {
                if chunks.send(StreamItem::Chunk(chunk)).await.is_err() {
                    return;
                }
            }
            Ok(None) => return,
            Err(error) => break error.to_string(),
        }
    };
    tracing::debug!(reason = broken, "a forwarded response was interrupted");
    // The reader may have gone as well.
    chunks.send(StreamItem::Abort).await.ok();
}

/// Waits until somebody else has led for a while.
async fn deposed(mut view: watch::Receiver<LeaderView>, leader: String) {
    let is_other = |view: &LeaderView| match view {
        LeaderView::Unknown => false,
        LeaderView::Here { .. } => true,
        LeaderView::Elsewhere { address, .. } => *address != leader,
    };
    // An error means that this master is stopping: its port ends what is under way.
    if view.wait_for(is_other).await.is_err() {
        std::future::pending::<()>().await;
    }
    tokio::time::sleep(DEPOSED_PATIENCE).await;
}

#[cfg(test)]
mod tests;
