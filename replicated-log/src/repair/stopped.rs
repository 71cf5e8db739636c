//! Reads what a replica that does not run has on its disk: for clusters that have lost their majority.
//!
//! Nothing in its directory is changed. sled writes to whatever it opens, and files that a person with other rights left behind would
//! keep the replica from starting; so the log is copied first. Snapshots are only ever read.

use std::fs::{self, File, TryLockError};
use std::io;
use std::io::Write;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use openraft::EntryPayload;

use crate::integrity::quarantine::Quarantine;
use crate::storage::directory::{self, Directory, LOG, SNAPSHOTS, if_present};
use crate::storage::fragments::Fragments;
use crate::storage::log_store::{NodeRecord, OpenError, TREES_FILE, sled};
use crate::storage::snapshot::{Image, check_snapshot};
use crate::storage::{log_store, snapshot, staging};
use crate::transport::proto::Controls;
use crate::types::state_machine::StateMachine;
use crate::types::type_config::{Entry, SnapshotMeta, position};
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
    damage: Option<String>,
    missing: Option<String>,
    holds_version: bool,
}

impl StoppedMember {
    /// Reads the data directory of a replica. `scratch` is an empty directory for a copy of the log, which takes some 100 MB. Blocks.
    ///
    /// Damage is an error unless it has cost nothing.
    pub fn read(data_dir: &Path, scratch: &Path) -> Result<Self, StoppedError> {
        let member = Self::salvage(data_dir, scratch)?;
        match member.damage.clone().filter(|_| member.missing.is_some()) {
            Some(reason) => Err(StoppedError::Damaged {
                directory: data_dir.display().to_string(),
                reason,
            }),
            None => Ok(member),
        }
    }

    /// Like [`StoppedMember::read`], but keeps what precedes the first unreadable entry. If the replica's identity is lost, the id
    /// is 0 and the cluster's name is empty.
    pub fn salvage(data_dir: &Path, scratch: &Path) -> Result<Self, StoppedError> {
        let directory = data_dir.display().to_string();
        match Self::open(&data_dir.into(), &scratch.into()) {
            Ok(Some(member)) => Ok(member),
            Ok(None) => Err(StoppedError::Nothing { directory }),
            Err(error) => Err(stopped_error(directory, error)),
        }
    }

    fn open(data: &Directory, scratch: &Directory) -> Result<Option<Self>, OpenError> {
        let (source, snapshots) = (
            sled::place_of(staging::locate(data, LOG)?.path()),
            staging::locate(data, SNAPSHOTS)?,
        );
        let _lock = lock(&source)?;
        // sled may change a damaged copy, so each attempt has its own.
        let fresh_copy = || {
            scratch.remove(LOG)?;
            copy(&source, scratch.child(LOG).path()).map(|()| scratch.child(LOG))
        };
        let (node, log, damage) = match read_intact(&fresh_copy()?, &snapshots) {
            Ok(None) => return Ok(None),
            Ok(Some((node, log))) => (Some(node), log, None),
            Err(error) if error.is_damage() => {
                let (mut node, mut log) = log_store::salvage(&fresh_copy()?)?;
                if node.is_none() {
                    sled::remove_derived(&fresh_copy()?)?;
                    (node, log) = log_store::salvage(&scratch.child(LOG))?;
                }
                log.set_snapshot(snapshot::newest_if_intact(&snapshots, Image::verify)?);
                (node, log, Some(io::Error::from(error).to_string()))
            }
            Err(error) => return Err(error),
        };
        let quarantine = Quarantine::read(&scratch.child(LOG))?.map(|cause| cause.reason().to_owned());
        let (node_id, cluster_name) = node.map(|node| (node.node_id, node.cluster_name)).unwrap_or_default();
        let entries = Vec::from_iter(log.readable().cloned());
        let last = entries.last().map(|entry| entry.log_id).or(log.covered());
        Ok(Some(StoppedMember {
            node_id,
            cluster_name,
            committed: log.committed.max(log.covered()).min(last).as_ref().map(position),
            last: last.as_ref().map(position),
            damage: damage.or(quarantine),
            missing: missing(&log),
            holds_version: !Controls::read(data).holders().is_empty(),
            snapshot: log.snapshot,
            entries,
        }))
    }

    /// Whether its cluster's version was [held](crate::ReplicatedLog::version_holders).
    pub fn holds_version(&self) -> bool {
        self.holds_version
    }

    /// The first damage that was found.
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// Which entries [`StoppedMember::salvage`] had to leave out.
    pub fn missing(&self) -> Option<&str> {
        self.missing.as_deref()
    }

    /// Leaves out the entries from this index on.
    ///
    /// Errors: the snapshot includes that entry.
    pub fn truncate(&mut self, index: u64) -> io::Result<()> {
        let covered = self.snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id);
        if let Some(covered) = covered.filter(|covered| covered.index >= index) {
            let reason = format!("the snapshot already includes the entries up to {}", covered.index);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        }
        self.entries.retain(|entry| entry.log_id.index < index);
        self.last = self
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(covered)
            .as_ref()
            .map(position);
        self.committed = self.committed.min(self.last);
        Ok(())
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

fn read_intact(log: &Directory, snapshots: &Directory) -> Result<Option<(NodeRecord, Fragments)>, OpenError> {
    let (node, recovered) = sled::read(log.path())?.unzip();
    let (recovered, snapshot) = (recovered.unwrap_or_default(), snapshot::newest(snapshots)?);
    let meta = snapshot.as_ref().map(|(_, image)| image.verify()).transpose()?;
    check_snapshot(&recovered, meta.and_then(|meta| meta.last_log_id))?;
    let mut log = Fragments::from(recovered);
    log.set_snapshot(snapshot);
    Ok(node.map(|node| (node, log)))
}

fn missing(log: &Fragments) -> Option<String> {
    let last = log.last.map_or(0, |last| last.index);
    match (log.missing().into_keys().next(), log.is_exact) {
        (None, true) => None,
        (None, false) => Some(format!("any log entries after {last}")),
        (Some(first), true) => Some(format!("log entries {first} to {last}")),
        (Some(first), false) => Some(format!("log entries {first} to {last}, and any later ones")),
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
        other => StoppedError::Storage {
            directory,
            source: other.into(),
        },
    }
}

/// Keeps the replica from starting while its log is copied. `None`: there is no log.
///
/// Errors: `WouldBlock` if the replica runs.
fn lock(log: &Path) -> io::Result<Option<File>> {
    let file = match File::open(log.join(TREES_FILE)) {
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
    const COPY_BYTES: usize = 1 << 20;
    let mut waiting: Vec<(PathBuf, PathBuf)> = vec![(from.to_owned(), to.to_owned())];
    while let Some((from, to)) = waiting.pop() {
        fs::create_dir_all(&to)?;
        for entry in if_present(fs::read_dir(&from))?.into_iter().flatten() {
            let entry = entry?;
            let target = to.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                waiting.push((entry.path(), target));
            } else {
                let source = directory::File::Real(File::open(entry.path())?.into());
                let mut target = File::create(target)?;
                for offset in (0..source.len()?).step_by(COPY_BYTES) {
                    target.write_all(&source.read_around_errors(offset, COPY_BYTES)?)?;
                }
            }
        }
    }
    Ok(())
}
