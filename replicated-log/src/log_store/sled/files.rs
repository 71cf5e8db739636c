//! Looks at sled's files before sled does.
//!
//! What sled cannot read it takes for new, or for the end of a write that a crash cut short, or it says no more than that
//! something is corrupt, or panics. An operator has to be told which file is damaged, and a replica must never go on
//! with less than it had promised.

use std::fs;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use super::super::layout::OpenError;
use super::SLED_FILE;

/// What sled was told when the directory was made.
const SETTINGS_FILE: &str = "conf";
/// sled takes a shorter one for missing.
const SETTINGS_BYTES_MIN: usize = 9;
/// Beginning of the names of the files in which sled notes where its pages are.
const INDEX_PREFIX: &str = "snap.";
/// Ending of one that was not finished when the process died. sled would take it for the newest.
const UNFINISHED: &str = ".generating";
/// How a reason begins that names its file.
const NAMED: &str = "file '";
/// Length and checksum at the end of such a file.
const INDEX_TAIL_BYTES: usize = 12;

/// Checks what has a checksum of its own. `was_durable`: some write had become durable, so that all files were there.
pub(super) fn check(directory: &Path, was_durable: bool) -> Result<(), OpenError> {
    let log = read_length(&directory.join(SLED_FILE))?;
    if was_durable && log.is_none_or(|bytes| bytes == 0) {
        return Err(damaged(SLED_FILE, "it is missing or empty"));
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

/// Reads what sled keeps in its log file. sled panics at some of what it does not expect there.
pub(super) fn reading<T>(read: impl FnOnce() -> Result<T, OpenError>) -> Result<T, OpenError> {
    let read = catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
        let text = text.unwrap_or_else(|| "it panics".to_owned());
        Err(damaged(SLED_FILE, &format!("sled cannot read it: {text}")))
    });
    read.map_err(|error| match error {
        OpenError::Damaged(reason) => named(reason),
        OpenError::Io(error) if error.kind() == io::ErrorKind::InvalidData => named(error.to_string()),
        other => other,
    })
}

/// What is wrong in the trees is wrong in sled's file, unless the reason names another.
fn named(reason: String) -> OpenError {
    match reason.starts_with(NAMED) {
        true => OpenError::Damaged(reason),
        false => damaged(SLED_FILE, &reason),
    }
}

/// A file is not what was written.
pub(super) fn damaged(file: &str, what: &str) -> OpenError {
    OpenError::Damaged(invalid(file, what).to_string())
}

/// The same for who can only tell of I/O.
pub(super) fn invalid(file: &str, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{NAMED}{file}': {what}"))
}

fn read_length(path: &Path) -> io::Result<Option<u64>> {
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some(metadata.len())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
