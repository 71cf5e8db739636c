//! A folder whose syncs take a chosen time. It is mounted through FUSE, so that it works for programs that bypass the C library too.
//!
//! Unlike `volatile-fs` it delays syncs only, serves other calls meanwhile, and keeps the files in the folder below the mount: they
//! are there after a failed test, and the 128 MB that a member of etcd reserves cost no memory.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use fuser::{BackgroundSession, Config, ReplyEmpty};

use super::passthrough::Passthrough;

/// Mounted until it is dropped, by when no process may use it.
pub struct Disk {
    syncs: Arc<Syncs>,
    _session: BackgroundSession,
}

impl Disk {
    /// Mounts it over a folder, which is created.
    pub fn mount(folder: &Path) -> Result<Disk> {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
        let syncs = Arc::<Syncs>::default();
        let files = Passthrough::new(folder, Arc::clone(&syncs))?;
        let session = fuser::spawn_mount(files, folder, &Config::default());
        let session = session.with_context(|| format!("cannot mount a disk at {}", folder.display()))?;
        let disk = Disk {
            syncs: Arc::clone(&syncs),
            _session: session,
        };
        let completer = thread::Builder::new().name("syncs".to_owned());
        completer.spawn(move || syncs.complete_when_due())?;
        Ok(disk)
    }

    /// Also for the syncs that have begun.
    pub fn set_sync_time(&self, time: Duration) {
        self.syncs.change(|queue| queue.time = time);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.syncs.change(|queue| queue.is_closed = true);
    }
}

/// Syncs in progress. None reaches the real disk, whose time would be added: a testbed never loses power.
#[derive(Default)]
pub(super) struct Syncs {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    time: Duration,
    /// Oldest first.
    waiting: VecDeque<(Instant, ReplyEmpty)>,
    is_closed: bool,
}

impl Syncs {
    /// Replies when the sync time has passed.
    pub(super) fn begin(&self, reply: ReplyEmpty) {
        self.change(|queue| queue.waiting.push_back((Instant::now(), reply)));
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Queue)) {
        change(&mut self.lock());
        self.changed.notify_one();
    }

    fn complete_when_due(&self) {
        let mut queue = self.lock();
        while !queue.is_closed {
            let oldest = queue.waiting.front();
            let left = oldest.map_or(Duration::MAX, |(began, _)| queue.time.saturating_sub(began.elapsed()));
            if !left.is_zero() {
                let woken = self.changed.wait_timeout(queue, left);
                queue = woken.unwrap_or_else(PoisonError::into_inner).0;
            } else if let Some((_, reply)) = queue.waiting.pop_front() {
                reply.ok();
            }
        }
        // A reply that is dropped fails its call.
        queue.waiting.clear();
    }
}
