//! Bodies that are written while they are sent ([`Body::Written`](crate::Body::Written)).
//!
//! Unlike a stream, such a body is one document: it goes on for a peer that has half-closed and while the server stops, and
//! must never end with the final chunk unless it is whole.

use std::fs::File;
use std::io::{self, Read, Write};
use std::pin::pin;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use flate2::Compression;
use flate2::write::GzEncoder;
use seams::Blocking;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tracing::{error, info};

use super::connection::{Connection, Next};
use crate::codec::put_text;
use crate::response::{Guard, Writing};

/// Longest body that is sent with its length.
const WHOLE_BYTES_MAX: usize = 4 << 20;

/// Bytes from which on a chunk is handed to the connection, and how many of them may wait there.
const CHUNK_BYTES: usize = 256 * 1024;
const CHUNKS_AHEAD: usize = 4;

/// A reader is slow once its body has waited this long for it in total.
const READER_WAIT_MAX: Duration = Duration::from_millis(500);

/// A long body holds a blocking thread until it is read. Slow readers get half of tokio's 512, and the rest stays for the disk.
static LONG_BODIES: Semaphore = Semaphore::const_new(256);

/// The chunks of a long body; `None` follows the last one.
pub(super) type Chunks = mpsc::Receiver<Option<Bytes>>;

/// What a body turns out to be.
pub(super) enum Begun {
    /// Not compressed.
    Whole(Bytes),
    Long(Chunks),
}

/// Has the body written until it is whole or known to be long. With `may_chunk` false it is always whole.
pub(super) async fn begin(
    blocking: Blocking,
    writer: Box<Writing>,
    may_chunk: bool,
    compresses: bool,
) -> io::Result<Begun> {
    if !may_chunk || blocking == Blocking::Inline {
        let whole = move || {
            let mut body = Vec::new();
            writer(&mut body).map(|()| Begun::Whole(body.into()))
        };
        return blocking.run(whole).await?;
    }
    let (begun, outcome) = oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let mut sink = Sink {
            pending: Vec::new(),
            compresses,
            encoder: None,
            begun: Some(begun),
            chunks: None,
            turn: None,
        };
        let written = writer(&mut sink);
        if let Err(error) = sink.finish(written)
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            error!(%error, "a large response was aborted");
        }
    });
    outcome.await.map_err(io::Error::other)?
}

struct Sink {
    pending: Vec<u8>,
    compresses: bool,
    encoder: Option<GzEncoder<Vec<u8>>>,
    /// Until the body is whole or long.
    begun: Option<oneshot::Sender<io::Result<Begun>>>,
    /// Once it is long.
    chunks: Option<mpsc::Sender<Option<Bytes>>>,
    turn: Option<SemaphorePermit<'static>>,
}

fn reader_gone() -> io::Error {
    io::ErrorKind::BrokenPipe.into()
}

impl Sink {
    fn send(&self, chunk: Option<Bytes>) -> io::Result<()> {
        let chunks = self.chunks.as_ref().ok_or_else(reader_gone)?;
        chunks.blocking_send(chunk).map_err(|_| reader_gone())
    }

    fn send_pending(&mut self) -> io::Result<()> {
        if self.turn.is_none() {
            let busy = |_| io::Error::new(io::ErrorKind::ResourceBusy, "too many large responses are in flight");
            self.turn = Some(LONG_BODIES.try_acquire().map_err(busy)?);
        }
        if let Some(begun) = self.begun.take() {
            let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
            begun.send(Ok(Begun::Long(chunks))).map_err(|_| reader_gone())?;
            self.chunks = Some(sender);
            self.encoder = self.compresses.then(|| GzEncoder::new(Vec::new(), Compression::fast()));
        }
        let mut chunk = std::mem::replace(&mut self.pending, Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 2));
        if let Some(encoder) = &mut self.encoder {
            encoder.write_all(&chunk)?;
            chunk = std::mem::take(encoder.get_mut());
        }
        self.send(Some(chunk.into()))
    }

    fn finish(mut self, written: io::Result<()>) -> io::Result<()> {
        if let Some(begun) = self.begun.take() {
            let whole = written.map(|()| Begun::Whole(self.pending.into()));
            return begun.send(whole).map_err(|_| reader_gone());
        }
        written?;
        self.send_pending()?;
        if let Some(encoder) = self.encoder.take() {
            self.send(Some(encoder.finish()?.into()))?;
        }
        self.send(None)
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        let bytes_max = if self.begun.is_some() {
            WHOLE_BYTES_MAX
        } else {
            CHUNK_BYTES
        };
        if self.pending.len() > bytes_max {
            self.send_pending()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Connection {
    /// Sends `left` bytes of a file behind the head. A slow reader holds one piece in memory, and no thread.
    pub(super) async fn send_file(&mut self, mut file: File, mut left: usize, next: Next) -> Next {
        while left > 0 && !self.transport.is_broken {
            let read = move || {
                let mut piece = vec![0; left.min(CHUNK_BYTES)];
                file.read_exact(&mut piece).map(|()| (file, piece))
            };
            let piece;
            (file, piece) = match self.blocking.run(read).await {
                Ok(Ok(read)) => read,
                Ok(Err(error)) | Err(error) => {
                    info!(%error, "aborted a download: the file has shrunk or cannot be read");
                    return Next::Abort;
                }
            };
            left -= piece.len();
            self.transport.put_body(piece.into());
            self.transport.flush(self.limits.write_stall_timeout).await;
        }
        if self.transport.is_broken { Next::Abort } else { next }
    }

    /// Sends a long body behind its head. Dropping `chunks` ends its writer.
    pub(super) async fn send_chunks(&mut self, mut chunks: Chunks, guard: Guard, next: Next) -> Next {
        let (mut guard, mut waited) = (Some(guard), Duration::ZERO);
        while !self.transport.is_broken {
            match chunks.recv().await {
                Some(Some(chunk)) if chunk.is_empty() => {}
                Some(Some(chunk)) => {
                    put_text(format_args!("{:x}\r\n", chunk.len()), &mut self.transport.output);
                    self.transport.put_body(chunk);
                    {
                        let (began, left) = (Instant::now(), READER_WAIT_MAX.saturating_sub(waited));
                        let mut flush = pin!(self.transport.flush(self.limits.write_stall_timeout));
                        if timeout(left, &mut flush).await.is_err() {
                            drop(guard.take());
                            flush.await;
                        }
                        waited += began.elapsed();
                    }
                    self.transport.output.put_slice(b"\r\n");
                }
                Some(None) => {
                    self.transport.output.put_slice(b"0\r\n\r\n");
                    return next;
                }
                None => break,
            }
        }
        Next::Abort
    }
}
