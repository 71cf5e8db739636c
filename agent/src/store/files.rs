//! The file operations that the store is built on, so that it also runs on a simulated disk.

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::{StoreError, atomic, create_volatile};

/// A file system. Missing files and directories read as absent and empty, and can be removed.
pub(crate) trait Files: Debug + Send + Sync {
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>>;

    /// The paths in a directory, sorted.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;

    fn is_dir(&self, path: &Path) -> bool;

    fn exists(&self, path: &Path) -> bool;

    /// Creates a directory and its parents. A power failure may undo that until each parent is synced.
    fn create_directory(&self, path: &Path) -> Result<(), StoreError>;

    /// Replaces a file atomically and durably, which also syncs its directory.
    fn write(&self, path: &Path, content: &[u8]) -> io::Result<()>;

    fn sync_directory(&self, directory: &Path) -> io::Result<()>;

    /// Removes a file, or a directory with its contents.
    fn remove(&self, path: &Path) -> io::Result<()>;
}

/// The file system of this host.
#[derive(Debug)]
pub(crate) struct LocalFiles;

impl Files for LocalFiles {
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            content => content.map(Some),
        }
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let listing = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            listing => listing?,
        };
        let mut paths = listing.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }

    fn is_dir(&self, path: &Path) -> bool {
        path.is_dir()
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn create_directory(&self, path: &Path) -> Result<(), StoreError> {
        create_volatile(path).map(drop)
    }

    fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        atomic::write(path, content)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        atomic::sync_directory(directory)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        // What a task has changed of its image may be left in there.
        crate::beneath::remove(path)
    }
}
