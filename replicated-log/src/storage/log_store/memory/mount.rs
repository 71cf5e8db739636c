//! The disk as the replica that runs on it sees it.

use std::io;
use std::path::{Path, PathBuf};

use super::files::NameChange;
use super::{Contents, Inode, MemoryStore};
#[cfg(test)]
use crate::storage::directory::{Directory, LOG};
#[cfg(test)]
use crate::storage::log_store;

/// The right to use the disk, until another takes it or the power is lost. Clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct Mount {
    store: MemoryStore,
    number: u64,
}

impl Mount {
    pub(super) fn new(store: MemoryStore, number: u64) -> Self {
        Mount { store, number }
    }

    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Contents, u64) -> T) -> T {
        work(&mut self.store.contents(), self.number)
    }

    /// Waits for as long as the disk takes for a sync.
    pub(crate) async fn pause(&self) {
        let (latency, mut is_stalled) = self.with(|contents, _| contents.next_latency());
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
        while is_stalled {
            tokio::time::sleep(super::faults::STALL_POLL).await;
            is_stalled = self.with(|contents, _| contents.faults.stalled);
        }
    }

    /// An operation that may fail, or lose the power.
    fn operate<T>(&self, work: impl FnOnce(&mut Contents) -> io::Result<T>) -> io::Result<T> {
        self.with(|contents, number| contents.operate(number).and_then(|()| work(contents)))
    }

    fn change(&self, change: NameChange) -> io::Result<()> {
        self.operate(|contents| contents.faults.fail_write().map(|()| contents.files.change(change)))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.with(|contents, _| contents.faults.full)
    }

    pub(crate) fn count_torn_tail(&self) {
        self.with(|contents, _| contents.torn_tails += 1);
    }

    pub(crate) fn names(&self, directory: &Path) -> Vec<String> {
        self.with(|contents, _| {
            let paths = contents
                .files
                .names
                .keys()
                .filter(|path| path.parent() == Some(directory));
            paths
                .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()))
                .collect()
        })
    }

    pub(crate) fn open(&self, path: &Path) -> io::Result<Inode> {
        let found = self.with(|contents, _| contents.files.names.get(path).cloned());
        found.ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("there is no file '{}'", path.display()),
            )
        })
    }

    pub(crate) fn open_or_create(&self, path: &Path) -> io::Result<Inode> {
        if self.open(path).is_err() {
            self.change(NameChange::Create(path.to_owned(), Inode::default()))?;
        }
        self.open(path)
    }

    pub(crate) fn create_directory(&self, path: &Path) -> io::Result<()> {
        for directory in Vec::from_iter(path.ancestors()).into_iter().rev() {
            self.open_or_create(directory)?;
        }
        self.sync_names()
    }

    pub(crate) fn rename(&self, from: PathBuf, to: PathBuf) -> io::Result<()> {
        self.open(&from)?;
        self.change(NameChange::Rename(from, to))
    }

    pub(crate) fn remove(&self, path: PathBuf) -> io::Result<()> {
        self.open(&path)?;
        self.change(NameChange::Remove(path))
    }

    pub(crate) fn write(&self, file: &Inode, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.operate(|contents| contents.faults.fail_write().map(|()| file.write(offset, bytes)))
    }

    pub(crate) fn sync(&self, file: &Inode) -> io::Result<()> {
        self.operate(|contents| {
            contents
                .faults
                .fail_sync()
                .map(|()| file.sync(contents.faults.reports_early))
        })
    }

    /// Makes all names of the disk durable.
    pub(crate) fn sync_names(&self) -> io::Result<()> {
        self.operate(|contents| contents.faults.fail_sync().map(|()| contents.files.sync_names()))
    }

    #[cfg(test)]
    pub(crate) fn open_log(
        &self,
        node: &log_store::NodeRecord,
    ) -> Result<(log_store::LogDisk<super::ModelTrees>, log_store::Recovered), log_store::OpenError> {
        log_store::LogDisk::open(&Directory::from(self.clone()).child(LOG), node)
    }
}
