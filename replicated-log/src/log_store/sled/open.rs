//! Opening sled: waits for a dying process to let go, makes all names durable, and hands over to `layout`.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use super::super::layout::{self, Layout, OpenError};
use super::super::{NodeRecord, Recovered};
use super::files;
use super::journal::{Backlog, Journal};
use super::mark::Mark;
use super::trees::SledTrees;
use super::{SLED_FILE, SledDisk, catch_up, former, sled_error};
use crate::durable;

/// For how long the lock may stay with a dying process before the start fails.
const LOCK_PATIENCE: Duration = Duration::from_secs(10);
/// Pause between two tries.
const LOCK_POLL: Duration = Duration::from_millis(50);
/// sled's page cache. Entries are served from our own memory, so this needs to hold the recent pages only.
const CACHE_BYTES: u64 = 64 << 20;

/// Opens or creates the store in `directory` for `node`. Blocks; call it off the runtime.
pub(crate) fn open(directory: &Path, node: &NodeRecord) -> Result<(SledDisk, Recovered), OpenError> {
    former::finish_rewriting(directory)?;
    let (disk, recovered) = open_as_it_is(directory, node)?;
    if !disk.layout.has_larger_values {
        return Ok((disk, recovered));
    }
    drop(disk);
    former::rewrite(directory, node, &recovered)?;
    open_as_it_is(directory, node)
}

pub(super) fn open_as_it_is(directory: &Path, node: &NodeRecord) -> Result<(SledDisk, Recovered), OpenError> {
    durable::create_directory(directory)?;
    let noted = Mark::read(directory)?;
    files::check(directory, noted.is_some_and(|noted| noted > 0))?;
    files::reading(|| open_checked(directory, noted, node))
}

/// Reads the store in `directory`, whosever it is; `None` if nothing was ever written. sled writes there all the same: this is for copies.
pub(crate) fn read(directory: &Path) -> Result<Option<(NodeRecord, Recovered)>, OpenError> {
    let noted = Mark::read(directory)?;
    files::check(directory, noted.is_some_and(|noted| noted > 0))?;
    files::reading(|| {
        let (trees, backlog) = open_trees(directory, noted)?;
        let Some(node) = layout::stored_identity(&trees)? else {
            return Ok(None);
        };
        let (_, recovered) = load(trees, backlog)?;
        Ok(Some((node, recovered)))
    })
}

fn open_trees(directory: &Path, noted: Option<u64>) -> Result<(SledTrees, Backlog), OpenError> {
    let db = open_when_unlocked(directory)?;
    let trees = SledTrees::open(db, open_sled_file(directory)?, directory)?;
    let writes = layout::writes(&trees)?;
    let backlog = Backlog::read(directory, writes)?;
    // Before anything is written: what sled takes for a new store may be a damaged one.
    Mark::check(noted, writes + backlog.writes)?;
    Ok((trees, backlog))
}

fn load(trees: SledTrees, mut backlog: Backlog) -> Result<(Layout<SledTrees>, Recovered), OpenError> {
    let (mut layout, mut recovered) = layout::load(trees)?;
    // A crash may have come while sled was catching up.
    let last = recovered.entries.last().map(|entry| entry.log_id.index);
    backlog.entries.retain(|entry| Some(entry.log_id.index) > last);
    recovered.entries.extend_from_slice(&backlog.entries);
    recovered.committed = backlog.committed.or(recovered.committed);
    recovered.vote = backlog.vote.or(recovered.vote);
    catch_up(&mut layout, backlog)?;
    layout.trees.sync_and_tidy()?;
    Ok((layout, recovered))
}

fn open_checked(directory: &Path, noted: Option<u64>, node: &NodeRecord) -> Result<(SledDisk, Recovered), OpenError> {
    let (mut trees, backlog) = open_trees(directory, noted)?;
    layout::check_identity(&mut trees, node)?;
    let (mark, journal) = (Mark::open(directory)?, Journal::open(directory)?);
    trees.sync()?;
    durable::sync_everything(directory)?;
    let (layout, recovered) = load(trees, backlog)?;
    let disk = SledDisk {
        layout,
        journal,
        directory: directory.to_owned(),
        mark,
    };
    Ok((disk, recovered))
}

fn open_when_unlocked(directory: &Path) -> Result<::sled::Db, OpenError> {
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

fn open_sled_file(directory: &Path) -> io::Result<File> {
    File::open(directory.join(SLED_FILE)).map_err(|error| {
        let text = format!("sled keeps its log in a file other than '{SLED_FILE}', so it cannot be synced: {error}");
        io::Error::new(error.kind(), text)
    })
}
