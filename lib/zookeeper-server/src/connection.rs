//! Moves bytes between a socket and the hub. An idle connection holds no buffer and no timer.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use seams::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{sleep_until, timeout};

use crate::client::ClientId;
use crate::requests::{Buffers, Next};
use crate::store::Store;

/// Bytes read at once, on the stack.
const SCRATCH_BYTES: usize = 16 << 10;
/// Longest wait for the client to read the last responses.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Connection {
    pub(crate) store: Store,
    pub(crate) id: ClientId,
    pub(crate) stream: BoxStream,
    pub(crate) buffers: Buffers,
}

impl Connection {
    pub(crate) async fn run(mut self, wake: Arc<Notify>) {
        if let Err(error) = self.serve(&wake).await {
            tracing::debug!(%error, "a ZooKeeper client disconnected");
        }
    }

    async fn serve(&mut self, wake: &Notify) -> io::Result<()> {
        loop {
            let next = self.store.turn(self.id, &mut self.buffers);
            if next == Next::Close {
                return timeout(CLOSE_TIMEOUT, self.close()).await?;
            }
            if self.buffers.input.is_empty() {
                self.buffers.input = BytesMut::new();
            }
            let resumed = async {
                match next {
                    Next::Yield => tokio::task::yield_now().await,
                    Next::Pause(until) => sleep_until(until).await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                moved = poll_fn(|context| self.poll_transfer(next, context)) => moved?,
                () = resumed => {}
                () = wake.notified() => {}
            }
        }
    }

    /// Sends the output. Ready when input has arrived, or the output no longer holds up requests.
    fn poll_transfer(&mut self, next: Next, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let had_output = !self.buffers.output.is_empty();
        let _is_flushed = self.poll_send(context)?;
        match next {
            Next::Read => self.poll_receive(context),
            Next::Wait if had_output && self.buffers.output.is_empty() => Poll::Ready(Ok(())),
            _ => Poll::Pending,
        }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let output = &mut self.buffers.output;
        while !output.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, output))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => output.advance(count),
            }
        }
        *output = BytesMut::new();
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut scratch = [const { MaybeUninit::uninit() }; SCRATCH_BYTES];
        let mut buffer = ReadBuf::uninit(&mut scratch);
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
        if buffer.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        self.buffers.input.extend_from_slice(buffer.filled());
        self.buffers.has_received = true;
        Poll::Ready(Ok(()))
    }

    /// Closing a socket with unread input resets it, which can discard the last response. So the client closes first.
    async fn close(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.buffers.output).await?;
        self.stream.shutdown().await?;
        self.buffers = Buffers::default();
        tokio::io::copy(&mut self.stream, &mut tokio::io::sink())
            .await
            .map(drop)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.store.hub().remove(self.id);
    }
}
