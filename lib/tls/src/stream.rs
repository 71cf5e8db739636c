//! A connection as it is handed on, and its errors in words that an operator can act on.

use std::fmt::Display;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use openssl::ssl::{self, SslRef};
use openssl::x509::X509VerifyResult;
use seams::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::context::reason;
use crate::peers::Lease;

/// More than a client's first message, also with a post-quantum key.
const AHEAD_MAX: usize = 4096;

/// A stream that gives back what was read before its handshake, and explains OpenSSL's errors.
pub(crate) struct Connection<S> {
    ahead: Vec<u8>,
    stream: S,
    lease: Option<(Lease, Pin<Box<WaitForCancellationFutureOwned>>)>,
}

impl<S> Connection<S> {
    pub(crate) fn new(first: u8, stream: S) -> Self {
        Connection {
            ahead: vec![first],
            stream,
            lease: None,
        }
    }

    /// A connection that fails once its lease is cancelled.
    pub(crate) fn leased(lease: Option<Lease>, stream: S) -> Self {
        let lease = lease.map(|lease| (lease.clone(), Box::pin((*lease).clone().cancelled_owned())));
        Connection {
            ahead: Vec::new(),
            stream,
            lease,
        }
    }

    fn check_lease(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self
            .lease
            .as_mut()
            .map(|(_, cancelled)| cancelled.as_mut().poll(context))
        {
            Some(Poll::Ready(())) => Err(io::Error::new(
                ErrorKind::ConnectionAborted,
                "TLS: the peer's certificate was revoked, or its CA was removed",
            )),
            _ => Ok(()),
        }
    }
}

impl<S: Stream> Connection<S> {
    /// What the peer has sent so far. It can still be read.
    pub(crate) fn peek(&mut self) -> &[u8] {
        self.closed().now_or_never();
        &self.ahead
    }

    /// Returns when the peer has closed the connection. What it has sent can still be read.
    pub(crate) async fn closed(&mut self) {
        while let room @ 1.. = AHEAD_MAX - self.ahead.len() {
            let mut stream = (&mut self.stream).take(room as u64);
            if matches!(stream.read_buf(&mut self.ahead).await, Ok(0) | Err(_)) {
                return;
            }
        }
        std::future::pending().await
    }
}

impl<S: Stream> AsyncRead for Connection<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_lease(context)?;
        if !self.ahead.is_empty() {
            let length = self.ahead.len().min(out.remaining());
            out.put_slice(&self.ahead[..length]);
            self.ahead = self.ahead.split_off(length);
            return Poll::Ready(Ok(()));
        }
        // In TLS 1.3 a client learns only here that its certificate was refused.
        Pin::new(&mut self.stream).poll_read(context, out).map_err(|error| {
            let of_tls = error.get_ref().and_then(|inner| inner.downcast_ref());
            of_tls.map(explain).unwrap_or(error)
        })
    }
}

impl<S: Stream> AsyncWrite for Connection<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_lease(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_lease(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Both sides are there, and one does not accept the other: [`ErrorKind::InvalidData`].
pub(crate) fn refusal(why: impl Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("TLS: {why}"))
}

/// Why a handshake failed.
pub(crate) fn explain_handshake(error: &ssl::Error, session: &SslRef) -> io::Error {
    let verdict = session.verify_result();
    if verdict != X509VerifyResult::OK && !session.verify_mode().is_empty() {
        return refusal(format!("the peer's certificate was rejected ({verdict})"));
    }
    explain(error)
}

fn explain(error: &ssl::Error) -> io::Error {
    let broken = |text| io::Error::new(ErrorKind::ConnectionAborted, text);
    match error.ssl_error().map(reason).as_deref() {
        None | Some("unexpected eof while reading") => {
            broken("TLS: the peer closed the connection; it may not speak TLS")
        }
        Some("wrong version number" | "packet length too long") => broken("TLS: the peer does not speak TLS"),
        Some(reason) => match reason.split_once("alert ") {
            Some((_, alert)) => refusal(format!("the peer rejected the handshake ({alert})")),
            None => refusal(reason),
        },
    }
}
