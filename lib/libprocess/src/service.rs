//! What a process puts behind its port: the [`Service`] trait and the requests and messages it is handed.
//!
//! Must never know how bytes are framed; that is `codec` and `server`.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use crate::headers::Headers;
use crate::response::HttpResponse;
use crate::revocation::Validity;
use crate::token::Token;
use crate::turn::{Latch, Turn};
use crate::upid::Upid;

/// A request method in capitals, one of those that the HTTP parser of Mesos knows, e.g. `"GET"`.
pub type Method = &'static str;

/// A plain HTTP request, received completely.
#[derive(Clone, Debug)]
pub struct HttpRequest {
    /// Method.
    pub method: Method,
    /// Path as sent (not percent-decoded), leading slashes collapsed to one; always starts with `/` and never contains
    /// `/..`.
    pub path: String,
    /// What follows the `?`, not decoded; every escape in it is well-formed.
    pub query: Option<String>,
    /// Header fields.
    pub headers: Headers,
    /// The body, inflated if it came compressed.
    pub body: Bytes,
    /// The sender's address.
    pub peer: SocketAddr,
    /// Tells when the peer is gone.
    pub closed: PeerClosed,
    /// When the next request of the connection begins.
    pub turn: Turn,
}

/// A libprocess message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sending actor as it calls itself; `None` if that is empty or unparsable. Anybody can claim any sender.
    pub from: Option<Upid>,
    /// Id of the receiving actor, decoded; `knows_actor` was true of it.
    pub to: String,
    /// Name of the message, usually a protobuf type such as `mesos.internal.PingSlaveMessage`; may be empty.
    pub name: String,
    /// The body, inflated if it came compressed.
    pub body: Bytes,
    /// The address of the connection it came by.
    pub peer: SocketAddr,
}

/// The actors and HTTP handlers behind a port.
pub trait Service: Send + Sync + 'static {
    /// Whether messages to the actor `id` are delivered; others are answered `404`.
    fn knows_actor(&self, id: &str) -> bool;

    /// Takes a message. Awaited before its `202` and before the next request of that connection is looked at: this keeps
    /// the order of messages, and waiting here slows the sender.
    fn deliver(&self, message: Message) -> BoxFuture<'_, ()>;

    /// What the port calls: [`Service::deliver`] for a service that checks who sent a message.
    fn deliver_with_token(&self, message: Message, _token: Option<Token>) -> BoxFuture<'_, ()> {
        self.deliver(message)
    }

    /// Answers a request. Carried on to its end although the peer may have gone ([`HttpRequest::closed`] tells); only
    /// the end of the grace period of [`Server::stop`](crate::Server::stop) cuts it off.
    fn handle(&self, request: HttpRequest) -> BoxFuture<'_, HttpResponse>;

    /// Whether the body of a request is for [`Service::handle_stream`], as it arrives. Asked of every head: has to be quick.
    fn streams_body(&self, _method: Method, _path: &str, _headers: &Headers) -> bool {
        false
    }

    /// Answers a request while its body arrives, and makes the peer wait by not reading that; `request.body` is empty. Path
    /// and headers are as sent: neither `/..` nor messages were sorted out. Once it has answered, nothing more is read.
    fn handle_stream(&self, _request: HttpRequest, _body: BodyStream) -> BoxFuture<'_, HttpResponse> {
        Box::pin(std::future::ready(HttpResponse::status(501)))
    }

    /// Whether the stream of this response is closed without its final chunk if [`Server::stop`](crate::Server::stop)
    /// interrupts it. Only status and headers are there to look at.
    fn aborts_on_stop(&self, _response: &HttpResponse) -> bool {
        false
    }
}

/// The body of a request as it arrives.
#[derive(Debug)]
pub struct BodyStream(mpsc::Receiver<Result<Bytes, BodyBroken>>);

/// A body that is malformed, or whose peer has gone before its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the request body is incomplete")]
pub struct BodyBroken;

impl BodyStream {
    pub(crate) fn new(pieces: mpsc::Receiver<Result<Bytes, BodyBroken>>) -> Self {
        BodyStream(pieces)
    }

    /// The next piece, of at most 64 KiB; `None` at the end. Cancel safety: a dropped future loses nothing.
    ///
    /// Errors: the body ends before its end; nothing more follows.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyBroken> {
        self.0.recv().await.transpose()
    }
}

/// Tells when the peer of a connection has closed it, or its sending side of it. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct PeerClosed {
    pub(crate) inner: Arc<PeerState>,
}

#[derive(Debug, Default)]
pub(crate) struct PeerState {
    latch: Latch,
    pub(crate) validity: Mutex<Validity>,
}

impl PeerClosed {
    /// A peer that is still there.
    pub fn new() -> Self {
        PeerClosed::default()
    }

    /// Resolves when the peer closed or half-closed the connection, at the latest when the connection has ended here.
    ///
    /// Cancel safety: may be dropped and called again.
    pub async fn closed(&self) {
        self.inner.latch.closed().await;
    }

    /// Whether the peer has closed.
    pub fn is_closed(&self) -> bool {
        self.inner.latch.is_closed()
    }

    /// Records that the peer has closed and wakes everybody who waits for it.
    pub fn mark_closed(&self) {
        self.inner.latch.close();
    }
}
