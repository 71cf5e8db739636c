//! The files of the log, and the order in which they are written and synced.
//!
//! | file | made durable |
//! | --- | --- |
//! | `db` | with each write that does not go to the journal (`layout`), and in the background (`drain`) |
//! | sled's other files, all names | at the end of each start, before anything is acknowledged; sled writes them at no other time |
//! | `journal` | with each small append or vote, in place of `db` (`journal`) |
//! | `large.*` | with each record that is set aside, before `db` gets its place (`large`) |
//! | `reached` | once a second while there are writes (`mark`) |

use std::io;

use super::damage::{damaged, reading};
use super::drain::{Drain, Location};
use super::journal::{Backlog, JOURNAL_FILE, Journal};
use super::large::LargeValues;
use super::layout::{self, Layout, OpenError, TREES_FILE, Trees};
use super::mark::Mark;
use super::sled::segments::rewrite_tail;
use super::{Change, Disk, NodeRecord, Recovered};
use crate::storage::directory::Directory;

/// Entries of one write when a whole log is written.
const ENTRIES_PER_WRITE: usize = 1024;

/// The writing side of the store; owned by the writer.
pub(crate) struct LogDisk<T: Trees> {
    pub(super) drain: Drain<T>,
    pub(super) journal: Journal,
    location: Location,
    node: NodeRecord,
    /// The note of the last write that became durable.
    mark: Mark,
}

impl<T: Trees> Disk for LogDisk<T> {
    fn write(&mut self, changes: &[Change]) -> io::Result<()> {
        if self.write_in_place(changes)? {
            return Ok(());
        }
        let mut backlog = self.journal.hand_over();
        // Entries share a record and its sync with the backlog. A vote does not: after a crash, the journal's might replace it.
        if let Some(write) = Backlog::of(changes).filter(|write| write.vote.is_none()) {
            backlog.extend(write);
            return backlog.write_to(self.layout());
        }
        backlog.write_to(self.layout())?;
        self.layout().write(changes)
    }

    fn write_in_place(&mut self, changes: &[Change]) -> io::Result<bool> {
        // A simulated disk that is full takes nothing, so that the fault has an exact start.
        let is_full = self.location.directory.mount().is_some_and(|mount| mount.is_full());
        let later_purge = |change: &Change| match change {
            Change::Purge(upto) if self.journal.is_drained_beyond(*upto) => Some(*upto),
            _ => None,
        };
        let purge = changes.iter().filter_map(later_purge).max();
        let others = purge.map(|_| Vec::from_iter(changes.iter().filter(|it| later_purge(it).is_none()).cloned()));
        let is_written = !is_full && self.journal.append(others.as_deref().unwrap_or(changes))?;
        self.drain.purge = self.drain.purge.max(purge.filter(|_| is_written));
        Ok(is_written)
    }

    async fn sync(&mut self) -> io::Result<()> {
        if let Some(mount) = self.location.directory.mount() {
            mount.pause().await;
        }
        self.make_durable()
    }

    fn has_space(&mut self) -> io::Result<bool> {
        self.location.has_space()
    }

    async fn drain(&mut self) -> io::Result<()> {
        self.drain.run().await
    }

    async fn interrupt_drain(&mut self) -> io::Result<()> {
        self.drain.interrupt().await
    }

    async fn settle(&mut self) -> io::Result<()> {
        self.drain.interrupt().await?;
        // The scrub that follows finds it, unless it was transient.
        self.layout().trees.forget_damage();
        self.layout().trees.sync()
    }

    fn has_damage(&mut self) -> bool {
        self.drain.layout().is_some_and(|layout| layout.trees.has_damage())
    }

    fn reopen(&mut self) -> io::Result<()> {
        // The new files have the backlog already.
        self.drain.release();
        (*self, _) = Self::open(&self.location.directory, &self.node)?;
        Ok(())
    }

    /// sled writes and syncs when it is dropped, and panics if that fails. The process of a replica whose disk has failed ends, and
    /// the lock on the file with it.
    fn abandon(self) {
        std::mem::forget(self);
    }
}

impl<T: Trees> LogDisk<T> {
    /// Opens or creates the log in `directory` for `node`. Blocks.
    pub(crate) fn open(directory: &Directory, node: &NodeRecord) -> Result<(Self, Recovered), OpenError> {
        Self::open_or_upgrade(directory, node, true)
    }

    /// The same. Unless `may_upgrade`, a log with an earlier format stays as it is.
    pub(super) fn open_or_upgrade(
        directory: &Directory,
        node: &NodeRecord,
        may_upgrade: bool,
    ) -> Result<(Self, Recovered), OpenError> {
        directory.ensure()?;
        reading(|| {
            let (mut trees, backlog) = open_trees::<T>(directory)?;
            let torn = trees.is_torn() || backlog.is_torn;
            layout::check_identity(&mut trees, node)?;
            if !may_upgrade && layout::is_outdated(&trees)? {
                let membership = layout::membership(&trees, LargeValues::find(directory)?, &backlog.entries)?;
                return Err(OpenError::Outdated(membership.map(Box::new)));
            }
            let (mut mark, mut journal) = (Mark::open(directory)?, Journal::open(directory)?);
            trees.sync()?;
            if directory.mount().is_none() {
                // The journal is about to give up its copy of what sled has.
                rewrite_tail(&directory.open_or_create(TREES_FILE)?)?;
            }
            directory.sync_everything()?;
            let (mut layout, recovered) = load(trees, directory, backlog)?;
            layout.trees.update_copies()?;
            mark.note_durably(layout.writes)?;
            journal.begin_anew(&layout);
            if let Some(mount) = directory.mount().filter(|_| torn) {
                mount.count_torn_tail();
            }
            let location = Location::of(directory)?;
            let disk = LogDisk {
                drain: Drain::new(layout, journal.sealed(), location.clone()),
                journal,
                location,
                node: node.clone(),
                mark,
            };
            Ok((
                disk,
                Recovered {
                    torn: torn && directory.mount().is_some(),
                    ..recovered
                },
            ))
        })
    }

    /// Writes a whole log into a new directory, durably. Blocks.
    pub(super) fn create(directory: &Directory, node: &NodeRecord, log: &Recovered) -> Result<(), OpenError> {
        let (mut disk, _) = Self::open(directory, node)?;
        let written = disk.write_all(log);
        match written {
            Ok(()) => disk.drain.release(),
            Err(_) => disk.abandon(),
        }
        Ok(written?)
    }

    pub(super) fn layout(&mut self) -> &mut Layout<T> {
        self.drain
            .layout()
            .expect("the writer interrupts the drain before it writes to sled")
    }

    fn write_all(&mut self, log: &Recovered) -> io::Result<()> {
        let first = [
            log.cluster.clone().map(Change::Cluster),
            log.vote.map(Change::Vote),
            log.purged.map(Change::Purge),
        ];
        self.layout().write(&Vec::from_iter(first.into_iter().flatten()))?;
        for entries in log.entries.chunks(ENTRIES_PER_WRITE) {
            // sled does not survive a full disk.
            if !self.has_space()? {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.layout().write(&[Change::Append(entries.to_vec())])?;
        }
        self.layout().write(&[Change::Committed(log.committed)])?;
        self.make_durable()
    }

    pub(super) fn empty_journal(&mut self) -> io::Result<()> {
        if self.journal.writes() == 0 || !self.has_space()? {
            return Ok(());
        }
        self.journal.hand_over().write_to(self.layout())?;
        self.make_durable()
    }

    pub(super) fn make_durable(&mut self) -> io::Result<()> {
        #[cfg(test)]
        let control = self.drain.layout().map(|it| it.trees.control()).unwrap_or_default();
        #[cfg(test)]
        if control.leave_out {
            return self.layout().trees.sync();
        }
        if self.journal.writes() > 0 {
            self.journal.sync()?;
        } else if let Some(layout) = self.drain.layout() {
            layout.sync_and_tidy()?;
            self.journal.begin_anew(layout);
        } else {
            return Err(io::Error::other("sled was written to while the drain had it"));
        }
        self.drain.lacks_space = false;
        self.mark.note(self.journal.last_write())?;
        #[cfg(test)]
        control.after_sync();
        Ok(())
    }
}

impl<T: Trees> Drop for LogDisk<T> {
    /// A replica that stops in good order leaves all entries in sled. A simulated process is also dropped when it is killed.
    fn drop(&mut self) {
        if self.location.directory.mount().is_none()
            && self.drain.layout().is_some()
            && let Err(error) = self.empty_journal().and_then(|()| self.drain.finish())
        {
            tracing::warn!(%error, "the latest entries stay outside sled until the next start");
        }
    }
}

/// Opens the trees and reads the journal, and checks that no write is missing.
pub(super) fn open_trees<T: Trees>(directory: &Directory) -> Result<(T, Backlog), OpenError> {
    let noted = Mark::read(directory)?;
    let trees = T::open(directory, noted.was_durable())?;
    let (writes, _) = layout::last_write(&trees)?;
    let backlog = Backlog::read(directory, writes)?;
    // Before anything is written: what sled takes for a new store may be a damaged one.
    noted.check(writes + backlog.writes)?;
    if backlog.has_gap {
        return Err(damaged(JOURNAL_FILE, "the checksum of a record is wrong"));
    }
    if trees.are_empty() && (Journal::was_used(directory)? || !LargeValues::find(directory)?.is_empty()) {
        return Err(damaged(TREES_FILE, "it is empty, but the files beside it are not"));
    }
    Ok((trees, backlog))
}

/// Reads everything, and moves the journal's backlog into the trees.
pub(super) fn load<T: Trees>(
    trees: T,
    directory: &Directory,
    mut backlog: Backlog,
) -> Result<(Layout<T>, Recovered), OpenError> {
    let (mut layout, mut recovered) = layout::load(trees, LargeValues::find(directory)?)?;
    // A crash may have come while sled was catching up.
    let last = recovered.entries.last().map(|entry| entry.log_id.index);
    backlog.entries.retain(|entry| Some(entry.log_id.index) > last);
    let end = last.max(recovered.purged.map(|purged| purged.index));
    if let Some((end, next)) = end
        .zip(backlog.entries.first())
        .filter(|(end, next)| next.log_id.index > end + 1)
    {
        let next = next.log_id.index;
        let what = format!("its entries end at index {end}, but those in file '{JOURNAL_FILE}' begin at {next}");
        return Err(damaged(TREES_FILE, &what));
    }
    recovered.entries.extend_from_slice(&backlog.entries);
    recovered.committed = backlog.committed.or(recovered.committed);
    recovered.vote = backlog.vote.or(recovered.vote);
    backlog.write_to(&mut layout)?;
    layout.sync_and_tidy()?;
    Ok((layout, recovered))
}
