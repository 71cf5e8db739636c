//! A snapshot of a former cluster as what a new one begins with.
//!
//! It may hold hundreds of thousands of tasks, so it stays in its file: that is read once to check it, and again part by part when this
//! replica is the one that puts it into the log.

use std::fmt;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use master_core::Timestamp;
use master_core::command::RestoreState;
use master_core::registry::{Position, Restoration, RestorationParts};
use master_core::version::RESTORATION;
use replicated_log::COMMAND_BYTES_MAX;
use seams::Blocking;
use tokio::sync::mpsc;

use crate::SecretsKeys;
use crate::backup::producer;
use crate::backup::snapshot_file::{Inspection, SnapshotFileError, SnapshotHead, inspect_snapshot, open};

/// Bytes read at once.
const BUFFER_BYTES: usize = 1 << 20;
/// Parts read before the log has taken the one before.
const PARTS_AHEAD: usize = 1;
/// What the log carries besides the records of a part, at most.
const PART_OVERHEAD_BYTES: usize = 1 << 10;

/// A snapshot that was found whole.
pub(super) struct Snapshot {
    /// Stays the same when another file gets its name.
    file: Arc<File>,
    keys: SecretsKeys,
    head: SnapshotHead,
    pub(super) holds_version: bool,
    agents: u64,
    /// Of the former cluster: what it holds may need that.
    version: u32,
    state_hash: String,
    /// Checksums of the parts: what goes into the log is what was checked.
    parts: Arc<[u32]>,
    part_bytes: usize,
}

impl Snapshot {
    pub(super) fn read(file: File, keys: &SecretsKeys, part_bytes: usize) -> Result<Self, SnapshotFileError> {
        let file = Arc::new(file);
        let holds_version = open(&mut reader(&file), keys)?.0.holds_version;
        let Inspection { head, contents, .. } = inspect_snapshot(&mut reader(&file), keys)?;
        let mut parts = Vec::new();
        each_part(&file, keys, part_bytes, |part| {
            if part.records.len() + PART_OVERHEAD_BYTES > COMMAND_BYTES_MAX {
                let why = format!(
                    "a record of {} bytes exceeds the log's limit of {COMMAND_BYTES_MAX}",
                    part.records.len()
                );
                return Err(SnapshotFileError::Damaged(why));
            }
            parts.push(crc32fast::hash(&part.records));
            Ok(())
        })?;
        Ok(Snapshot {
            holds_version,
            keys: keys.clone(),
            file,
            head,
            agents: contents.agents,
            version: contents.version,
            state_hash: contents.state_hash,
            parts: parts.into(),
            part_bytes,
        })
    }

    /// The version that a cluster must have to begin with this.
    pub(super) fn needed_version(&self) -> u32 {
        self.version.max(RESTORATION.since)
    }

    /// Reads the parts on a thread of its own, no faster than they are taken. Ends with an error if the file is no longer what was checked.
    pub(super) fn parts(&self, blocking: Blocking) -> mpsc::Receiver<Result<RestoreState, SnapshotFileError>> {
        let (file, expected, part_bytes) = (self.file.clone(), self.parts.clone(), self.part_bytes);
        let keys = self.keys.clone();
        producer::spawn(blocking, PARTS_AHEAD, move |emit| {
            let mut checksums = expected.iter();
            let sent = each_part(&file, &keys, part_bytes, |part| {
                if checksums.next() != Some(&crc32fast::hash(&part.records)) {
                    return Err(SnapshotFileError::Damaged(
                        "it has changed since it was checked".to_owned(),
                    ));
                }
                // A leadership that has ended needs no more of them.
                Ok(emit(Ok(part))?)
            });
            if let Err(error) = sent {
                emit(Err(error)).ok();
            }
        })
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SnapshotHead {
            cluster, term, index, ..
        } = &self.head;
        write!(
            formatter,
            "the snapshot {} of cluster '{cluster}' at term {term} index {index} with {} agents",
            self.state_hash, self.agents
        )
    }
}

fn each_part(
    file: &Arc<File>,
    keys: &SecretsKeys,
    part_bytes: usize,
    mut take: impl FnMut(RestoreState) -> Result<(), SnapshotFileError>,
) -> Result<(), SnapshotFileError> {
    let mut input = reader(file);
    let (head, mut input) = open(&mut input, keys)?;
    let last = Position {
        term: head.term,
        index: head.index,
    };
    let restoration = Restoration::new(Timestamp(head.taken_at), last);
    let mut parts = RestorationParts::of_bytes(part_bytes, &mut input, restoration)?;
    while let Some(part) = parts.next_part()? {
        take(part)?;
    }
    Ok(())
}

fn reader(file: &Arc<File>) -> BufReader<FromStart> {
    let from_start = FromStart {
        file: file.clone(),
        offset: 0,
    };
    BufReader::with_capacity(BUFFER_BYTES, from_start)
}

/// Reads a file from its beginning, wherever others are in it.
struct FromStart {
    file: Arc<File>,
    offset: u64,
}

impl Read for FromStart {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(out, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}
