//! The thread that owns the file. It looks before each write whether the path still leads to it, so rotation needs no signal.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;

use serde_json::json;

use crate::audit::entry::line;

/// Lines written in one go.
const BATCH_MAX: usize = 256;

/// How soon lost lines are reported when nothing else is written.
const IDLE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) enum Item {
    Line(Vec<u8>),
    /// Answered when everything before it has been written.
    Flush(SyncSender<()>),
}

#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) queued_bytes: AtomicUsize,
    pub(crate) lost_lines: AtomicU64,
}

pub(crate) struct Writer {
    path: PathBuf,
    file: File,
    counts: Arc<Counts>,
    /// Lost lines that the file tells of.
    reported: u64,
    is_failing: bool,
}

impl Writer {
    pub(crate) fn open(path: &Path, counts: Arc<Counts>) -> io::Result<Self> {
        Ok(Writer {
            path: path.to_owned(),
            file: open(path)?,
            counts,
            reported: 0,
            is_failing: false,
        })
    }

    /// Writes until nobody can record any more.
    pub(crate) fn run(mut self, items: &Receiver<Item>) {
        loop {
            let first = match items.recv_timeout(IDLE) {
                Err(RecvTimeoutError::Disconnected) => return,
                first => first.ok(),
            };
            let (mut lines, mut waiting) = (Vec::new(), Vec::new());
            for item in first.into_iter().chain(items.try_iter()).take(BATCH_MAX) {
                match item {
                    Item::Line(line) => lines.push(line),
                    Item::Flush(done) => waiting.push(done),
                }
            }
            self.write(&lines);
            for done in waiting {
                // Whoever has given up waiting has logged that.
                done.send(()).ok();
            }
        }
    }

    fn write(&mut self, lines: &[Vec<u8>]) {
        let mut text = lines.concat();
        self.counts.queued_bytes.fetch_sub(text.len(), Relaxed);
        let lost = self.counts.lost_lines.load(Relaxed);
        if lost > self.reported {
            text.extend(line(&json!({"lost_lines": lost - self.reported})));
        }
        if text.is_empty() {
            return;
        }
        match self.append(&text) {
            Ok(()) => (self.reported, self.is_failing) = (lost, false),
            Err(error) => {
                self.counts.lost_lines.fetch_add(lines.len() as u64, Relaxed);
                if !std::mem::replace(&mut self.is_failing, true) {
                    tracing::error!(%error, file = %self.path.display(), "cannot write the audit log; lines are being lost");
                }
            }
        }
    }

    fn append(&mut self, text: &[u8]) -> io::Result<()> {
        let _waiting = seams::stalls::wait("writing --audit_log");
        let identity = |metadata: Metadata| (metadata.dev(), metadata.ino());
        let is_rotated = self.path.metadata().map(identity).ok() != Some(identity(self.file.metadata()?));
        if is_rotated || self.is_failing {
            self.file = open(&self.path)?;
        }
        self.file.write_all(text)
    }
}

/// Also ends a line that a full disk or a crash has cut off, so that it does not spoil the next.
fn open(path: &Path) -> io::Result<File> {
    let mut file = OpenOptions::new()
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    if let Some(last) = file.metadata()?.len().checked_sub(1) {
        let mut byte = [0];
        if file.read_at(&mut byte, last)? == 1 && byte != *b"\n" {
            file.write_all(b"\n")?;
        }
    }
    Ok(file)
}
