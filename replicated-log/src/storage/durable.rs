//! Making names durable: a file survives the loss of power only if its directory was synced after it got its name.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

const DESCRIPTOR_RETRY: Duration = Duration::from_millis(100);
/// After a minute the replica fails instead, and its restart frees what has leaked.
const DESCRIPTOR_RETRIES: u32 = 600;

/// Retries `open` while the process has no file descriptor left. Blocks.
pub(crate) fn with_descriptor<T>(open: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..DESCRIPTOR_RETRIES {
        match open() {
            Err(error) if seams::is_out_of_descriptors(&error) => std::thread::sleep(DESCRIPTOR_RETRY),
            result => return result,
        }
    }
    open()
}

/// Makes the names in a directory durable.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    with_descriptor(|| File::open(directory))?.sync_all()
}

/// Makes a directory durable with everything below it.
pub(crate) fn sync_everything(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_everything(&entry.path())?;
        } else {
            File::open(entry.path())?.sync_all()?;
        }
    }
    sync_directory(directory)
}

/// Creates a directory and its missing ancestors, all of which survive the loss of power when this returns.
pub(crate) fn create_directory(directory: &Path) -> io::Result<()> {
    let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
    if let Some(parent) = parent
        && !parent.exists()
    {
        create_directory(parent)?;
    }
    match fs::create_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists || !directory.is_dir() => return Err(error),
        _ => {}
    }
    // Also when it was there: an earlier run may have died before this.
    sync_directory(parent.unwrap_or(Path::new(".")))
}
