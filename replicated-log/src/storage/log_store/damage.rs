//! Errors that name the damaged file.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::layout::{OpenError, TREES_FILE};

/// How a reason begins that names its file.
const NAMED: &str = "file '";

/// Reads what sled keeps in its log file. sled panics at some of what it does not expect there.
pub(super) fn reading<T>(read: impl FnOnce() -> Result<T, OpenError>) -> Result<T, OpenError> {
    let read = catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
        let text = text.unwrap_or_else(|| "it panics".to_owned());
        Err(damaged(TREES_FILE, &format!("sled cannot read it: {text}")))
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
        false => damaged(TREES_FILE, &reason),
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
