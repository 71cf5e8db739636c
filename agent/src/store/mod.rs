//! What the agent knows of itself and its tasks, on disk: `<work_dir>/meta`.
//!
//! Responsible for the layout, the versioned records and their atomic replacement. Must never decide anything: which
//! records exist and what they hold is the book's business ([`crate::book`]).
//!
//! ```text
//! meta/lock                                   held by the one agent of this work_dir
//! meta/notify                                 named pipe: supervisors tell which process changed
//! meta/boot_id                                the kernel's boot id of the last start
//! meta/reserve                                holds space for records on a full disk
//! meta/reserve-inodes/                        holds inodes for them
//! meta/agent                                  AgentRecord
//! meta/members                                the cluster and its masters, as text
//! meta/identity                               IdentityRecord
//! meta/denied                                 DeniedRecord
//! meta/sessions/<n>/...                       supervisor files of sessions; nothing that a next agent needs
//! meta/frameworks/<f>/framework               FrameworkRecord
//! meta/frameworks/<f>/executors/<c>/executor  ExecutorRecord, <c> the container id of the run
//! meta/frameworks/<f>/executors/<c>/tasks/<t> TaskRecord
//! meta/frameworks/<f>/executors/<c>/processes/<p>/...   supervisor files, see `supervisor::spec`
//! ```

pub(crate) mod atomic;
mod files;
pub(crate) mod layout;
pub(crate) mod record;
mod recover;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::beneath;

pub(crate) use files::{Files, LocalFiles};
pub(crate) use layout::Layout;
pub(crate) use recover::{Recovered, RecoveredExecutor, RecoveredFramework, recover};

/// A write or read of the store failed; the agent cannot go on, since it may only speak about what is on disk.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// An operation on a file failed.
    #[error("cannot {operation} {}", path.display())]
    Io {
        /// What was tried.
        operation: &'static str,
        /// On which file.
        path: PathBuf,
        /// Why it failed.
        source: std::io::Error,
    },
    /// A record does not decode.
    #[error("{} is damaged: {detail}", path.display())]
    Damaged {
        /// The record.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// Another agent uses this work directory.
    #[error("{} is locked: another agent uses this work_dir", path.display())]
    Locked {
        /// The lock.
        path: PathBuf,
    },
}

/// The operation of a [`StoreError`] that has an [unwritten file](StoreError::unwritten_file).
const WRITE: &str = "write";

impl StoreError {
    /// The message, followed by its cause.
    pub(crate) fn with_source(self) -> String {
        match std::error::Error::source(&self) {
            Some(source) => format!("{self}: {source}"),
            None => self.to_string(),
        }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, StoreError::Io { source, .. } if crate::disk::is_full(source))
    }

    pub(crate) fn is_out_of_descriptors(&self) -> bool {
        matches!(self, StoreError::Io { source, .. } if seams::is_out_of_descriptors(source))
    }

    /// The record that could not be written.
    pub(crate) fn unwritten_file(&self) -> Option<&Path> {
        match self {
            StoreError::Io {
                operation: WRITE, path, ..
            } => Some(path),
            _ => None,
        }
    }

    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| StoreError::Io {
            operation,
            path,
            source,
        }
    }
}

/// Changes that must be on disk before anything is said about them. Later changes of one file replace earlier ones.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    writes: BTreeMap<PathBuf, Bytes>,
    removals: BTreeSet<PathBuf>,
    /// Directories that were to be removed, and have been written to since.
    renewed: BTreeSet<PathBuf>,
    /// Directories in which others have been made for the records.
    unsynced: BTreeSet<PathBuf>,
}

impl Changes {
    /// Replaces the record at `path`.
    pub(crate) fn write(&mut self, path: PathBuf, content: Bytes) {
        self.removals.remove(&path);
        let above = path.ancestors().filter_map(|directory| self.removals.take(directory));
        self.renewed.extend(above);
        self.writes.insert(path, content);
    }

    /// Removes a record or a whole directory.
    pub(crate) fn remove(&mut self, path: PathBuf) {
        self.writes.retain(|written, _| !written.starts_with(&path));
        self.removals.insert(path);
    }

    /// Whether there is nothing to do.
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.removals.is_empty() && self.unsynced.is_empty()
    }

    /// Prepares the directories of the records. Others may make their own in them only afterwards: those would be removed, or
    /// make a new directory pass for one that is durable.
    pub(crate) fn make_way(&mut self, files: &dyn Files) -> Result<(), StoreError> {
        self.renewed.iter().try_for_each(|path| remove(files, path))?;
        self.renewed.clear();
        for directory in self.writes.keys().filter_map(|path| path.parent()) {
            // Noted first: a failed attempt may create some of them.
            let missing = directory.ancestors().take_while(|it| !files.is_dir(it));
            self.unsynced
                .extend(missing.filter_map(Path::parent).map(Path::to_path_buf));
            files.create_directory(directory)?;
        }
        Ok(())
    }

    /// Makes every change durable, removals last: what they hold may be needed until its successor is there.
    /// Can be repeated after an error.
    pub(crate) fn commit(&mut self, files: &dyn Files) -> Result<(), StoreError> {
        self.make_way(files)?;
        while let Some(record) = self.writes.first_entry() {
            let path = record.key();
            files.write(path, record.get()).map_err(StoreError::io(WRITE, path))?;
            if let Some(synced) = path.parent() {
                self.unsynced.remove(synced);
            }
            record.remove();
        }
        sync_directories(files, self.unsynced.iter().map(PathBuf::as_path))?;
        self.unsynced.clear();
        self.removals.iter().try_for_each(|path| remove(files, path))?;
        self.removals.clear();
        Ok(())
    }
}

fn remove(files: &dyn Files, path: &Path) -> Result<(), StoreError> {
    files.remove(path).map_err(StoreError::io("remove", path))
}

/// Attempts at a directory whose parents [`remove_with_empty_parents`] may take away meanwhile: it takes each once.
const CREATE_ATTEMPTS: u32 = 16;

/// Creates a directory with its missing parents, durably.
pub(crate) fn create_directories(path: &Path) -> Result<(), StoreError> {
    sync_directories(&LocalFiles, create_volatile(path)?)
}

/// The same, but a power failure may undo it until the directories that this returns are synced.
pub(crate) fn create_volatile(path: &Path) -> Result<Vec<&Path>, StoreError> {
    for _ in 1..CREATE_ATTEMPTS {
        match create_missing(path) {
            Err(StoreError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {}
            result => return result,
        }
    }
    create_missing(path)
}

fn create_missing(path: &Path) -> Result<Vec<&Path>, StoreError> {
    let missing: Vec<&Path> = path.ancestors().take_while(|it| !it.is_dir()).collect();
    for path in missing.iter().rev() {
        // Whatever the umask: a task that could write here could put a link in the place of a sandbox.
        match fs::DirBuilder::new().mode(0o755).create(path) {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                return Err(StoreError::io("create", path)(error));
            }
            _ => {}
        }
    }
    Ok(missing.iter().filter_map(|path| path.parent()).collect())
}

fn sync_directories<'a>(files: &dyn Files, directories: impl IntoIterator<Item = &'a Path>) -> Result<(), StoreError> {
    let sync = |directory| {
        files
            .sync_directory(directory)
            .map_err(StoreError::io("sync", directory))
    };
    directories.into_iter().try_for_each(sync)
}

/// Removes a directory, and of the `levels` directories above it those that it leaves empty.
pub(crate) fn remove_with_empty_parents(path: &Path, levels: usize) -> Result<(), StoreError> {
    beneath::remove(path).map_err(StoreError::io("remove", path))?;
    for parent in path.ancestors().skip(1).take(levels) {
        match fs::remove_dir(parent) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::DirectoryNotEmpty => break,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(StoreError::io("remove", parent)(error)),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_drops_pending_writes_below_it_and_a_later_write_revives() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("a/b/record");
        let mut changes = Changes::default();
        changes.write(file.clone(), Bytes::from_static(b"one"));
        changes.commit(&LocalFiles).unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"one");

        changes.write(file.clone(), Bytes::from_static(b"two"));
        changes.remove(root.path().join("a"));
        changes.commit(&LocalFiles).unwrap();
        assert!(!root.path().join("a").exists());
        assert!(changes.is_empty());
    }

    #[test]
    fn a_write_into_a_directory_that_is_being_removed_is_all_that_stays_of_it() {
        let root = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|run| root.path().join("framework/executors").join(run));
        let mut changes = Changes::default();
        changes.write(old.clone(), Bytes::from_static(b"ended"));
        changes.commit(&LocalFiles).unwrap();

        changes.remove(root.path().join("framework"));
        changes.write(new.clone(), Bytes::from_static(b"runs"));
        changes.commit(&LocalFiles).unwrap();
        assert!(!old.exists());
        assert_eq!(fs::read(&new).unwrap(), b"runs");
    }

    #[test]
    fn new_directories_of_records_are_synced_although_a_process_directory_was_made_in_them_first() {
        let root = tempfile::tempdir().unwrap();
        let (executors, run) = (root.path().join("executors"), root.path().join("executors/run"));
        let mut changes = Changes::default();
        changes.write(run.join("executor"), Bytes::from_static(b"record"));
        changes.make_way(&LocalFiles).unwrap();
        create_volatile(&run.join("processes/first")).unwrap();
        changes.make_way(&LocalFiles).unwrap();
        assert_eq!(changes.unsynced, BTreeSet::from([root.path().to_path_buf(), executors]));
        changes.commit(&LocalFiles).unwrap();
        assert!(changes.is_empty());
        assert!(run.join("processes/first").is_dir());
    }

    #[test]
    fn only_parents_that_are_left_empty_go_with_a_directory() {
        let root = tempfile::tempdir().unwrap();
        let (one, two) = (root.path().join("f/a/1"), root.path().join("f/b/2"));
        for path in [&one, &two] {
            create_directories(path).unwrap();
            fs::write(path.join("stdout"), "text").unwrap();
        }
        remove_with_empty_parents(&one, 2).unwrap();
        assert!(!root.path().join("f/a").exists());
        assert!(two.join("stdout").exists());
        remove_with_empty_parents(&one, 2).unwrap();
        assert!(two.exists(), "what is gone already does no harm");
        remove_with_empty_parents(&two, 1).unwrap();
        assert!(!root.path().join("f/b").exists());
        assert!(root.path().join("f").exists(), "as many levels as were asked for");
    }

    #[test]
    fn a_directory_is_created_also_while_its_parents_are_being_removed() {
        let root = tempfile::tempdir().unwrap();
        let (old, new) = (root.path().join("f/e/runs/old"), root.path().join("f/e/runs/new"));
        for _ in 0..200 {
            create_directories(&old).unwrap();
            std::thread::scope(|scope| {
                let removal = scope.spawn(|| remove_with_empty_parents(&old, 3));
                create_directories(&new).unwrap();
                removal.join().unwrap().unwrap();
            });
            assert!(new.is_dir());
            fs::remove_dir(&new).unwrap();
        }
    }
}
