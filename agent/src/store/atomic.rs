//! Whole-file writes that are either there or not: temporary name, sync, rename, sync of the directory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// End of a temporary name; no encoded id contains it.
pub(crate) const TEMPORARY: &str = "~";

/// Replaces the file `path` by `content`, durably.
///
/// When it returns `Ok`, the new content survives a power failure; when it fails, the old content is untouched.
pub(crate) fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let directory = path
        .parent()
        .ok_or_else(|| io::Error::other("the path has no parent directory"))?;
    let temporary = temporary(path);
    let mut file = create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_directory(directory)
}

/// The same for what means nothing after a power failure, which may leave any part of it.
pub(crate) fn write_volatile(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = temporary(path);
    create(&temporary)?.write_all(content)?;
    fs::rename(&temporary, path)
}

/// Creates or empties a file for the agent's user alone. The mode of `meta` is not enough: a host volume can begin below it.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
}

pub(crate) fn temporary(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(TEMPORARY);
    temporary.into()
}

/// Makes creations, renames and removals in `directory` durable.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
