//! Users' text on its way in and out: [`printable`] escapes it for terminals and logs, and the rest reads their files.
//!
//! The one reader of files that users supply: it limits their size, undoes what editors add, and names a file of the
//! wrong kind.
//!
//! Errors never quote the content, because the wrong file may hold a secret. Callers add the flag and the path.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod escape;
pub mod json;
mod kind;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use encoding_rs::UTF_8;

pub use self::kind::Kind;
pub use escape::{escaped, printable};

/// How much of a streamed file is used to recognize its kind.
const HEAD_BYTES: u64 = 64 << 10;

/// Reads a text file in UTF-8, or in UTF-16 with a byte order mark. The result has no such mark, and lines end with `\n`.
///
/// # Errors
/// The file is unreadable, too large, in another encoding, or recognizably not of the `expected` kind.
pub fn read(path: impl AsRef<Path>, expected: Kind) -> io::Result<String> {
    let limit = expected.bytes_max();
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(limit + 1);
    // A device or a disk image is rejected before it is read up to the limit.
    file.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes)?;
    if let Some(found) = kind::binary(&bytes).filter(|found| !expected.tolerates(*found)) {
        return Err(mismatch(expected, found));
    }
    file.read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        return Err(invalid(format!("it is larger than the limit of {limit} bytes")));
    }
    let (text, encoding, is_malformed) = UTF_8.decode(&bytes);
    let line_end = if text.trim_end().contains('\n') { "\n" } else { "\r" };
    // `cat` leaves the marks of its inputs in the middle of a file.
    let text = text
        .replace("\r\n", "\n")
        .replace(line_end, "\n")
        .replace("\n\u{feff}", "\n");
    check_text(&text, expected)?;
    if is_malformed && !expected.ignores_surrounding_text() {
        let line = 1 + text.lines().take_while(|line| !line.contains('\u{fffd}')).count();
        let encoding = encoding.name();
        return Err(invalid(format!(
            "line {line} is not valid {encoding}; save the file as UTF-8"
        )));
    }
    Ok(text)
}

/// Opens a file that is too large to hold in memory, without its UTF-8 byte order mark.
///
/// # Errors
/// The file is unreadable or recognizably not of the `expected` kind.
pub fn open(path: &Path, expected: Kind) -> io::Result<impl BufRead + use<>> {
    let mut file = File::open(path)?;
    let mut head = Vec::new();
    file.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    match kind::binary(&head) {
        Some(found) if expected.tolerates(found) => {}
        Some(found) => return Err(mismatch(expected, found)),
        None => check_text(&UTF_8.decode(&head).0, expected)?,
    }
    let head = head.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&head).to_vec();
    Ok(BufReader::new(Cursor::new(head).chain(file)))
}

/// Text of no known kind passes: its parser reports what is wrong with it.
fn check_text(text: &str, expected: Kind) -> io::Result<()> {
    if expected.describes(text) {
        return Ok(());
    }
    match kind::text(text) {
        Some(found) if !expected.tolerates(found) => Err(mismatch(expected, found)),
        _ => Ok(()),
    }
}

fn mismatch(expected: Kind, found: Kind) -> io::Error {
    invalid(format!(
        "expected {}, but this looks like {}",
        expected.name(),
        found.name()
    ))
}

fn invalid(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}
