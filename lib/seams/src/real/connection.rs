//! A TCP connection that fails when the peer's host stops acknowledging, as it does when it vanishes or a firewall
//! forgets the connection. The kernel alone would retransmit for 16 minutes.
//!
//! `TCP_USER_TIMEOUT` is no substitute: it also ends connections whose peer is alive and has not read for that long.
//!
//! A connection that this process opened also stops retransmitting when the process dies, and soon after it is closed. The
//! kernel alone would deliver the messages of a former leader for minutes.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::sys::socket::getsockopt;
use nix::{getsockopt_impl, libc, sockopt_impl};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, Sleep, sleep};

use crate::Stranger;

const SILENCE_MAX: Duration = Duration::from_secs(25);
const CLOSED_TIMEOUT: Duration = Duration::from_secs(10);
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Two probes go out within [`SILENCE_MAX`], and the kernel gives up after a minute.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(10))
    .with_interval(Duration::from_secs(5))
    .with_retries(10);

/// For ports outside the seams: their idle connections end a minute after the client's host has vanished.
pub fn keep_alive(listener: TcpListener) -> io::Result<TcpListener> {
    SockRef::from(&listener).set_tcp_keepalive(&KEEPALIVE)?;
    Ok(listener)
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Side {
    Client,
    /// It keeps an idle connection for the kernel's full minute. If it gave up first, the client would get a reset after a
    /// partition, and take that for the death of the process.
    Server,
}

pub(super) struct Connection {
    stream: TcpStream,
    side: Side,
    is_dead: bool,
    /// Keeps the record that a gate has of this client.
    pub(super) stranger: Option<Arc<Stranger>>,
    /// One for each direction, because different tasks may wait for them.
    checks: [Pin<Box<Sleep>>; 2],
}

const READING: usize = 0;
const WRITING: usize = 1;

impl Connection {
    pub(super) fn new(stream: TcpStream, side: Side) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
        if side == Side::Client {
            // Undone on drop, so it applies only if the process dies.
            SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        }
        let checks = std::array::from_fn(|_| Box::pin(sleep(SILENCE_MAX)));
        Ok(Connection {
            stream,
            side,
            is_dead: false,
            stranger: None,
            checks,
        })
    }

    /// Polls an operation, and while it is pending, whether the connection is dead.
    fn poll<T>(
        &mut self,
        direction: usize,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match operation(Pin::new(&mut self.stream), context) {
            Poll::Pending => self.poll_dead(direction, context).map(Err),
            done => done,
        }
    }

    fn poll_dead(&mut self, direction: usize, context: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.checks[direction].as_mut().poll(context));
            match self.check() {
                Ok(pause) => self.checks[direction].as_mut().reset(Instant::now() + pause),
                Err(error) => return Poll::Ready(error),
            }
        }
    }

    /// Returns the time until the next check.
    fn check(&mut self) -> io::Result<Duration> {
        // A sandbox that lacks the option has only the kernel's timeouts.
        let info = TcpInfo::of(&self.stream).unwrap_or_default();
        // One probe may be in flight. Those of a closed window are up to two minutes apart.
        let is_waiting = info.retransmits > 0 || (self.side == Side::Client && info.probes > 1);
        if !is_waiting || info.silence < SILENCE_MAX {
            return Ok(SILENCE_MAX.saturating_sub(info.silence).max(RECHECK_INTERVAL));
        }
        // Unsent messages must not arrive later, behind those of the next connection.
        SockRef::from(&self.stream).set_linger(Some(Duration::ZERO))?;
        self.is_dead = true;
        let text = format!("the peer has acknowledged nothing for {} s", info.silence.as_secs());
        Err(io::Error::new(ErrorKind::TimedOut, text))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let socket = SockRef::from(&self.stream);
        if self.side == Side::Client && !self.is_dead && socket.set_tcp_user_timeout(Some(CLOSED_TIMEOUT)).is_ok() {
            // If either option fails, the connection is reset, which keeps the bound too.
            socket.set_linger(None).ok();
        }
    }
}

// The beginning of `struct tcp_info`, which every kernel fills completely.
sockopt_impl!(RawTcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, [[u8; 4]; 15]);

#[derive(Default)]
struct TcpInfo {
    /// Unanswered retransmissions in a row.
    retransmits: u8,
    /// Unanswered keepalive or window probes in a row.
    probes: u8,
    /// Since the last data or acknowledgement from the peer.
    silence: Duration,
}

impl TcpInfo {
    fn of(stream: &TcpStream) -> io::Result<Self> {
        let [[_, _, retransmits, probes], .., last_data, last_ack] = getsockopt(stream, RawTcpInfo)?;
        let millis = u32::from_ne_bytes(last_data).min(u32::from_ne_bytes(last_ack));
        Ok(TcpInfo {
            retransmits,
            probes,
            silence: Duration::from_millis(millis.into()),
        })
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(READING, context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(WRITING, context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(WRITING, context, |stream, context| {
            stream.poll_write_vectored(context, slices)
        })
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

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    #[ignore = "waits for a minute"]
    async fn a_peer_that_does_not_read_keeps_its_connection() -> io::Result<()> {
        const BYTES: usize = 64 << 20;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut connection = Connection::new(TcpStream::connect(listener.local_addr()?).await?, Side::Client)?;
        let writer = tokio::spawn(async move { connection.write_all(&vec![0; BYTES]).await });
        let (mut reader, _) = listener.accept().await?;
        // Until the window probes are further apart than the limit.
        sleep(2 * SILENCE_MAX + 5 * RECHECK_INTERVAL).await;
        assert!(!writer.is_finished());
        assert_eq!(reader.read_to_end(&mut Vec::new()).await?, BYTES);
        writer.await?
    }
}
