//! Moves entries into sled in the background, while the writer appends to the journal.
//!
//! The writer lends the layout to another thread, which works in steps of about one sync. In this order, a step
//!
//! 1. records a purge, or removes purged values if their removal has fallen behind the appends;
//! 2. moves entries of the journal's sealed half. The last step numbers the write and syncs, which frees the half;
//! 3. removes purged values;
//! 4. moves overflow (`layout/upkeep.rs`).
//!
//! A write that the journal cannot take interrupts the drain after its current step, and sets the backlog aside as overflow. So a
//! drain that falls behind delays no write for longer, and the journal never holds more than its two halves.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;

use super::journal::{Backlog, Sealed};
use super::layout::{Layout, STEP_BYTES, TREES_FILE, Trees, record_length};
use crate::storage::directory::Directory;
use crate::types::type_config::LogId;

/// For how long a closing store moves overflow. The next start continues.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The directory of a running log.
#[derive(Clone)]
pub(super) struct Location {
    pub(super) directory: Directory,
    /// Of the file `db`, when it was opened.
    identity: Option<(u64, u64)>,
}

impl Location {
    pub(super) fn of(directory: &Directory) -> io::Result<Self> {
        Ok(Location {
            directory: directory.clone(),
            identity: directory.identity(TREES_FILE)?,
        })
    }

    /// Precedes all writes to sled, which does not survive a full disk.
    pub(super) fn has_space(&self) -> io::Result<bool> {
        let identity = self.directory.identity(TREES_FILE)?;
        // New files would go to the other directory, and damage both.
        if identity.is_some() && identity != self.identity {
            return Err(io::Error::other(format!(
                "{} was replaced while in use, for example by a late mount",
                self.directory
            )));
        }
        self.directory.has_space()
    }
}

/// The layout, a purge that is still due, and whether the disk had space for the work.
type Returned<T> = (Layout<T>, Option<LogId>, io::Result<bool>);

/// Holds the layout, or the work to which it is lent.
pub(super) struct Drain<T> {
    layout: Option<Layout<T>>,
    lent: Option<BoxFuture<'static, io::Result<Returned<T>>>>,
    is_interrupted: Arc<AtomicBool>,
    /// The last step found the disk full; the next write that succeeds resets this.
    pub(super) lacks_space: bool,
    /// A purge that sled has not been told of. No promise rests on it, so no write waits for it.
    pub(super) purge: Option<LogId>,
    sealed: Sealed,
    location: Location,
}

impl<T: Trees> Drain<T> {
    pub(super) fn new(layout: Layout<T>, sealed: Sealed, location: Location) -> Self {
        Drain {
            layout: Some(layout),
            lent: None,
            is_interrupted: Arc::default(),
            lacks_space: false,
            purge: None,
            sealed,
            location,
        }
    }

    /// `None` while it is lent, and after [`Drain::release`].
    pub(super) fn layout(&mut self) -> Option<&mut Layout<T>> {
        self.layout.as_mut()
    }

    /// Closes the trees, and leaves the remaining work to the next start.
    pub(super) fn release(&mut self) {
        self.layout = None;
    }

    /// Starts the work that is due, and returns when it pauses; never, if there is none. Cancelling this does not stop the work.
    pub(super) async fn run(&mut self) -> io::Result<()> {
        let is_due =
            |layout: &mut Layout<T>| !self.lacks_space && (self.purge.is_some() || has_work(layout, &self.sealed));
        if let Some(layout) = self.layout.take_if(is_due) {
            self.lend(layout);
        }
        match self.lent {
            Some(_) => self.take_back().await,
            None => std::future::pending().await,
        }
    }

    fn lend(&mut self, mut layout: Layout<T>) {
        self.is_interrupted.store(false, Ordering::Relaxed);
        let (is_interrupted, sealed) = (Arc::clone(&self.is_interrupted), self.sealed.clone());
        let (location, directory) = (self.location.clone(), self.location.directory.clone());
        let mut purge = self.purge.take();
        let work = move |directory: &Directory| {
            // At least one step, so that constant interruptions cannot starve the drain. Each simulated step takes its own time.
            let is_over = || directory.mount().is_some() || is_interrupted.load(Ordering::Relaxed);
            let had_space = loop {
                match step(&mut layout, &mut purge, &sealed, &location) {
                    Ok(true) if !is_over() && has_work(&layout, &sealed) => {}
                    last => break last,
                }
            };
            Ok((layout, purge, had_space))
        };
        self.lent = Some(Box::pin(async move { directory.unblock(work).await }));
    }

    /// Gets the layout back after the current step.
    pub(super) async fn interrupt(&mut self) -> io::Result<()> {
        self.is_interrupted.store(true, Ordering::Relaxed);
        self.take_back().await
    }

    async fn take_back(&mut self) -> io::Result<()> {
        let Some(lent) = &mut self.lent else { return Ok(()) };
        let returned = lent.await;
        self.lent = None;
        let (layout, purge, had_space) = returned?;
        (self.layout, self.purge) = (Some(layout), self.purge.max(purge));
        self.lacks_space = !had_space?;
        Ok(())
    }

    /// Moves the overflow of a store that closes, once its journal is empty. Blocks.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        let began = Instant::now();
        let Some(layout) = &mut self.layout else { return Ok(()) };
        while self.location.has_space()? {
            self.purge.take().map_or(Ok(()), |upto| layout.purge(upto))?;
            if !layout.has_overflow() {
                return layout.close_files();
            }
            if began.elapsed() > CLOSE_TIMEOUT {
                tracing::info!("the next start will move the remaining log entries into sled");
                break;
            }
            layout.move_overflow()?;
        }
        Ok(())
    }

    /// One step on this thread, if there is work. Says whether there was.
    #[cfg(test)]
    pub(super) fn step(&mut self) -> io::Result<bool> {
        let layout = self.layout.as_mut().unwrap();
        let is_due = self.purge.is_some() || has_work(layout, &self.sealed);
        Ok(is_due && step(layout, &mut self.purge, &self.sealed, &self.location)?)
    }
}

fn has_work(layout: &Layout<impl Trees>, sealed: &Sealed) -> bool {
    sealed.lock().is_some() || layout.has_garbage() || layout.has_overflow()
}

/// Says whether the disk had space for it.
fn step(
    layout: &mut Layout<impl Trees>,
    purge: &mut Option<LogId>,
    sealed: &Sealed,
    location: &Location,
) -> io::Result<bool> {
    if !location.has_space()? {
        return Ok(false);
    }
    let is_sealed = sealed.lock().is_some();
    if let Some(upto) = purge.take() {
        layout.purge(upto)?;
    } else if is_sealed && !layout.is_removal_due() {
        drain_sealed(layout, sealed)?;
    } else if layout.has_garbage() {
        layout.remove_garbage()?;
    } else {
        layout.move_overflow()?;
    }
    Ok(true)
}

fn drain_sealed(layout: &mut Layout<impl Trees>, sealed: &Sealed) -> io::Result<()> {
    let is_new = |backlog: &mut Backlog| !std::mem::replace(&mut backlog.is_reserved, true);
    let unreserved = sealed
        .lock()
        .as_mut()
        .and_then(|it| is_new(it).then(|| it.entries.clone()));
    layout.reserve_for(&unreserved.unwrap_or_default())?;
    let entries = sealed.lock().as_mut().filter(|it| !it.entries.is_empty()).map(|it| {
        let count = record_length(&it.entries, STEP_BYTES);
        Vec::from_iter(it.entries.drain(..count))
    });
    if let Some(entries) = entries {
        return layout.append_drained(&entries);
    }
    // An empty backlog keeps the half sealed until the sync is over.
    let rest = sealed.lock().as_mut().map(std::mem::take).unwrap_or_default();
    rest.write_to(layout)?;
    layout.sync_and_tidy()?;
    *sealed.lock() = None;
    Ok(())
}
