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

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::super::layout::OpenError;
use super::SLED_FILE;
use super::files::damaged;
use super::journal::JOURNAL_FILE;

/// Name of the file in the store's directory.
const MARK_FILE: &str = "reached";
/// The number (u64, little-endian) and the CRC-32 of its bytes.
const MARK_BYTES: usize = 12;

/// Pause between two syncs of the note.
const SYNC_PAUSE: Duration = Duration::from_secs(1);

/// The file that holds the number of the last durable write.
pub(super) struct Mark {
    file: Arc<File>,
    /// When the last sync of the note began, and who waits for it.
    syncing: Option<(Instant, JoinHandle<()>)>,
}

impl Mark {
    /// Opens or creates the file in the store's directory, and gives it its whole length; the caller syncs it before the first
    /// note.
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join(MARK_FILE);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        if file.metadata()?.len() < MARK_BYTES as u64 {
            file.write_all_at(&[0; MARK_BYTES], 0)?;
        }
        Ok(Mark {
            file: Arc::new(file),
            syncing: None,
        })
    }

    /// Compares with the number that sled came up with.
    pub(super) fn check(noted: Option<u64>, recovered: u64) -> Result<(), OpenError> {
        match noted {
            // The first write begins after the file's name has become durable.
            None if recovered > 0 => Err(damaged(MARK_FILE, "it is missing")),
            Some(noted) if recovered < noted => {
                let what = format!(
                    "its end is missing, or that of file '{JOURNAL_FILE}': write {noted} had become durable, but the log is \
                     readable up to write {recovered} only"
                );
                Err(damaged(SLED_FILE, &what))
            }
            _ => Ok(()),
        }
    }

    /// The noted number, 0 while there is none; `None` without the file.
    pub(super) fn read(directory: &Path) -> Result<Option<u64>, OpenError> {
        let noted = match fs::read(directory.join(MARK_FILE)) {
            Ok(noted) => noted,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        // Nothing was noted yet. When the power went, its name may have been durable and its length not.
        if noted.len() <= MARK_BYTES && noted.iter().all(|byte| *byte == 0) {
            return Ok(Some(0));
        }
        let Ok([number @ .., c0, c1, c2, c3]) = <[u8; MARK_BYTES]>::try_from(noted.as_slice()) else {
            return Err(damaged(MARK_FILE, &format!("it has {} bytes", noted.len())));
        };
        if crc32fast::hash(&number) != u32::from_le_bytes([c0, c1, c2, c3]) {
            return Err(damaged(MARK_FILE, "its checksum is wrong"));
        }
        Ok(Some(u64::from_le_bytes(number)))
    }

    /// Notes that the write has become durable.
    pub(super) fn note(&mut self, number: u64) -> io::Result<()> {
        let number = number.to_le_bytes();
        let mut bytes = [0; MARK_BYTES];
        bytes[..number.len()].copy_from_slice(&number);
        bytes[number.len()..].copy_from_slice(&crc32fast::hash(&number).to_le_bytes());
        self.file.write_all_at(&bytes, 0)?;
        self.sync_behind()
    }

    /// Has the note synced by a thread of its own, unless that was begun a moment ago.
    fn sync_behind(&mut self) -> io::Result<()> {
        let is_recent =
            |(begun, thread): &(Instant, JoinHandle<()>)| begun.elapsed() < SYNC_PAUSE || !thread.is_finished();
        if self.syncing.as_ref().is_some_and(is_recent) {
            return Ok(());
        }
        let file = Arc::clone(&self.file);
        let sync = move || {
            // Nothing rests on it; a disk that fails fails the next write, too.
            if let Err(error) = file.sync_data() {
                tracing::warn!(%error, "syncing '{MARK_FILE}'");
            }
        };
        let thread = thread::Builder::new().name("log-mark".into()).spawn(sync)?;
        self.syncing = Some((Instant::now(), thread));
        Ok(())
    }
}

impl Drop for Mark {
    /// Whoever starts next has the directory for itself.
    fn drop(&mut self) {
        if let Some((_, thread)) = self.syncing.take()
            && thread.join().is_err()
        {
            tracing::warn!("syncing '{MARK_FILE}' panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_its_whole_length_before_anything_is_noted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(MARK_FILE);
        // A first start that lost its power before it had synced anything.
        for length in 0..=MARK_BYTES {
            fs::write(&path, vec![0; length]).unwrap();
            assert_eq!(Mark::read(directory.path()).unwrap(), Some(0), "{length} bytes");
            let mut mark = Mark::open(directory.path()).unwrap();
            assert_eq!(fs::read(&path).unwrap(), [0; MARK_BYTES]);
            mark.note(7).unwrap();
            assert_eq!(Mark::read(directory.path()).unwrap(), Some(7));
            Mark::open(directory.path()).unwrap();
            assert_eq!(Mark::read(directory.path()).unwrap(), Some(7), "opened again");
        }
        let noted = fs::read(&path).unwrap();
        fs::write(&path, &noted[..5]).unwrap();
        assert!(matches!(Mark::read(directory.path()), Err(OpenError::Damaged(_))));
    }
}
