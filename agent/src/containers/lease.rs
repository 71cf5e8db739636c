//! A directory that stands for resources on the host, with a file that each of their users keeps locked.
//!
//! The kernel counts the users, so a crash cannot lose a reference. The last user removes the resources; if it cannot,
//! the directory stays and the sweeper retries.

use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{cannot, entries};
use crate::disk::if_present;

const LEASE: &str = "lease";

#[derive(Debug)]
pub(crate) struct Lease {
    pub(super) directory: PathBuf,
    /// A child process that inherits it keeps the lease.
    pub(super) file: File,
}

impl Lease {
    /// Creates or joins a lease. Waits for a removal that is in progress.
    pub(crate) fn acquire(directory: PathBuf) -> Result<Lease, String> {
        loop {
            fs::create_dir_all(&directory).map_err(cannot("create", &directory))?;
            let Some(lease) = Lease::open(&directory)? else {
                continue;
            };
            lease.file.lock_shared().map_err(cannot("lock", &directory))?;
            if lease.exists()? {
                return Ok(lease);
            }
        }
    }

    /// Opens a lease without becoming one of its users.
    pub(super) fn open(directory: &Path) -> Result<Option<Lease>, String> {
        let opened = File::options()
            .read(true)
            .append(true)
            .create(true)
            .open(directory.join(LEASE));
        let file = if_present(opened).map_err(cannot("open", directory))?;
        Ok(file.map(|file| Lease {
            directory: directory.to_owned(),
            file,
        }))
    }

    fn exists(&self) -> Result<bool, String> {
        Ok(self.file.metadata().map_err(cannot("stat", &self.directory))?.nlink() > 0)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(super) fn id(&self) -> String {
        self.directory
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    }

    /// Unless the lease has other users, calls `remove`, deletes the directory and returns true.
    pub(super) fn release(&self, remove: impl FnOnce(&Lease) -> Result<(), String>) -> Result<bool, String> {
        // Linux drops the shared lock even if this fails, so one of two concurrent calls succeeds.
        match self.file.try_lock() {
            Ok(()) if self.exists()? => remove(self)?,
            Ok(()) | Err(TryLockError::WouldBlock) => return Ok(false),
            Err(TryLockError::Error(error)) => return Err(cannot("lock", &self.directory)(error)),
        }
        let mut paths = entries(&self.directory)?;
        paths.sort_by_key(|path| path.ends_with(LEASE));
        for path in paths {
            // Never recursively: a directory here is a mount point for a task's data.
            let removed = if path.is_dir() {
                fs::remove_dir(&path)
            } else {
                fs::remove_file(&path)
            };
            removed.map_err(cannot("remove", &path))?;
        }
        match if_present(fs::remove_dir(&self.directory)) {
            // It is not empty if a new user has arrived.
            Err(error) if error.kind() != ErrorKind::DirectoryNotEmpty => Err(cannot("remove", &self.directory)(error)),
            _ => Ok(true),
        }
    }
}

/// Opens a lock file, and creates it and its directory if necessary.
pub(super) fn lock_file(path: &Path) -> Result<File, String> {
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .map_err(cannot("create", path))?;
    File::options()
        .append(true)
        .create(true)
        .open(path)
        .map_err(cannot("open", path))
}

/// Excludes other processes until the file is dropped.
pub(super) fn lock(path: &Path) -> Result<File, String> {
    let file = lock_file(path)?;
    file.lock().map_err(cannot("lock", path))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_user_removes_and_a_failed_removal_can_be_retried() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("a");
        let [first, second] = [(); 2].map(|()| Lease::acquire(directory.clone()).unwrap());
        assert_eq!(first.release(|_| Err("in use".into())), Ok(false));
        assert_eq!(second.release(|_| Err("down".into())), Err("down".into()));
        second.file.unlock().unwrap();
        assert_eq!(Lease::open(&directory).unwrap().unwrap().release(|_| Ok(())), Ok(true));
        assert!(!directory.exists());
    }
}
