//! Moves bytes between a socket and the hub. An idle connection holds no buffer and no timer.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use seams::BoxStream;
use tokio::sync::Notify;
use tokio::time::sleep_until;

use super::client::ClientId;
use super::handle::Store;
use super::requests::{Buffers, Next};
use crate::socket;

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
                let output = std::mem::take(&mut self.buffers).output;
                // Boxed, so that the task of an idle connection stays small.
                return Box::pin(socket::close(&mut self.stream, output)).await;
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
        let had_output = self.buffers.output.has_remaining();
        let _is_flushed = socket::poll_send(&mut self.stream, &mut self.buffers.output, context)?;
        match next {
            Next::Read => self.poll_receive(context),
            Next::Wait if had_output && !self.buffers.output.has_remaining() => Poll::Ready(Ok(())),
            _ => Poll::Pending,
        }
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(socket::poll_receive(&mut self.stream, &mut self.buffers.input, context))?;
        self.buffers.has_received = true;
        Poll::Ready(Ok(()))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.store.remove(self.id);
    }
}
