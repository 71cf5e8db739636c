//! Space and inodes that are set aside, so that the agent and its supervisors can still record the end of a task on a full
//! disk.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::disk::{Space, is_full};
use crate::store::atomic;

const BYTES: u64 = 2 << 20;
/// The space is released in steps, because a running task may take whatever becomes free.
const STEP_BYTES: u64 = 32 << 10;
/// Each write of a record needs one.
const INODES: u64 = 64;

/// A file that holds the space, and a directory of empty files.
#[derive(Debug)]
pub(crate) struct Reserve {
    space: PathBuf,
    inodes: PathBuf,
}

impl Reserve {
    /// The reserve of the agent whose notification pipe is `notify`.
    pub(crate) fn beside(notify: &Path) -> Self {
        Reserve {
            space: notify.with_file_name("reserve"),
            inodes: notify.with_file_name("reserve-inodes"),
        }
    }

    /// In the order in which they are used.
    fn spares(&self) -> impl Iterator<Item = PathBuf> {
        (0..INODES).map(|number| self.inodes.join(number.to_string()))
    }

    /// Restores the reserve if the disk has room for it.
    pub(crate) fn refill(&self, space: Space) -> io::Result<()> {
        if space.available_bytes < 2 * BYTES || space.free_inodes.is_some_and(|free| free < 4 * INODES) {
            return Ok(());
        }
        if !self.space.metadata().is_ok_and(|file| file.len() == BYTES) {
            let mut options = File::options();
            options.write(true).create(true).truncate(false).mode(0o600);
            nix::fcntl::posix_fallocate(&options.open(&self.space)?, 0, BYTES.cast_signed())?;
        }
        let missing = Vec::from_iter(self.spares().take_while(|spare| !spare.exists()));
        missing.iter().rev().try_for_each(|spare| {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.inodes)?;
            atomic::create(spare).map(drop)
        })
    }

    /// Frees a part of the reserve; false if nothing is left that could help. `file` is what [`atomic`] has failed to write.
    pub(crate) fn release(&self, file: Option<&Path>) -> bool {
        // A task would take an inode that is merely freed, so a spare becomes the temporary file.
        if let Some(temporary) = file.map(atomic::temporary).filter(|path| !path.exists())
            && self.spares().any(|spare| fs::rename(spare, &temporary).is_ok())
        {
            return true;
        }
        if file.is_none() && Space::of(&self.inodes).is_ok_and(|space| space.free_inodes == Some(0)) {
            return self.spares().any(|spare| fs::remove_file(spare).is_ok());
        }
        let shrunk = File::options().write(true).open(&self.space).and_then(|file| {
            let length = file.metadata()?.len();
            file.set_len(length.saturating_sub(STEP_BYTES))?;
            Ok(length > 0)
        });
        shrunk.unwrap_or(false)
    }

    /// Repeats a write of `file` that finds the disk full, as long as the reserve lasts.
    pub(crate) fn retry(&self, file: &Path, mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        loop {
            match write() {
                Err(error) if is_full(&error) && self.release(Some(file)) => {}
                result => return result,
            }
        }
    }
}
