//! The disk of a real replica: a sled database, and our own `fdatasync`.
//!
//! sled's `flush` on Linux ends in `sync_file_range`, which survives the death of the process but not the loss of
//! power. So after each flush the file sled writes to is synced once more through a second handle, and only then is a
//! change reported as durable. That file, `db`, holds all that sled has (`trees` says how, and `former` what becomes
//! of directories in which it does not). What is in the trees is the concern of `layout`.
//!
//! | beside `db` | made durable |
//! | --- | --- |
//! | `conf`, `snap.*`, `blobs`, all names | at the end of each start, before anything is acknowledged; sled writes them at no other time |
//! | `journal` | with each small append or vote, in place of `db` (`journal`) |
//! | `large.*` | with each large record, before `db` gets its place (`large`) |
//! | `reached` | once a second while there are writes (`mark`) |

#[cfg(test)]
mod crash;
#[cfg(test)]
mod damage;
mod files;
mod former;
mod journal;
mod large;
mod mark;
mod open;
#[cfg(test)]
mod power_loss;
mod trees;

use std::io;
use std::path::PathBuf;

pub(crate) use self::former::{exists, place_of};
use self::journal::{Backlog, Journal};
use self::mark::Mark;
pub(crate) use self::open::{open, read};
use self::trees::SledTrees;
use super::layout::Layout;
use super::{Change, Disk};

/// The file in which sled keeps its log.
pub(crate) const SLED_FILE: &str = "db";
/// Space that must be free before a write begins: room for what sled writes behind our back and for one snapshot frame.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// The writing side of the store; owned by the writer thread.
pub(crate) struct SledDisk {
    layout: Layout<SledTrees>,
    journal: Journal,
    directory: PathBuf,
    /// The note of the last write that became durable.
    mark: Mark,
}

impl Disk for SledDisk {
    fn write(&mut self, changes: &[Change]) -> io::Result<()> {
        if self.write_in_place(changes)? {
            return Ok(());
        }
        let mut backlog = self.journal.hand_over();
        // Entries share a record and its sync with the backlog. A vote does not: after a crash, the journal's might replace it.
        if let Some(write) = Backlog::of(changes, self.layout.format).filter(|write| write.vote.is_none()) {
            backlog.extend(write);
            return catch_up(&mut self.layout, backlog);
        }
        catch_up(&mut self.layout, backlog)?;
        self.layout.write(changes)
    }

    fn write_in_place(&mut self, changes: &[Change]) -> io::Result<bool> {
        self.journal.append(self.writes() + 1, changes, self.layout.format)
    }

    async fn sync(&mut self) -> io::Result<()> {
        self.make_durable()
    }

    fn has_space(&mut self) -> io::Result<bool> {
        let stat = nix::sys::statvfs::statvfs(&self.directory)?;
        // File systems without a fixed number of inodes report none at all.
        let has_inodes = stat.files() == 0 || stat.files_available() > 0;
        Ok(has_inodes && stat.blocks_available() as u64 * stat.fragment_size() as u64 >= FREE_BYTES_MIN)
    }

    /// sled writes and syncs when it is dropped, and panics if that fails. The process of a replica whose disk has failed ends, and
    /// the lock on the file with it.
    fn abandon(self) {
        std::mem::forget(self);
    }
}

impl SledDisk {
    fn writes(&self) -> u64 {
        self.layout.writes + self.journal.writes()
    }

    fn empty_journal(&mut self) -> io::Result<()> {
        if self.journal.writes() == 0 || !self.has_space()? {
            return Ok(());
        }
        catch_up(&mut self.layout, self.journal.hand_over())?;
        self.make_durable()
    }

    fn make_durable(&mut self) -> io::Result<()> {
        #[cfg(test)]
        if self.layout.trees.control.leave_out {
            return self.layout.trees.sync();
        }
        if self.journal.writes() > 0 {
            self.journal.sync()?;
        } else {
            self.layout.trees.sync_and_tidy()?;
            self.journal.begin_anew();
        }
        self.mark.note(self.writes())?;
        #[cfg(test)]
        self.layout.trees.control.after_sync();
        Ok(())
    }
}

impl Drop for SledDisk {
    /// Releases that know no journal can take over the directory of a replica that has stopped in good order.
    fn drop(&mut self) {
        if let Err(error) = self.empty_journal() {
            tracing::warn!(%error, "the latest entries stay in the journal until the next start");
        }
    }
}

/// A write of its own, under the number of the backlog's last: from then on the journal no longer counts, and a truncation may follow.
fn catch_up(layout: &mut Layout<SledTrees>, backlog: Backlog) -> io::Result<()> {
    let Some(skipped) = backlog.writes.checked_sub(1) else {
        return Ok(());
    };
    layout.writes += skipped;
    layout.write(&backlog.into_changes())
}

fn sled_error(error: ::sled::Error) -> io::Error {
    match error {
        ::sled::Error::Io(error) if error.kind() == io::ErrorKind::StorageFull => io::Error::new(
            io::ErrorKind::StorageFull,
            "the disk became full in the middle of a write; free disk space and restart the replica",
        ),
        ::sled::Error::Io(error) => error,
        error @ (::sled::Error::Corruption { .. } | ::sled::Error::ReportableBug(_)) => {
            io::Error::new(io::ErrorKind::InvalidData, error.to_string())
        }
        other => io::Error::other(other.to_string()),
    }
}

/// Hooks with which tests leave out the sync or watch it. Not in release builds.
#[cfg(test)]
pub(crate) mod testing {
    use std::sync::Arc;

    /// Called after each sync.
    type Hook = Arc<dyn Fn() + Send + Sync>;

    #[derive(Clone, Default)]
    pub(crate) struct SyncControl {
        pub(crate) leave_out: bool,
        pub(crate) after: Option<Hook>,
    }

    impl SyncControl {
        pub(super) fn after_sync(&self) {
            if let Some(after) = &self.after {
                after();
            }
        }
    }
}
