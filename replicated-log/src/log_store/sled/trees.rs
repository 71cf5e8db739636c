//! sled's trees as the layout sees them, and how far sled may run ahead of the disk.
//!
//! sled takes for durable what it has handed to the kernel; only our own `fdatasync` makes it so. What was not synced may
//! arrive in any part when the power goes, and sled 0.34.7 gets over that only within limits, which are kept here:
//!
//! * sled writes a change as one message, and every tenth change of a leaf the whole leaf. A message beyond a quarter of a
//!   segment (128 KiB) goes into a file of its own below `blobs`, which nobody syncs, and whose loss sled takes for a
//!   change that never was. A leaf has 20 values at most, so values of [`VALUE_BYTES_MAX`] bytes never get there.
//! * Each segment (512 KiB) says in its first bytes up to where the log was stable when it was begun. A start looks for a torn end
//!   only behind that, and segments whose pages were written again before it are overwritten. Both are right while there is a sync
//!   in each segment, so there is one after every [`CHANGES_PER_SYNC`] changes.
//! * A batch of sled, which survives as a whole or not at all, may be of any size by itself. But all its segments say that the
//!   log is stable up to its beginning only, and then the next batch may overwrite what that one needs. So records of several
//!   values do without.

use std::fs::File;
use std::io;
use std::path::Path;

use ::sled::{Db, Tree};
use bytes::Bytes;

use super::super::codec::PART_HEADER_BYTES;
use super::super::keys::{self, LogKey};
use super::super::layout::{OpenError, Trees, VALUE_BYTES_MAX};
use super::large::{LargeValues, Place};
use super::sled_error;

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
    large: LargeValues,
    /// Changes since the last sync.
    unsynced: usize,
    #[cfg(test)]
    pub(super) control: super::testing::SyncControl,
}

impl SledTrees {
    pub(super) fn open(db: Db, file: File, directory: &Path) -> Result<Self, OpenError> {
        let log = db.open_tree(keys::LOG_TREE).map_err(sled_error)?;
        let mut large = LargeValues::find(directory)?;
        for stored in log.iter().values() {
            if let Some(place) = Place::parse(&stored.map_err(sled_error)?) {
                large.count(place);
            }
        }
        Ok(SledTrees {
            log,
            meta: db.open_tree(keys::META_TREE).map_err(sled_error)?,
            db,
            file,
            large,
            unsynced: 0,
            #[cfg(test)]
            control: Default::default(),
        })
    }

    /// The promise that rests on this: whatever was written before it survives the loss of power.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.db.flush().map_err(sled_error)?;
        self.unsynced = 0;
        #[cfg(test)]
        if self.control.leave_out {
            return Ok(());
        }
        self.file.sync_data()
    }

    /// Also gives back the space of large values that were removed.
    pub(super) fn sync_and_tidy(&mut self) -> io::Result<()> {
        self.sync()?;
        self.large.remove_forgotten()
    }

    fn resolve(&self, stored: &[u8]) -> io::Result<Bytes> {
        match Place::parse(stored) {
            Some(place) => self.large.read(place),
            None => Ok(Bytes::copy_from_slice(stored)),
        }
    }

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
    fn change_log(&mut self, key: LogKey, value: Option<Vec<u8>>) -> io::Result<()> {
        self.keep_up()?;
        let changed = match value {
            Some(value) => self.log.insert(key, value),
            None => self.log.remove(key),
        };
        if let Some(place) = changed.map_err(sled_error)?.and_then(|former| Place::parse(&former)) {
            self.large.forget(place);
        }
        Ok(())
    }

    fn set_aside(&mut self, values: &mut [(LogKey, Vec<u8>)]) -> io::Result<()> {
        let values = values.iter_mut().map(|(_, value)| value);
        self.large
            .set_aside(values.filter(|value| value.len() > PART_HEADER_BYTES + VALUE_BYTES_MAX))
    }

    fn log_value(&self, key: &LogKey) -> io::Result<Option<Bytes>> {
        let stored = self.log.get(key).map_err(sled_error)?;
        stored.map(|stored| self.resolve(&stored)).transpose()
    }

    fn log_values(&self) -> impl Iterator<Item = io::Result<(Bytes, Bytes)>> {
        self.log.iter().map(|item| {
            let (key, stored) = item.map_err(sled_error)?;
            Ok((Bytes::copy_from_slice(&key), self.resolve(&stored)?))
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
