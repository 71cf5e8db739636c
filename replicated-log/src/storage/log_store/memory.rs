//! A disk that is a value in memory: for simulation and tests. Whatever the real one does to a replica it does too, at the
//! moment a test or a seed chooses.
//!
//! It is a file system on which the journal, the files of large records and the snapshots run unchanged; only sled is a model
//! (`trees`). What a replica writes is seen by it at once, and may be lost or torn with the power until it is synced.
//!
//! A disk on which no fault was ever set is durable at every sync, and a sync takes no time.
//!
//! This module draws no random number of its own and starts no thread: seeds come from outside, so a run repeats itself.

mod faults;
mod files;
mod mount;
#[cfg(test)]
mod tests;
mod trees;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use self::faults::{Faults, Random};
use self::files::Files;
pub(crate) use self::files::Inode;
pub(crate) use self::mount::Mount;
pub(crate) use self::trees::ModelTrees;

/// Stands in for the data directory of one replica: a replica started again with a clone finds its log and snapshot.
///
/// Clones are the same disk. It outlives the host of the replica, so that a simulator can crash one and keep the other.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore(Arc<Mutex<Contents>>);

/// What is on the disk, and what is on its way there.
#[derive(Debug, Default)]
struct Contents {
    /// Counts mounts and losses of power; whoever comes with an older number has lost the disk.
    mount: u64,
    files: Files,
    /// Writes, syncs and changes of names since the store was made.
    operations: u64,
    torn_tails: u64,
    faults: Faults,
    random: Random,
}

impl MemoryStore {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        // Changed by short, panic-free steps only.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the disk for a starting replica; an earlier mount can do nothing any more.
    pub(crate) fn mount(&self) -> Mount {
        let mut contents = self.contents();
        contents.mount += 1;
        contents.faults.power_lost = false;
        Mount::new(self.clone(), contents.mount)
    }
}

impl Contents {
    /// Counts an operation of a mount; fails when the mount or the disk is no more.
    fn operate(&mut self, mount: u64) -> io::Result<()> {
        if self.faults.broken {
            return Err(io::Error::other("the disk is broken"));
        }
        if mount != self.mount {
            return Err(io::Error::other("the disk was taken away"));
        }
        self.operations += 1;
        if let Some((left, entropy)) = self.faults.power_loss {
            if left == 0 {
                self.lose_power(entropy);
                return Err(io::Error::other("the power is gone"));
            }
            self.faults.power_loss = Some((left - 1, entropy));
        }
        Ok(())
    }
}
