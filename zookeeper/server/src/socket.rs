//! The server's socket I/O. An idle connection holds no buffer.

use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use seams::RecurringBy;
use seams::{BoxStream, Listener};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

/// Bytes read at once, on the stack.
const SCRATCH_BYTES: usize = 16 << 10;
/// Pause after a failed accept, which usually means that no file descriptor is left.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// Longest wait for the client to read the last responses.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// By error number. It outlives [`accept`], which its callers cancel and call again.
static FAILURES: LazyLock<Mutex<RecurringBy<Option<i32>>>> = LazyLock::new(Mutex::default);

/// Waits for the next connection, and retries after errors.
pub(crate) async fn accept(listener: &mut dyn Listener) -> (BoxStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                if FAILURES
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .is_due_at_once(&error.raw_os_error())
                {
                    tracing::warn!(%error, "cannot accept a ZooKeeper client");
                }
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Sends `output`, and frees it once it is empty.
pub(crate) fn poll_send(
    stream: &mut BoxStream,
    output: &mut (impl Buf + Default),
    context: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while output.has_remaining() {
        match ready!(Pin::new(&mut *stream).poll_write(context, output.chunk()))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            count => output.advance(count),
        }
    }
    *output = Default::default();
    Pin::new(stream).poll_flush(context)
}

/// Appends to `input`. The end of the stream is an error.
pub(crate) fn poll_receive(
    stream: &mut BoxStream,
    input: &mut BytesMut,
    context: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    let mut scratch = [const { MaybeUninit::uninit() }; SCRATCH_BYTES];
    let mut buffer = ReadBuf::uninit(&mut scratch);
    ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
    if buffer.filled().is_empty() {
        return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
    }
    input.extend_from_slice(buffer.filled());
    Poll::Ready(Ok(()))
}

/// Sends the last responses. Closing a socket with unread input resets it, which can discard them, so the client closes first.
pub(crate) async fn close(stream: &mut BoxStream, mut output: impl Buf) -> io::Result<()> {
    let closed = async {
        stream.write_all_buf(&mut output).await?;
        drop(output);
        stream.shutdown().await?;
        tokio::io::copy(stream, &mut tokio::io::sink()).await.map(drop)
    };
    tokio::time::timeout(CLOSE_TIMEOUT, closed).await?
}
