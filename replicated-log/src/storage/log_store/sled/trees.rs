//! sled's trees as the layout sees them, and how far sled may run ahead of the disk.
//!
//! sled takes for durable what it has handed to the kernel; only our own `fdatasync` makes it so. What was not synced may
//! arrive in any part when the power goes, and sled 0.34.7 gets over that only within limits, which are kept here:
//!
//! * sled writes a change as one message, and every tenth change of a leaf the whole leaf. A message beyond a quarter of a
//!   segment (128 KiB) goes into a file of its own below `blobs`, which nobody syncs, and whose loss sled takes for a
//!   change that never was. A leaf has 20 values at most, so values of `VALUE_BYTES_MAX` bytes never get there.
//! * Each segment (512 KiB) says in its first bytes up to where the log was stable when it was begun. A start looks for a torn end
//!   only behind that, and segments whose pages were written again before it are overwritten. Both are right while there is a sync
//!   in each segment, so there is one after every [`CHANGES_PER_SYNC`] changes.
//! * A batch of sled, which survives as a whole or not at all, may be of any size by itself. But all its segments say that the
//!   log is stable up to its beginning only, and then the next batch may overwrite what that one needs. So records of several
//!   values do without.

use std::fs::File;
use std::io;

use ::sled::{Db, Tree};
use bytes::Bytes;

use super::super::keys::{self, LogKey};
use super::super::layout::{OpenError, Trees};
use super::open::{open_sled_file, open_when_unlocked};
use super::{files, sled_error};
use crate::storage::directory::Directory;

/// Changes after which there is a sync also in the middle of a write. Each brings sled to write its value, a tenth of a leaf, and
/// sometimes the halves of one that is split: some 15 KiB, so that 24 of them stay well within a segment.
const CHANGES_PER_SYNC: usize = 24;

/// The two trees.
pub(crate) struct SledTrees {
    pub(super) db: Db,
    pub(super) log: Tree,
    pub(super) meta: Tree,
    /// A second handle on sled's file.
    file: File,
    /// Changes since the last sync.
    unsynced: usize,
    #[cfg(test)]
    pub(super) control: super::testing::SyncControl,
}

impl SledTrees {
    /// To be called before each change.
    fn keep_up(&mut self) -> io::Result<()> {
        if self.unsynced == CHANGES_PER_SYNC {
            self.sync()?;
        }
        self.unsynced += 1;
        Ok(())
    }
}

impl Trees for SledTrees {
    fn open(directory: &Directory, was_durable: bool) -> Result<Self, OpenError> {
        files::check(directory.path(), was_durable)?;
        let db = open_when_unlocked(directory.path())?;
        Ok(SledTrees {
            log: db.open_tree(keys::LOG_TREE).map_err(sled_error)?,
            meta: db.open_tree(keys::META_TREE).map_err(sled_error)?,
            db,
            file: open_sled_file(directory.path())?,
            unsynced: 0,
            #[cfg(test)]
            control: Default::default(),
        })
    }

    fn sync(&mut self) -> io::Result<()> {
        self.db.flush().map_err(sled_error)?;
        self.unsynced = 0;
        #[cfg(test)]
        if self.control.leave_out {
            return Ok(());
        }
        self.file.sync_data()
    }

    #[cfg(test)]
    fn control(&self) -> super::testing::SyncControl {
        self.control.clone()
    }

    fn change_log(&mut self, key: LogKey, value: Option<Vec<u8>>) -> io::Result<Option<Bytes>> {
        self.keep_up()?;
        let former = match value {
            Some(value) => self.log.insert(key, value),
            None => self.log.remove(key),
        };
        Ok(former.map_err(sled_error)?.map(Bytes::from_owner))
    }

    fn log_value(&self, key: &LogKey) -> io::Result<Option<Bytes>> {
        Ok(self.log.get(key).map_err(sled_error)?.map(Bytes::from_owner))
    }

    fn log_values(&self) -> impl Iterator<Item = io::Result<(Bytes, Bytes)>> {
        self.log.iter().map(|item| {
            let (key, value) = item.map_err(sled_error)?;
            Ok((Bytes::from_owner(key), Bytes::from_owner(value)))
        })
    }

    fn set_meta(&mut self, values: Vec<(&'static str, Vec<u8>)>) -> io::Result<()> {
        self.keep_up()?;
        if let [(key, value)] = &values[..] {
            return self.meta.insert(key, value.as_slice()).map(drop).map_err(sled_error);
        }
        let mut batch = ::sled::Batch::default();
        for (key, value) in values {
            batch.insert(key, value);
        }
        self.meta.apply_batch(batch).map_err(sled_error)
    }

    fn meta_value(&self, key: &str) -> io::Result<Option<Bytes>> {
        let value = self.meta.get(key).map_err(sled_error)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn are_empty(&self) -> bool {
        self.log.is_empty() && self.meta.is_empty()
    }
}
