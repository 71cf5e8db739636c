//! Opening sled: waits for a dying process to let go, and hands over to `disk`.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use super::super::damage::reading;
use super::super::disk::{load, open_trees};
use super::super::layout::{self, OpenError, TREES_FILE};
use super::super::{NodeRecord, Recovered};
use super::scan::preserving_segments;
use super::{SledDisk, SledTrees, former, sled_error};

/// For how long the lock may stay with a dying process before the start fails.
const LOCK_PATIENCE: Duration = Duration::from_secs(10);
/// Pause between two tries.
const LOCK_POLL: Duration = Duration::from_millis(50);
/// sled's page cache. Entries are served from our own memory, so this needs to hold the recent pages only.
const CACHE_BYTES: u64 = 8 << 20;

/// Opens or creates the store in `directory` for `node`. Blocks; call it off the runtime.
pub(crate) fn open_or_upgrade(
    directory: &Path,
    node: &NodeRecord,
    may_upgrade: bool,
) -> Result<(SledDisk, Recovered), OpenError> {
    former::finish_rewriting(directory)?;
    let (mut disk, recovered) = open_as_it_is(directory, node, may_upgrade)?;
    if !disk.layout().has_larger_values {
        return Ok((disk, recovered));
    }
    drop(disk);
    former::rewrite(directory, node, &recovered)?;
    open_as_it_is(directory, node, true)
}

#[cfg(test)]
pub(crate) fn open(directory: &Path, node: &NodeRecord) -> Result<(SledDisk, Recovered), OpenError> {
    open_or_upgrade(directory, node, true)
}

fn open_as_it_is(directory: &Path, node: &NodeRecord, may_upgrade: bool) -> Result<(SledDisk, Recovered), OpenError> {
    let directory = directory.into();
    preserving_segments(&directory, || SledDisk::open_or_upgrade(&directory, node, may_upgrade))
}

/// Reads the store in `directory`, whosever it is; `None` if nothing was ever written. sled writes there all the same: this is for copies.
pub(crate) fn read(directory: &Path) -> Result<Option<(NodeRecord, Recovered)>, OpenError> {
    let directory = directory.into();
    let read = || {
        let (trees, backlog) = open_trees::<SledTrees>(&directory)?;
        let Some(node) = layout::stored_identity(&trees)? else {
            return Ok(None);
        };
        let (_, recovered) = load(trees, &directory, backlog)?;
        Ok(Some((node, recovered)))
    };
    preserving_segments(&directory, || reading(read))
}

pub(super) fn open_when_unlocked(directory: &Path) -> Result<::sled::Db, OpenError> {
    let start = Instant::now();
    loop {
        let opened = ::sled::Config::new()
            .path(directory)
            .mode(::sled::Mode::LowSpace)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None)
            .open();
        match opened {
            Ok(db) => return Ok(db),
            Err(::sled::Error::Io(error)) if is_locked(&error) && start.elapsed() < LOCK_PATIENCE => {
                std::thread::sleep(LOCK_POLL);
            }
            Err(error) => return Err(sled_error(error).into()),
        }
    }
}

fn is_locked(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock || error.to_string().contains("could not acquire lock")
}

pub(super) fn open_sled_file(directory: &Path) -> io::Result<File> {
    File::open(directory.join(TREES_FILE)).map_err(|error| {
        let text = format!("sled keeps its log in a file other than '{TREES_FILE}', so it cannot be synced: {error}");
        io::Error::new(error.kind(), text)
    })
}
