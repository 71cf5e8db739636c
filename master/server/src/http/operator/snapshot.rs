//! `/raft/snapshot`: the state of the whole cluster as a file, from any replica. It answers itself, once it knows that it has applied
//! everything that was committed before the question.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use bytes::Bytes;
use libprocess::{Body, HttpRequest, HttpResponse, StreamItem};
use tokio::sync::Semaphore;

use crate::actor::Context;
use crate::backup::producer::Emit;
use crate::backup::snapshot_file::current_snapshot;
use crate::backup::{producer, snapshot_file};

/// Snapshots sent at once: each one keeps a thread, and memory that the cluster has given up since.
const AT_ONCE_MAX: usize = 2;
/// Chunks that wait for a slow reader, each of about a MiB. One that reads nothing at all is given up by the port.
const CHUNKS_AHEAD: usize = 2;
/// Smaller writes are sent together.
const CHUNK_BYTES: usize = 64 << 10;

/// Lets a few snapshots be sent at once.
#[derive(Debug)]
pub(crate) struct Snapshots(Arc<Semaphore>);

impl Default for Snapshots {
    fn default() -> Self {
        Snapshots(Arc::new(Semaphore::new(AT_ONCE_MAX)))
    }
}

impl Snapshots {
    /// The answer of this replica.
    pub(crate) async fn answer(&self, context: &Context, request: &HttpRequest) -> HttpResponse {
        if request.method != "GET" {
            return HttpResponse::method_not_allowed(&["GET"], request.method);
        }
        let Ok(permit) = self.0.clone().try_acquire_owned() else {
            return HttpResponse::text(503, format!("{AT_ONCE_MAX} snapshot downloads are already in progress"));
        };
        let (head, registry) = match current_snapshot(context).await {
            Ok(snapshot) => snapshot,
            Err(reason) => return HttpResponse::text(503, reason),
        };
        let keys = context.config.secrets_keys.clone();
        let chunks = producer::spawn(context.seams.blocking, CHUNKS_AHEAD, move |emit| {
            let mut out = BufWriter::with_capacity(CHUNK_BYTES, Chunks(emit));
            let written = snapshot_file::write(&head, &registry, &keys, &mut out).and_then(|()| out.flush());
            if let Err(error) = written {
                tracing::info!(%error, "a snapshot download was interrupted");
                // Whoever reads on shall not take it for whole. Mostly nobody does.
                emit(StreamItem::Abort).ok();
            }
            drop(permit);
        });
        let mut response = HttpResponse::new(200).header("Content-Type", "application/octet-stream");
        response.body = Body::AbortableStream(chunks);
        response
    }
}

/// Sends what is written. Errors: the reader has gone.
struct Chunks<'a>(Emit<'a, StreamItem>);

impl Write for Chunks<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = StreamItem::Chunk(Bytes::copy_from_slice(bytes));
        (self.0)(chunk).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
