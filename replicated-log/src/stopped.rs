//! Reads what a replica that does not run has on its disk: for clusters that have lost their majority.
//!
//! Nothing in its directory is changed. sled writes to whatever it opens, and files that a person with other rights left behind would
//! keep the replica from starting; so the log is copied first. Snapshots are only ever read.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use openraft::EntryPayload;

use crate::log::opening::{LOG_DIRECTORY, SNAPSHOT_DIRECTORY, check_snapshot};
use crate::log_store::{OpenError, sled};
use crate::snapshot::{Image, newest_in};
use crate::state_machine::StateMachine;
use crate::type_config::{Entry, LogId, SnapshotMeta, position};
use crate::{LogPosition, NodeId};

/// Why the data of a stopped replica cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum StoppedError {
    /// The directory holds no log, or one in which nothing was ever written.
    #[error("{directory} contains no replicated log")]
    Nothing {
        /// The directory.
        directory: String,
    },
    /// The replica runs.
    #[error("{directory} is in use by a running process")]
    InUse {
        /// The directory.
        directory: String,
    },
    /// It was written by another version of the program.
    #[error("{directory} has format {found}, this version reads format {expected}: use the version that wrote it")]
    OtherFormat {
        /// The directory.
        directory: String,
        /// The format found.
        found: u8,
        /// The format of this version.
        expected: u8,
    },
    /// It is not what was written.
    #[error("{directory} is damaged: {reason}")]
    Damaged {
        /// The directory.
        directory: String,
        /// What was found where.
        reason: String,
    },
    /// It cannot be read or copied.
    #[error("cannot read {directory}")]
    Storage {
        /// The directory.
        directory: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// What a stopped replica has on its disk.
#[derive(Debug)]
pub struct StoppedMember {
    /// Its id.
    pub node_id: NodeId,
    /// The name of its cluster.
    pub cluster_name: String,
    /// The last entry that it knew to be committed. This is noted late: entries behind it may have been acknowledged, too.
    pub committed: Option<LogPosition>,
    /// The last entry that it has. Of several replicas the one with the largest position has every entry that any of them can have
    /// acknowledged with a majority.
    pub last: Option<LogPosition>,
    snapshot: Option<(SnapshotMeta, Image)>,
    /// Those behind the snapshot.
    entries: Vec<Entry>,
}

impl StoppedMember {
    /// Reads the data directory of a replica. `scratch` is an empty directory for a copy of the log, which takes some 100 MB. Blocks.
    pub fn read(data_dir: &Path, scratch: &Path) -> Result<Self, StoppedError> {
        let directory = || data_dir.display().to_string();
        let read = || -> Result<Option<Self>, OpenError> {
            let log = sled::place_of(&data_dir.join(LOG_DIRECTORY));
            let Some(_lock) = lock(&log)? else { return Ok(None) };
            copy(&log, scratch)?;
            let Some((node, recovered)) = sled::read(scratch)? else {
                return Ok(None);
            };
            let snapshot = newest_in(&data_dir.join(SNAPSHOT_DIRECTORY))?;
            let covered = snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id);
            check_snapshot(&recovered, covered)?;
            let is_behind = |entry: &Entry| covered.is_none_or(|covered| entry.log_id.index > covered.index);
            let entries: Vec<Entry> = recovered.entries.into_iter().filter(is_behind).collect();
            let last = entries.last().map(|entry| entry.log_id).or(covered);
            let known = |log_id: Option<LogId>| log_id.as_ref().map(position);
            Ok(Some(StoppedMember {
                node_id: node.node_id,
                cluster_name: node.cluster_name,
                committed: known(recovered.committed.max(covered)),
                last: known(last),
                snapshot,
                entries,
            }))
        };
        match read() {
            Ok(Some(member)) => Ok(member),
            Ok(None) => Err(StoppedError::Nothing { directory: directory() }),
            Err(error) => Err(stopped_error(directory(), error)),
        }
    }

    /// The state in its newest snapshot, if it has one. Blocks.
    ///
    /// Errors: the snapshot is damaged; the text names the file.
    pub fn snapshot<S: StateMachine>(&self) -> io::Result<Option<S::View>> {
        let image = self.snapshot.as_ref().map(|(_, image)| image);
        image.map(|image| Ok(image.read_view(S::read_snapshot)?.1)).transpose()
    }

    /// Every command behind that snapshot, in order.
    pub fn commands(&self) -> impl Iterator<Item = (LogPosition, &Bytes)> {
        self.entries.iter().flat_map(|entry| {
            let commands = match &entry.payload {
                EntryPayload::Normal(group) => group.commands(),
                EntryPayload::Blank | EntryPayload::Membership(_) => &[],
            };
            commands.iter().map(|command| (position(&entry.log_id), command))
        })
    }
}

fn stopped_error(directory: String, error: OpenError) -> StoppedError {
    match error {
        OpenError::Format { found, expected } => StoppedError::OtherFormat {
            directory,
            found,
            expected,
        },
        OpenError::Foreign { what, found, .. } => StoppedError::Damaged {
            directory,
            reason: format!("it belongs to {what} '{found}'"),
        },
        OpenError::Damaged(reason) => StoppedError::Damaged { directory, reason },
        OpenError::Io(error) if error.kind() == io::ErrorKind::WouldBlock => StoppedError::InUse { directory },
        OpenError::Io(error) if error.kind() == io::ErrorKind::InvalidData => StoppedError::Damaged {
            directory,
            reason: error.to_string(),
        },
        OpenError::Io(source) => StoppedError::Storage { directory, source },
    }
}

/// Keeps the replica from starting while its log is copied. `None`: there is no log.
///
/// Errors: `WouldBlock` if the replica runs.
fn lock(log: &Path) -> io::Result<Option<File>> {
    let file = match File::open(log.join(sled::SLED_FILE)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Copies what is in a directory, with the directories in it.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut waiting: Vec<(PathBuf, PathBuf)> = vec![(from.to_owned(), to.to_owned())];
    while let Some((from, to)) = waiting.pop() {
        fs::create_dir_all(&to)?;
        for entry in fs::read_dir(&from)? {
            let entry = entry?;
            let target = to.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                waiting.push((entry.path(), target));
            } else {
                fs::copy(entry.path(), target)?;
            }
        }
    }
    Ok(())
}
