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

use super::super::codec::EMPTY_PART;
use super::super::keys::{self, LogKey};
use super::super::layout::{OpenError, Trees};
use super::open::{open_sled_file, open_when_unlocked};
use super::{files, sled_error};
use crate::storage::directory::Directory;

/// Changes after which there is a sync also in the middle of a write. Each brings sled to write its value, a tenth of a leaf, and
/// sometimes the halves of one that is split: some 15 KiB, so that 24 of them stay well within a segment.
const CHANGES_PER_SYNC: usize = 24;
/// So many empty parts count as one change: only the first few meet a leaf with large values.
const EMPTY_PARTS_PER_CHANGE: usize = 8;
/// sled also moves other pages during a change, and fails once for each that is damaged.
const ATTEMPTS: usize = 4;

/// The two trees.
pub(crate) struct SledTrees {
    pub(super) db: Db,
    pub(super) log: Tree,
    pub(super) meta: Tree,
    /// A second handle on sled's file.
    file: File,
    /// Changes since the last sync, in empty parts.
    unsynced: usize,
    has_damage: bool,
    #[cfg(test)]
    pub(super) control: super::testing::SyncControl,
}

impl SledTrees {
    /// Makes a change that can be repeated, after a sync if one is due.
    fn change<T>(&mut self, is_empty_part: bool, change: impl Fn(&Self) -> ::sled::Result<T>) -> io::Result<T> {
        if self.unsynced >= CHANGES_PER_SYNC * EMPTY_PARTS_PER_CHANGE {
            self.sync()?;
        }
        self.unsynced += if is_empty_part { 1 } else { EMPTY_PARTS_PER_CHANGE };
        for _ in 1..ATTEMPTS {
            match change(self) {
                Err(::sled::Error::Corruption { .. }) => self.has_damage = true,
                changed => return changed.map_err(sled_error),
            }
        }
        change(self).map_err(sled_error)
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
            has_damage: false,
            #[cfg(test)]
            control: Default::default(),
        })
    }

    fn has_damage(&self) -> bool {
        self.has_damage
    }

    fn forget_damage(&mut self) {
        self.has_damage = false;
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
        let value = value.map(::sled::IVec::from);
        let former = self.change(value.as_deref() == Some(&EMPTY_PART), |trees| match &value {
            Some(value) => trees.log.insert(key, value),
            None => trees.log.remove(key),
        })?;
        // A repeated change can find its own value.
        Ok(former
            .filter(|former| Some(former) != value.as_ref())
            .map(Bytes::from_owner))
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
        self.change(false, |trees| {
            if let [(key, value)] = &values[..] {
                return trees.meta.insert(key, value.as_slice()).map(drop);
            }
            let mut batch = ::sled::Batch::default();
            values
                .iter()
                .for_each(|(key, value)| batch.insert(*key, value.as_slice()));
            trees.meta.apply_batch(batch)
        })?;
        match values.iter().any(|(key, _)| keys::COPIED.contains(key)) {
            true => self.update_copies(),
            false => Ok(()),
        }
    }

    fn update_copies(&mut self) -> io::Result<()> {
        let copies = self.db.open_tree(keys::COPIES_TREE).map_err(sled_error)?;
        for key in keys::COPIED {
            self.change(false, |trees| match trees.meta.get(key)? {
                Some(value) if copies.get(key)?.as_ref() != Some(&value) => copies.insert(key, value).map(drop),
                _ => Ok(()),
            })?;
        }
        Ok(())
    }

    fn meta_value(&self, key: &str) -> io::Result<Option<Bytes>> {
        let value = self.meta.get(key).map_err(sled_error)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn are_empty(&self) -> bool {
        self.log.is_empty() && self.meta.is_empty()
    }
}
