//! Log files that are rotated while they are read.
//!
//! A reader addresses a log by the offset in all that was ever written to it. Each file of a rotated log records the
//! offset of its first byte in an extended attribute, which follows it through renames. On a file system without such
//! attributes, offsets restart at 0 with each rotation.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod dropped;

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use rustix::io::Errno;

pub use self::dropped::{count_dropped_line, dropped_lines};

const OFFSET_ATTRIBUTE: &str = "user.mesoraft.offset";
/// The size above which [`rotate_by_copy`] rotates.
const LOG_BYTES_MAX: u64 = 16 << 20;
const TAIL_BYTES: u64 = 16 << 10;

/// The offset of the file's first byte, if it is part of a rotated log.
pub fn offset(file: &File) -> Option<u64> {
    let mut text = [0; 20];
    let length = fgetxattr(file, OFFSET_ATTRIBUTE, &mut text).ok()?;
    // The file's owner can set any value, and callers add sizes to it.
    let offset: i64 = str::from_utf8(&text[..length]).ok()?.parse().ok()?;
    offset.try_into().ok()
}

/// Sets the [`offset`], unless the file system has no extended attributes.
pub fn set_offset(file: &File, offset: u64) -> io::Result<()> {
    match fsetxattr(
        file,
        OFFSET_ATTRIBUTE,
        offset.to_string().as_bytes(),
        XattrFlags::empty(),
    ) {
        Err(Errno::NOTSUP) => Ok(()),
        result => Ok(result?),
    }
}

/// Moves the content of a large log to `LOG.1`. It copies and truncates, because the program keeps the file open.
pub fn rotate_by_copy(log: &Path) -> io::Result<()> {
    if !fs::metadata(log).is_ok_and(|file| file.len() > LOG_BYTES_MAX) {
        return Ok(());
    }
    let mut file = File::options().read(true).write(true).open(log)?;
    let (start, mut older) = (offset(&file).unwrap_or(0), None);
    let copied = File::create(log.with_added_extension("1")).and_then(|copy| {
        copy.set_permissions(file.metadata()?.permissions())?;
        io::copy(&mut file, older.insert(copy))
    });
    // Truncated even if the copy has failed, which frees a full disk.
    let length = copied.as_ref().copied().or_else(|_| file.seek(SeekFrom::End(0)))?;
    file.set_len(0)?;
    older.map_or(Ok(()), |older| set_offset(&older, start))?;
    set_offset(&file, start + length).and(copied.map(drop))
}

/// The last line that is not blank, which usually says why a program has exited. Empty if there is none.
pub fn last_line(log: &Path) -> io::Result<String> {
    let (mut file, mut tail) = (File::open(log)?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
    file.read_to_end(&mut tail)?;
    let tail = String::from_utf8_lossy(&tail);
    Ok(tail.trim_end().lines().last().unwrap_or_default().trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn only_a_large_log_is_rotated_and_its_offsets_continue() {
        let folder = tempfile::tempdir().unwrap();
        let (log, older) = (folder.path().join("kubelet.log"), folder.path().join("kubelet.log.1"));
        let mut writer = File::options().create(true).append(true).open(&log).unwrap();
        let offset_of = |path| offset(&File::open(path).unwrap());
        writer.write_all(b"first\nsmall\n\n").unwrap();
        rotate_by_copy(&log).unwrap();
        assert_eq!((last_line(&log).unwrap(), offset_of(&log)), ("small".into(), None));
        let (large, mut start) = ("x".repeat(LOG_BYTES_MAX as usize) + "\nlarge\n", 0);
        for round in 1..=2 {
            writer.write_all(large.as_bytes()).unwrap();
            rotate_by_copy(&log).unwrap();
            assert_eq!(
                (last_line(&older).unwrap(), offset_of(&older)),
                ("large".into(), Some(start))
            );
            start = 13 + round * large.len() as u64;
            assert_eq!(
                (last_line(&log).unwrap(), offset_of(&log)),
                (String::new(), Some(start))
            );
        }
    }
}
