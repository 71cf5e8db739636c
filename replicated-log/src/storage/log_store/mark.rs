//! How far the log had got: notices a log that lost its end.
//!
//! sled takes the first damaged message of its file for the end of a write that a crash cut short, and silently goes
//! back to what was before it. For Raft that would be a vote given twice and acknowledged entries gone. So every write
//! carries its number into sled, and after it has become durable the number is also noted in a file beside sled's: a
//! store that comes up with a smaller number than the noted one has lost something.
//!
//! No write waits for the note to be synced: another thread does that once a second, as long as there are writes. The note survives
//! the death of the process; after a loss of power it may be older than the log, never newer. So what is lost with the power is
//! noticed if it was acknowledged a second earlier, and a log that lost only what was never acknowledged is never refused.
//! Nor can the note be cut: the file has its whole length before the first one is written, and so few bytes reach a disk together.

use std::io;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use planted::Bug;
use tokio::time::Instant;

use super::damage::damaged;
use super::journal::JOURNAL_FILE;
use super::layout::{OpenError, TREES_FILE};
use crate::storage::directory::{Directory, File};

/// Name of the file in the store's directory.
pub(super) const MARK_FILE: &str = "reached";
/// The number (u64, little-endian) and the CRC-32 of its bytes.
const MARK_BYTES: usize = 12;

/// Pause between two syncs of the note.
const SYNC_PAUSE: Duration = Duration::from_secs(1);

/// What the file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Noted {
    Missing,
    /// Only zeros: the file is new, or its block was lost.
    Blank,
    Write(u64),
}

impl Noted {
    /// Whether some write had become durable, so that all files existed.
    pub(super) fn was_durable(self) -> bool {
        matches!(self, Noted::Write(1..))
    }

    /// Compares with the number of the last readable write.
    pub(super) fn check(self, recovered: u64) -> Result<(), OpenError> {
        match self {
            _ if Bug::CutDamagedLog.is_injected() => Ok(()),
            // The first write begins after the file's name has become durable.
            Noted::Missing if recovered > 0 => Err(damaged(MARK_FILE, "it is missing")),
            // Releases up to 0.4.0 leave it blank until after the first write.
            Noted::Blank if recovered > 1 => Err(damaged(MARK_FILE, "it is empty or zeroed")),
            Noted::Write(noted) if recovered < noted => {
                let what = format!(
                    "its end is missing, or that of file '{JOURNAL_FILE}': write {noted} had become durable, but the log is \
                     readable up to write {recovered} only"
                );
                Err(damaged(TREES_FILE, &what))
            }
            _ => Ok(()),
        }
    }
}

/// The file that holds the number of the last durable write.
pub(super) struct Mark {
    file: File,
    /// When the last sync of the note began.
    synced_at: Option<Instant>,
    syncing: Option<JoinHandle<()>>,
}

impl Mark {
    /// Opens or creates the file in the store's directory, and gives it its whole length; the caller syncs it before the first
    /// note.
    pub(super) fn open(directory: &Directory) -> io::Result<Self> {
        let file = directory.open_or_create(MARK_FILE)?;
        if file.len()? < MARK_BYTES as u64 {
            file.write_at(0, &[0; MARK_BYTES])?;
        }
        Ok(Mark {
            file,
            synced_at: None,
            syncing: None,
        })
    }

    pub(super) fn read(directory: &Directory) -> Result<Noted, OpenError> {
        let Some(noted) = directory.read(MARK_FILE)? else {
            return Ok(Noted::Missing);
        };
        // When the power went, its name may have been durable and its length not.
        if noted.len() <= MARK_BYTES && noted.iter().all(|byte| *byte == 0) {
            return Ok(Noted::Blank);
        }
        let Ok([number @ .., c0, c1, c2, c3]) = <[u8; MARK_BYTES]>::try_from(noted.as_slice()) else {
            return Err(damaged(MARK_FILE, &format!("it has {} bytes", noted.len())));
        };
        if crc32fast::hash(&number) != u32::from_le_bytes([c0, c1, c2, c3]) {
            return Err(damaged(MARK_FILE, "its checksum is wrong"));
        }
        Ok(Noted::Write(u64::from_le_bytes(number)))
    }

    /// Notes that the write has become durable.
    pub(super) fn note(&mut self, number: u64) -> io::Result<()> {
        self.write(number)?;
        self.sync_behind()
    }

    /// The first note of a start. The file is never blank after it.
    pub(super) fn note_durably(&mut self, number: u64) -> io::Result<()> {
        self.write(number)?;
        self.file.sync()
    }

    fn write(&self, number: u64) -> io::Result<()> {
        let number = number.to_le_bytes();
        let mut bytes = [0; MARK_BYTES];
        bytes[..number.len()].copy_from_slice(&number);
        bytes[number.len()..].copy_from_slice(&crc32fast::hash(&number).to_le_bytes());
        self.file.write_at(0, &bytes)
    }

    /// Has the note synced by a thread of its own, unless that was begun a moment ago.
    fn sync_behind(&mut self) -> io::Result<()> {
        let is_recent = self.synced_at.is_some_and(|at| at.elapsed() < SYNC_PAUSE);
        if is_recent || self.syncing.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return Ok(());
        }
        self.synced_at = Some(Instant::now());
        if !self.file.is_real() {
            return self.file.sync();
        }
        let file = self.file.clone();
        let sync = move || {
            // Nothing rests on it; a disk that fails fails the next write, too.
            if let Err(error) = file.sync() {
                tracing::warn!(%error, "syncing '{MARK_FILE}'");
            }
        };
        let thread = thread::Builder::new().name("log-mark".into()).spawn(sync)?;
        self.syncing = Some(thread);
        Ok(())
    }
}

impl Drop for Mark {
    /// Whoever starts next has the directory for itself.
    fn drop(&mut self) {
        if let Some(thread) = self.syncing.take()
            && thread.join().is_err()
        {
            tracing::warn!("syncing '{MARK_FILE}' panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_file_has_its_whole_length_before_anything_is_noted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(MARK_FILE);
        // A first start that lost its power before it had synced anything.
        for length in 0..=MARK_BYTES {
            fs::write(&path, vec![0; length]).unwrap();
            assert_eq!(
                Mark::read(&directory.path().into()).unwrap(),
                Noted::Blank,
                "{length} bytes"
            );
            let mut mark = Mark::open(&directory.path().into()).unwrap();
            assert_eq!(fs::read(&path).unwrap(), [0; MARK_BYTES]);
            mark.note(7).unwrap();
            assert_eq!(Mark::read(&directory.path().into()).unwrap(), Noted::Write(7));
            Mark::open(&directory.path().into()).unwrap();
            assert_eq!(
                Mark::read(&directory.path().into()).unwrap(),
                Noted::Write(7),
                "opened again"
            );
        }
        let noted = fs::read(&path).unwrap();
        fs::write(&path, &noted[..5]).unwrap();
        assert!(matches!(
            Mark::read(&directory.path().into()),
            Err(OpenError::Damaged(_))
        ));
    }
}
