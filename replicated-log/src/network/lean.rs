//! gRPC calls without HTTP/2, for the simulator, to which HTTP/2 costs much and shows little.
//!
//! The calls keep their metadata, codec, connections, keepalive and cancellation. They lose flow control and header
//! compression. It trusts its peer, and must never face a real network.

mod connection;
mod part;

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, StreamExt, TryFutureExt};
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::codegen::{Service, StdError};
use tonic::{Code, Status};

use self::connection::Connection;
use self::part::{Inbox, Incoming, Part, parts};
use super::BULK_KEEPALIVE;
use super::channel::Timeouts;

/// As in tonic.
const CALLS_QUEUED: usize = 1024;

static IS_USED: AtomicBool = AtomicBool::new(false);

/// Decides for all replicas and tools that this process starts from now on.
pub fn use_lean_transport(is_used: bool) {
    IS_USED.store(is_used, Ordering::Relaxed);
}

pub(super) fn is_used() -> bool {
    IS_USED.load(Ordering::Relaxed)
}

pub(crate) struct Call(Request<Body>, Inbox);

#[derive(Clone)]
pub(crate) enum Channel {
    Http2(tonic::transport::Channel),
    Lean(mpsc::Sender<Box<Call>>),
}

/// The source tells callers that the peer has not said this.
fn failure(code: Code, error: &io::Error) -> Status {
    let mut status = Status::new(code, error.to_string());
    status.set_source(Arc::new(io::Error::new(error.kind(), error.to_string())));
    status
}

impl Channel {
    pub(super) fn lean<S, F>(timeouts: Timeouts, connect: impl Fn() -> F + Send + 'static) -> Channel
    where
        S: seams::Stream,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        let (sender, mut calls) = mpsc::channel::<Box<Call>>(CALLS_QUEUED);
        tokio::spawn(async move {
            while let Some(first) = calls.recv().await {
                if first.1.is_closed() {
                    continue;
                }
                match tokio::time::timeout(timeouts.connect, connect())
                    .await
                    .map_err(io::Error::from)
                    .flatten()
                {
                    Ok(stream) => {
                        send_calls(Connection::new(Box::new(stream), timeouts.keepalive), first, &mut calls).await
                    }
                    Err(error) => drop(first.1.try_send(Err(failure(Code::Unavailable, &error)))),
                }
            }
        });
        Channel::Lean(sender)
    }
}

/// Until the connection breaks, or nobody uses it any more.
async fn send_calls(mut connection: Connection, first: Box<Call>, calls: &mut mpsc::Receiver<Box<Call>>) {
    let (mut first, mut id) = (Some(first), 0);
    let sending = std::future::poll_fn(|context| {
        while let Poll::Ready(Some(call)) = first
            .take()
            .map_or_else(|| calls.poll_recv(context), |it| Poll::Ready(Some(it)))
        {
            let Call(request, inbox) = *call;
            if !inbox.is_closed() {
                let ((head, body), caller) = (request.into_parts(), inbox.clone());
                let cancel = async move { caller.closed().await }.map(|()| Part::Close(None));
                let request = parts(head.uri.path(), head.headers, body, |_| Part::End);
                id += 1;
                connection.begin(id, inbox, request.chain(cancel.into_stream()).boxed());
            }
        }
        match connection.poll(context, &mut |_| None) {
            Poll::Pending if connection.is_idle() && calls.is_closed() => Poll::Ready(()),
            poll => poll,
        }
    });
    sending.await;
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<'static, Result<Response<Body>, StdError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        match self {
            Channel::Http2(channel) => channel.poll_ready(context).map_err(Into::into),
            Channel::Lean(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let calls = match self {
            Channel::Http2(channel) => return channel.call(request).err_into().boxed(),
            Channel::Lean(calls) => calls.clone(),
        };
        let (inbox, mut incoming) = Incoming::new();
        let call = Box::new(Call(request, inbox));
        Box::pin(async move {
            calls.send(call).await.map_err(|_| "the channel is closed")?;
            let headers = incoming.head().await?;
            let mut response = Response::new(Body::new(incoming));
            *response.headers_mut() = headers;
            Ok(response)
        })
    }
}

pub(super) async fn serve<S>(service: S, accepted: impl Stream<Item = io::Result<impl seams::Stream>>)
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Send + 'static,
{
    let mut accepted = pin!(accepted);
    while let Some(Ok(stream)) = accepted.next().await {
        let (mut connection, mut service) = (Connection::new(Box::new(stream), BULK_KEEPALIVE), service.clone());
        let mut respond = move |request| {
            let response = service.call(request).map(|Ok(response)| {
                let (head, body) = response.into_parts();
                parts("", head.headers, body, Part::Close)
            });
            Some(response.flatten_stream().boxed())
        };
        tokio::spawn(std::future::poll_fn(move |context| {
            connection.poll(context, &mut respond)
        }));
    }
}
