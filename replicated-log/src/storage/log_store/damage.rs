//! Errors that name the damaged file.

use std::cell::Cell;
use std::io;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::sync::Once;

use super::layout::{OpenError, TREES_FILE};

/// How a reason begins that names its file.
const NAMED: &str = "file '";

thread_local! {
    static IS_READING: Cell<bool> = const { Cell::new(false) };
}

/// A panic of sled within [`reading`] becomes an error with the same text. Printed too, it would look like a crash.
fn silence_caught_panics() {
    let former = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !(IS_READING.get() && info.location().is_some_and(|place| place.file().contains("sled-"))) {
            former(info);
        }
    }));
}

/// Reads what sled keeps in its log file. sled panics at some of what it does not expect there.
pub(super) fn reading<T>(read: impl FnOnce() -> Result<T, OpenError>) -> Result<T, OpenError> {
    static HOOK: Once = Once::new();
    HOOK.call_once(silence_caught_panics);
    let was_reading = IS_READING.replace(true);
    let read = catch_unwind(AssertUnwindSafe(read));
    IS_READING.set(was_reading);
    let read = read.unwrap_or_else(|panic| {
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
