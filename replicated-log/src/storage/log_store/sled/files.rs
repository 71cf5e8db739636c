//! Looks at sled's files before sled does.
//!
//! What sled cannot read it takes for new, or for the end of a write that a crash cut short, or it says no more than that
//! something is corrupt, or panics. An operator has to be told which file is damaged, and a replica must never go on
//! with less than it had promised.

use std::path::Path;
use std::{fs, io};

use super::super::damage::damaged;
use super::super::layout::{OpenError, TREES_FILE};
use crate::storage::directory::Directory;

/// What sled was told when the directory was made.
const SETTINGS_FILE: &str = "conf";
/// sled takes a shorter one for missing.
const SETTINGS_BYTES_MIN: usize = 9;
/// Beginning of the names of the files in which sled notes where its pages are.
const INDEX_PREFIX: &str = "snap.";
/// Ending of one that was not finished when the process died. sled would take it for the newest.
const UNFINISHED: &str = ".generating";
/// Length and checksum at the end of such a file.
const INDEX_TAIL_BYTES: usize = 12;

/// Checks what has a checksum of its own. `was_durable`: some write had become durable, so that all files were there.
pub(super) fn check(directory: &Path, was_durable: bool) -> Result<(), OpenError> {
    let log = read_length(&directory.join(TREES_FILE))?;
    if was_durable && log.is_none_or(|bytes| bytes == 0) {
        return Err(damaged(TREES_FILE, "it is missing or empty"));
    }
    match fs::read(directory.join(SETTINGS_FILE)) {
        Ok(settings) if settings.len() >= SETTINGS_BYTES_MIN => {
            let (body, checksum) = settings.split_at(settings.len() - 4);
            if crc32fast::hash(body).to_le_bytes() != checksum {
                return Err(damaged(SETTINGS_FILE, "its checksum is wrong"));
            }
        }
        Ok(settings) if was_durable => {
            return Err(damaged(SETTINGS_FILE, &format!("it has {} bytes", settings.len())));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && was_durable => {
            return Err(damaged(SETTINGS_FILE, "it is missing"));
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        // sled writes it, again or for the first time.
        Ok(_) | Err(_) => {}
    }
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !name.starts_with(INDEX_PREFIX) {
            continue;
        }
        if name.ends_with(UNFINISHED) {
            fs::remove_file(entry.path())?;
            continue;
        }
        let index = fs::read(entry.path())?;
        let Some(end) = index.len().checked_sub(INDEX_TAIL_BYTES).filter(|end| *end > 0) else {
            return Err(damaged(&name, &format!("it has {} bytes", index.len())));
        };
        if crc32fast::hash(&index[..end]).to_le_bytes() != index[index.len() - 4..] {
            return Err(damaged(&name, "its checksum is wrong"));
        }
    }
    Ok(())
}

/// Removes the files that sled can do without, so that their damage does not hide the rest. For copies only.
pub(crate) fn remove_derived(directory: &Directory) -> io::Result<()> {
    let mut derived = directory.names()?;
    derived.retain(|name| name == SETTINGS_FILE || name.starts_with(INDEX_PREFIX));
    derived.iter().try_for_each(|name| directory.remove(name))
}

fn read_length(path: &Path) -> io::Result<Option<u64>> {
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some(metadata.len())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
