//! Writes one stream of a process to its file in the sandbox.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::file_name;
use crate::beneath;
use crate::disk::if_present;
use crate::spec::Rotation;
use crate::user::Identity;

/// The longest line that is never cut by a rotation, if it is also within a quarter of a file.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Never fails and never waits for space, because the process would hang: it drops what it cannot write, and notes that
/// in the file as soon as it can.
pub(crate) struct Writer {
    pub(crate) file: File,
    directory: PathBuf,
    stream: &'static str,
    owner: Option<Identity>,
    rotation: Option<Rotation>,
    is_at_line_start: bool,
    /// The bytes that have been dropped since the last note, and why.
    lost: Option<(u64, io::Error)>,
    /// Called when it begins to drop output.
    on_loss: Box<dyn Fn() + Send>,
}

impl Writer {
    pub(crate) fn open(
        directory: &Path,
        stream: &'static str,
        owner: Option<&Identity>,
        rotation: Option<Rotation>,
        on_loss: Box<dyn Fn() + Send>,
    ) -> io::Result<Writer> {
        Ok(Writer {
            file: beneath::append(directory, stream, owner)?,
            directory: directory.to_owned(),
            stream,
            owner: owner.copied(),
            rotation,
            is_at_line_start: true,
            lost: None,
            on_loss,
        })
    }

    pub(crate) fn rotates(&self) -> bool {
        self.rotation.is_some()
    }

    pub(crate) fn owner(&self) -> Option<Identity> {
        self.owner
    }

    /// Advances `bytes` by what it has written.
    fn append(&mut self, bytes: &mut &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let length = self.make_room(bytes)?;
            let (written, rest) = bytes.split_at(self.file.write(&bytes[..length])?);
            self.is_at_line_start = *written.last().ok_or(io::ErrorKind::WriteZero)? == b'\n';
            *bytes = rest;
        }
        Ok(())
    }

    /// How many of `bytes` go into the current file, which is rotated if none do. A file ends with a line if possible.
    fn make_room(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(rotation) = self.rotation else {
            return Ok(bytes.len());
        };
        // The agent and the task may write to the file too.
        let size = self.file.metadata()?.len();
        let capacity = usize::try_from(rotation.file_bytes).unwrap_or(usize::MAX);
        let room = capacity.saturating_sub(usize::try_from(size).unwrap_or(usize::MAX));
        // A line whose end is still to come begins only where it has room.
        let line_max = LINE_BYTES_MAX.min(capacity / 4);
        let whole_lines = |room: usize| match bytes.len() + line_max <= room {
            true => Some(bytes.len()),
            false => bytes[..room.min(bytes.len())]
                .iter()
                .rposition(|byte| *byte == b'\n')
                .map(|end| end + 1),
        };
        match whole_lines(room) {
            Some(length) => Ok(length),
            None if room > 0 && (size == 0 || !self.is_at_line_start) => Ok(room.min(bytes.len())),
            None => {
                self.rotate(rotation.files, size)?;
                Ok(whole_lines(capacity).unwrap_or(capacity.min(bytes.len())))
            }
        }
    }

    /// No step follows a link that the task has placed, and the stream's name never disappears.
    fn rotate(&mut self, files: u32, size: u64) -> io::Result<()> {
        let path = |age| self.directory.join(file_name(self.stream, age));
        let next_name = format!(".{}.next", self.stream);
        beneath::remove(&self.directory.join(&next_name))?;
        let next = beneath::append(&self.directory, &next_name, self.owner.as_ref())?;
        let start = log_file::offset(&self.file).unwrap_or(0);
        log_file::set_offset(&self.file, start)?;
        log_file::set_offset(&next, start + size)?;
        if files > 1 {
            beneath::remove(&path(files - 1))?;
            for age in (1..files - 1).rev() {
                if_present(fs::rename(path(age), path(age + 1)))?;
            }
            if_present(fs::hard_link(path(0), path(1)))?;
        }
        fs::rename(self.directory.join(next_name), path(0))?;
        self.file = next;
        Ok(())
    }

    fn note_loss(&mut self) -> io::Result<()> {
        if let Some((bytes, cause)) = &self.lost {
            let separator = if self.is_at_line_start { "" } else { "\n" };
            let note = format!("{separator}mesoraft: {bytes} bytes of output were lost here: {cause}\n");
            self.append(&mut note.as_bytes())?;
            self.lost = None;
        }
        Ok(())
    }
}

impl Write for Writer {
    fn write(&mut self, all: &[u8]) -> io::Result<usize> {
        let mut rest = all;
        if let Err(error) = self.note_loss().and_then(|()| self.append(&mut rest)) {
            if self.lost.is_none() {
                (self.on_loss)();
            }
            self.lost.get_or_insert((0, error)).0 += rest.len() as u64;
        }
        Ok(all.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Err(error) = self.note_loss() {
            complain!("the end of {} was lost: {error}", self.stream);
        }
    }
}
