//! What can happen to a simulated disk. A fault is set on a handle, before or while a replica runs.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use super::super::journal::JOURNAL_FILE;
use super::super::layout::TREES_FILE;
use super::super::mark::MARK_FILE;
use super::files::NameChange;
use super::{Contents, MemoryStore};
use crate::storage::directory::{LOG, SNAPSHOTS};

/// Pause between two looks at a stalled disk.
pub(super) const STALL_POLL: Duration = Duration::from_millis(5);

/// What a test or a seed has set.
#[derive(Debug)]
pub(super) struct Faults {
    latency: RangeInclusive<Duration>,
    /// Added to the next sync.
    stall: Duration,
    pub(super) stalled: bool,
    fail_next_write: bool,
    fail_next_sync: bool,
    pub(super) broken: bool,
    pub(super) full: bool,
    pub(super) reports_early: bool,
    /// Operations until the power is lost, and what decides what is left.
    pub(super) power_loss: Option<(u64, u64)>,
    pub(super) power_lost: bool,
}

impl Default for Faults {
    fn default() -> Self {
        Faults {
            latency: Duration::ZERO..=Duration::ZERO,
            stall: Duration::ZERO,
            stalled: false,
            fail_next_write: false,
            fail_next_sync: false,
            broken: false,
            full: false,
            reports_early: false,
            power_loss: None,
            power_lost: false,
        }
    }
}

impl Faults {
    pub(super) fn fail_write(&mut self) -> io::Result<()> {
        match std::mem::take(&mut self.fail_next_write) {
            true => Err(io::Error::other("input/output error while writing")),
            false => Ok(()),
        }
    }

    pub(super) fn fail_sync(&mut self) -> io::Result<()> {
        match std::mem::take(&mut self.fail_next_sync) {
            true => Err(io::Error::other("input/output error while syncing")),
            false => Ok(()),
        }
    }
}

/// SplitMix64 (Steele, Lea, Flood 2014): the same numbers for the same seed.
#[derive(Clone, Debug)]
pub(super) struct Random(SplitMix64);

impl Default for Random {
    fn default() -> Self {
        Random::new(0)
    }
}

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Random(SplitMix64::seed_from_u64(seed))
    }

    fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `limit`; 0 when that is 0.
    pub(super) fn below(&mut self, limit: usize) -> usize {
        (self.next() % (limit.max(1) as u64)) as usize
    }

    pub(super) fn coin(&mut self) -> bool {
        self.next() & 1 == 1
    }
}

impl MemoryStore {
    /// An empty store whose latencies follow from the seed.
    pub fn with_seed(seed: u64) -> Self {
        let store = Self::new();
        store.contents().random = Random::new(seed);
        store
    }

    /// How long a sync takes: a draw from this range, in the time of the runtime the replica runs on. Writing a snapshot
    /// takes some draws more. None by default.
    pub fn set_latency(&self, latency: RangeInclusive<Duration>) {
        self.contents().faults.latency = latency;
    }

    /// The next sync takes this much longer.
    pub fn stall_for(&self, stall: Duration) {
        self.contents().faults.stall = stall;
    }

    /// From now on no sync ends, until this is called with `false`.
    pub fn set_stalled(&self, stalled: bool) {
        self.contents().faults.stalled = stalled;
    }

    /// The next write fails with an I/O error; the replica must stop.
    pub fn fail_next_write(&self) {
        self.contents().faults.fail_next_write = true;
    }

    /// The next sync fails with an I/O error, and what it should have made durable may be lost with the power. The
    /// replica must stop and not try again.
    pub fn fail_next_sync(&self) {
        self.contents().faults.fail_next_sync = true;
    }

    /// From now on everything fails, as on a broken disk. [`MemoryStore::wipe`] repairs it.
    pub fn break_down(&self) {
        self.contents().faults.broken = true;
    }

    /// Whether there is no space: the replica acknowledges nothing until there is some again.
    pub fn set_full(&self, full: bool) {
        self.contents().faults.full = full;
    }

    /// Whether a sync returns although what it covers becomes durable with the next one only, as on a disk with a cache
    /// that lies. No replica can be right on it: it is there to show that the others would be found out.
    pub fn report_early(&self, early: bool) {
        self.contents().faults.reports_early = early;
    }

    /// Loses the power. What no sync has made durable is lost from some change on, which `entropy` chooses; there may be
    /// a torn one in its place. What is durable stays. The replica that ran on the disk can write no more.
    ///
    /// The death of a process alone loses nothing that was written: there is nothing to call.
    pub fn crash(&self, entropy: u64) {
        self.contents().lose_power(entropy);
    }

    /// Loses the power, as [`MemoryStore::crash`] does, in the place of the operation that comes after `operations` more
    /// of them. The replica sees an I/O error; whoever runs it looks at [`MemoryStore::has_lost_power`] and crashes it.
    pub fn lose_power_after(&self, operations: u64, entropy: u64) {
        self.contents().faults.power_loss = Some((operations, entropy));
    }

    /// Whether the power was lost since a replica was last started on the disk.
    pub fn has_lost_power(&self) -> bool {
        self.contents().faults.power_lost
    }

    /// Operations since the store was made: changes of the log, of what is beside it and of files, and syncs.
    pub fn operations(&self) -> u64 {
        self.contents().operations
    }

    /// Changes of the log, and of what is beside it, that would be lost with the power.
    pub fn unsynced(&self) -> usize {
        let contents = self.contents();
        let log = contents
            .files
            .names
            .iter()
            .filter(|(path, _)| path.starts_with(LOG) && !path.ends_with(MARK_FILE));
        log.map(|(_, file)| file.unsynced()).sum()
    }

    /// How often a start has dropped a torn end.
    pub fn torn_tails(&self) -> u64 {
        self.contents().torn_tails
    }

    /// Forgets everything, as a replaced disk does. Latency, stall and full stay as they are set.
    pub fn wipe(&self) {
        let mut contents = self.contents();
        let fresh = Contents {
            mount: contents.mount + 1,
            operations: contents.operations,
            torn_tails: contents.torn_tails,
            random: contents.random.clone(),
            faults: Faults {
                latency: contents.faults.latency.clone(),
                stall: contents.faults.stall,
                stalled: contents.faults.stalled,
                full: contents.faults.full,
                ..Faults::default()
            },
            ..Contents::default()
        };
        *contents = fresh;
    }

    /// Flips one bit of what is durable, in a record of the log, a value beside it or a snapshot, as `entropy` chooses.
    /// A replica must refuse to start on it. Returns which bit, or `None` when nothing is stored.
    pub fn corrupt(&self, entropy: u64) -> Option<String> {
        let mut random = Random::new(entropy);
        // Only the newest snapshot counts. One of the empty state has no index in its name, and is not loaded.
        let is_snapshot =
            |name: &str| name.starts_with(&format!("{SNAPSHOTS}/0")) && name.ends_with(crate::storage::snapshot::FINAL);
        let snapshot = self
            .files()
            .into_iter()
            .rfind(|path| path.to_str().is_some_and(is_snapshot));
        let path = snapshot
            .filter(|_| random.coin())
            .unwrap_or_else(|| Path::new(LOG).join(TREES_FILE));
        let note = self.edit_file(&Path::new(LOG).join(MARK_FILE), |note| note.first_chunk().copied())??;
        let journal = self.edit_file(&Path::new(LOG).join(JOURNAL_FILE), |journal| journal.clone());
        let journal = journal.unwrap_or_default();
        self.edit_file(&path, |bytes| {
            let length = match path.ends_with(TREES_FILE) {
                true => super::trees::needed_length(bytes, &journal, u64::from_le_bytes(note)),
                false => bytes.len(),
            };
            let bit = random.below(length * 8);
            *bytes.get_mut(bit / 8)? ^= 1 << (bit % 8);
            Some(format!("bit {bit} of the file '{}'", path.display()))
        })?
    }

    /// Whether the file of the log's trees has nothing readable beyond the first write.
    pub fn is_log_cut_to_its_start(&self) -> bool {
        let path = Path::new(LOG).join(TREES_FILE);
        self.edit_file(&path, |bytes| super::trees::last_readable_write(bytes)) <= Some(1)
    }

    /// The files that are not empty, as in a data directory.
    pub fn files(&self) -> Vec<PathBuf> {
        let contents = self.contents();
        let files = contents.files.names.iter().filter(|(_, file)| file.len() > 0);
        files.map(|(path, _)| path.clone()).collect()
    }

    /// Changes a file behind the replica's back, after making everything durable. `None` if there is no such file.
    pub fn edit_file<T>(&self, path: &Path, edit: impl FnOnce(&mut Vec<u8>) -> T) -> Option<T> {
        let contents = self.contents();
        contents.files.names.values().for_each(|file| file.sync(false));
        Some(contents.files.names.get(path)?.edit(edit))
    }

    /// Removes a file, or a directory with its content.
    pub fn remove_file(&self, path: &Path) {
        let mut contents = self.contents();
        contents.files.change(NameChange::Remove(path.to_owned()));
        contents.files.sync_names();
    }

    /// Replaces all files by a copy of those of another disk. A replica that runs here can write no more.
    pub fn copy_from(&self, image: &MemoryStore) {
        let files = image.contents().files.copy();
        let mut contents = self.contents();
        (contents.files, contents.mount) = (files, contents.mount + 1);
    }
}

impl Contents {
    pub(super) fn next_latency(&mut self) -> (Duration, bool) {
        let faults = &mut self.faults;
        let (least, most) = (*faults.latency.start(), *faults.latency.end());
        let spread = usize::try_from(most.saturating_sub(least).as_micros()).unwrap_or(usize::MAX - 1);
        let drawn = match spread {
            0 => least,
            spread => least + Duration::from_micros(self.random.below(spread + 1) as u64),
        };
        (drawn + std::mem::take(&mut faults.stall), faults.stalled)
    }

    pub(super) fn lose_power(&mut self, entropy: u64) {
        let mut random = Random::new(entropy);
        self.mount += 1;
        self.faults.power_loss = None;
        self.faults.power_lost = true;
        self.files.lose_power(&mut random);
    }
}
