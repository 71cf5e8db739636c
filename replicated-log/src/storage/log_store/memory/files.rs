//! Simulated files: their bytes and their names become durable separately, as on a real file system.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::faults::Random;

/// A write of this size is never torn.
const ATOMIC_BYTES: usize = 16;

/// A file, or a directory, which is an empty file here. Clones are the same file.
#[derive(Clone, Default)]
pub(crate) struct Inode(Arc<Mutex<Content>>);

impl std::fmt::Debug for Inode {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} bytes", self.len())
    }
}

#[derive(Default)]
struct Content {
    bytes: Vec<u8>,
    unsynced: Vec<Write>,
    /// How many of those a disk that reports early has reported.
    reported: usize,
}

struct Write {
    offset: usize,
    bytes: Vec<u8>,
    overwritten: Vec<u8>,
    former_length: usize,
}

fn put(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    file.resize(file.len().max(offset + bytes.len()), 0);
    file[offset..offset + bytes.len()].copy_from_slice(bytes);
}

impl Inode {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn len(&self) -> usize {
        self.content().bytes.len()
    }

    pub(crate) fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        let content = self.content();
        let rest = content.bytes.get(offset..).unwrap_or_default();
        rest[..length.min(rest.len())].to_vec()
    }

    pub(super) fn write(&self, offset: usize, bytes: &[u8]) {
        let write = Write {
            offset,
            bytes: bytes.to_vec(),
            overwritten: self.read(offset, bytes.len()),
            former_length: self.len(),
        };
        let mut content = self.content();
        content.unsynced.push(write);
        put(&mut content.bytes, offset, bytes);
    }

    pub(super) fn unsynced(&self) -> usize {
        self.content().unsynced.len()
    }

    pub(super) fn sync(&self, reports_early: bool) {
        let mut content = self.content();
        let durable = if reports_early {
            content.reported
        } else {
            content.unsynced.len()
        };
        content.unsynced.drain(..durable);
        content.reported = content.unsynced.len();
    }

    /// Changes the content atomically and durably.
    pub(crate) fn edit<T>(&self, edit: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        self.sync(false);
        edit(&mut self.content().bytes)
    }

    /// Keeps the unsynced writes up to a random one. That one may be torn, and any of the later ones may survive it.
    fn lose_power(&self, random: &mut Random) {
        let Content {
            mut bytes, unsynced, ..
        } = std::mem::take(&mut *self.content());
        let lost = &unsynced[random.below(unsynced.len() + 1)..];
        for write in lost.iter().rev() {
            put(&mut bytes, write.offset, &write.overwritten);
            bytes.truncate(write.former_length);
        }
        if let [torn, later @ ..] = lost
            && torn.bytes.len() > ATOMIC_BYTES
            && random.coin()
        {
            let hole = random.below(torn.bytes.len());
            let end = hole + 1 + random.below(torn.bytes.len() - hole);
            put(&mut bytes, torn.offset, &torn.bytes[..hole]);
            if random.coin() {
                put(&mut bytes, torn.offset + end, &torn.bytes[end..]);
            }
            for write in later.iter().filter(|_| random.coin()) {
                put(&mut bytes, write.offset, &write.bytes);
            }
        }
        self.content().bytes = bytes;
    }
}

type Names = BTreeMap<PathBuf, Inode>;

/// All files of the disk.
#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) names: Names,
    durable_names: Names,
    /// Changes from `durable_names` to `names`, in order.
    changes: Vec<NameChange>,
}

/// A rename or removal includes all that is below the name.
#[derive(Debug)]
pub(super) enum NameChange {
    Create(PathBuf, Inode),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

fn apply(names: &mut Names, change: &NameChange) {
    match change {
        NameChange::Create(name, inode) => drop(names.insert(name.clone(), inode.clone())),
        NameChange::Rename(from, to) => {
            for (name, inode) in Vec::from_iter(names.extract_if(.., |name, _| name.starts_with(from))) {
                names.insert(to.iter().chain(name.iter().skip(from.iter().count())).collect(), inode);
            }
        }
        NameChange::Remove(removed) => names.retain(|name, _| !name.starts_with(removed)),
    }
}

impl Files {
    pub(super) fn change(&mut self, change: NameChange) {
        apply(&mut self.names, &change);
        self.changes.push(change);
    }

    pub(super) fn sync_names(&mut self) {
        self.changes.clear();
        self.durable_names.clone_from(&self.names);
    }

    /// An independent copy, in which everything is durable.
    pub(super) fn copy(&self) -> Files {
        let mut copy = Files::default();
        for (name, inode) in &self.names {
            let new = copy.names.entry(name.clone()).or_default();
            new.edit(|bytes| *bytes = inode.read(0, usize::MAX));
        }
        copy.sync_names();
        copy
    }

    /// The changes of names survive up to a random one.
    pub(super) fn lose_power(&mut self, random: &mut Random) {
        let kept = random.below(self.changes.len() + 1);
        for change in self.changes.drain(..).take(kept) {
            apply(&mut self.durable_names, &change);
        }
        self.names.clone_from(&self.durable_names);
        self.names.values().for_each(|inode| inode.lose_power(random));
    }
}
