//! The audit log of a master or agent (`--audit_log`): who changed what, from where, allowed or not, one JSON line each.
//!
//! Recording must never wait for a disk: lines go through a bounded queue to a thread (`writer.rs`), and what is lost on the
//! way is counted and reported in the log itself. Callers name objects by their ids and never hand over a request's body or
//! headers, which is what keeps secrets out. `request.rs` collects the line of one HTTP request.

mod entry;
mod request;
#[cfg(test)]
mod tests;
mod writer;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

pub use entry::Entry;
pub use request::{FORWARDED_FOR, RequestAudit};
use writer::{Counts, Item, Writer};

/// Lines that may wait for the disk, and their bytes: a few seconds of a master that launches as fast as it can.
const QUEUED_LINES_MAX: usize = 65_536;
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// Refusals of callers without a principal that are recorded each second: strangers must not crowd out everybody else.
const ANONYMOUS_REFUSALS_MAX: u32 = 100;

/// How long a process that stops waits for its last lines.
const FLUSH_PATIENCE: Duration = Duration::from_secs(5);

/// Where entries go. Cheap to clone. The default records nothing and costs nothing.
#[derive(Clone, Debug, Default)]
pub struct AuditLog(Option<Arc<Open>>);

#[derive(Debug)]
struct Open {
    path: PathBuf,
    queue: SyncSender<Item>,
    counts: Arc<Counts>,
    /// When the present second began, and the anonymous refusals in it.
    refusals: Mutex<(Instant, u32)>,
}

impl AuditLog {
    /// Appends to the file at `path`, which is created if need be, for its owner alone.
    pub fn open(path: &Path) -> io::Result<Self> {
        let counts = Arc::new(Counts::default());
        let writer = Writer::open(path, counts.clone())?;
        let (queue, items) = sync_channel(QUEUED_LINES_MAX);
        let thread = std::thread::Builder::new().name("audit".to_owned());
        thread.spawn(move || writer.run(&items))?;
        Ok(AuditLog(Some(Arc::new(Open {
            path: path.to_owned(),
            queue,
            counts,
            refusals: Mutex::new((Instant::now(), 0)),
        }))))
    }

    /// The file, if anything is recorded.
    pub fn path(&self) -> Option<&Path> {
        self.0.as_ref().map(|open| &*open.path)
    }

    /// Records an entry, which is made only if there is a file. Never waits.
    pub fn record(&self, entry: impl FnOnce() -> Entry) {
        let Some(open) = &self.0 else { return };
        let entry = entry();
        let is_admitted = entry.allowed || entry.principal.is_some() || open.admits_anonymous_refusal();
        if !(is_admitted && open.enqueue(entry.into_line())) {
            open.counts.lost_lines.fetch_add(1, Relaxed);
        }
    }

    /// Entries since the start that did not reach the file.
    pub fn lost_lines(&self) -> u64 {
        self.0.as_ref().map_or(0, |open| open.counts.lost_lines.load(Relaxed))
    }

    /// Blocks until what was recorded has been written, for a few seconds at most.
    pub fn flush(&self) {
        let Some(open) = &self.0 else { return };
        let (done, flushed) = sync_channel(1);
        if open.queue.try_send(Item::Flush(done)).is_err() || flushed.recv_timeout(FLUSH_PATIENCE).is_err() {
            tracing::error!(file = %open.path.display(), "the last lines of the audit log were not written in time");
        }
    }
}

impl Open {
    fn enqueue(&self, line: Vec<u8>) -> bool {
        let bytes = line.len();
        let fits = self.counts.queued_bytes.fetch_add(bytes, Relaxed) + bytes <= QUEUED_BYTES_MAX;
        let is_queued = fits && self.queue.try_send(Item::Line(line)).is_ok();
        if !is_queued {
            self.counts.queued_bytes.fetch_sub(bytes, Relaxed);
        }
        is_queued
    }

    fn admits_anonymous_refusal(&self) -> bool {
        let (since, count) = &mut *self.refusals.lock().unwrap_or_else(PoisonError::into_inner);
        if since.elapsed() >= Duration::from_secs(1) {
            (*since, *count) = (Instant::now(), 0);
        }
        *count += 1;
        *count <= ANONYMOUS_REFUSALS_MAX
    }
}
