//! Records of every size that users have, alone and in bursts.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use volatile_fs::Served;

use super::super::SledDisk;
use super::on_a_volatile_file_system::{replica_directory, served};
use super::*;
use crate::storage::log_store::{Change, Disk, OpenError};

const SIZES: [usize; 7] = [100, 1 << 10, 10 << 10, 30 << 10, 100 << 10, 300 << 10, 1 << 20];
/// Bytes of a burst, unless a single entry has more.
const BURST_BYTES: usize = 2 << 20;

/// An entry that differs from others of its index by its size.
pub(super) fn sized(index: u64, bytes: usize) -> Entry {
    let commands = vec![Bytes::from(vec![index as u8; bytes])];
    Entry {
        payload: EntryPayload::Normal(CommandGroup::new(0, index, commands)),
        ..entry(index)
    }
}

fn assert_nothing_lies_apart(log: &Path) {
    let apart = fs::read_dir(log.join("blobs")).unwrap().count();
    assert_eq!(apart, 0, "sled keeps records in files that nobody syncs");
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_was_acknowledged_survives_at_every_size_alone_and_in_bursts() {
    for bytes in SIZES {
        let mut machine = Machine::new(false);
        let mut written: Vec<Entry> = Vec::new();
        let burst = (BURST_BYTES / bytes).clamp(1, 200) as u64;
        // So many alone that sled writes a whole leaf of them again; then a burst.
        let alone = (BURST_BYTES / bytes).clamp(3, 20);
        for count in std::iter::repeat_n(1, alone).chain([burst]) {
            let next = written.len() as u64;
            let mut acknowledged = Vec::new();
            for entry in (next..next + count).map(|index| sized(index, bytes)) {
                written.push(entry.clone());
                acknowledged.push(submit(&mut machine.store, vec![entry]).await);
            }
            for acknowledged in acknowledged {
                acknowledged.await.unwrap().unwrap();
            }
        }
        let cut = tempfile::tempdir().unwrap();
        let recovered = machine.after_power_cut(cut.path()).unwrap();
        assert!(recovered.entries == written, "entries of {bytes} bytes are lost");
        assert_nothing_lies_apart(&machine.real);
    }
}

/// What is written.
struct Mix {
    sizes: &'static [usize],
    burst: usize,
    /// One of so many writes brings a vote or a purge.
    calm: u32,
    writes: usize,
}

const ALL_SIZES: Mix = Mix {
    sizes: &SIZES,
    burst: 100,
    calm: 4,
    writes: 16,
};
/// Fills the journal several times.
const SMALL: Mix = Mix {
    sizes: &[100, 2000, 5000],
    burst: 2,
    calm: 16,
    writes: 60,
};
/// The same with entries that overflow into files.
const MEDIUM: Mix = Mix {
    sizes: &[100, 2000, 5000, 30_000, 60_000],
    ..SMALL
};
/// The same with more votes, and entries that the drain keeps up with.
const PACKED: Mix = Mix {
    sizes: &[100, 5000, 15_000, 30_000],
    calm: 8,
    ..MEDIUM
};

/// What a log holds.
#[derive(Clone, Default)]
struct Log {
    entries: BTreeMap<u64, Entry>,
    purged: Option<u64>,
    /// A purge need not be durable.
    purged_entries: BTreeMap<u64, Entry>,
    vote: u64,
    /// Writes so far; part of each entry, so that one that was truncated and written again is another.
    writes: u64,
}

impl Log {
    fn next(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(last, _)| last + 1)
    }

    /// Draws a write: mostly one entry or a burst, sometimes after a truncation or with a purge.
    fn draw(&mut self, random: &mut StdRng, mix: &Mix) -> Vec<Change> {
        let mut changes = Vec::new();
        if random.random_ratio(1, 2 * mix.calm) && self.entries.len() > 5 {
            let from = self.next() - random.random_range(1..4);
            self.entries.split_off(&from);
            changes.push(Change::TruncateFrom(from));
        }
        let bytes = mix.sizes[random.random_range(0..mix.sizes.len())];
        let count = match random.random_bool(0.5) {
            true => 1,
            false => random.random_range(1..=(BURST_BYTES / bytes).clamp(1, mix.burst)),
        };
        let next = self.next();
        self.writes += 1;
        let written = |index| {
            let commands = vec![Bytes::from(vec![index as u8; bytes])];
            Entry {
                payload: EntryPayload::Normal(CommandGroup::new(self.writes, index, commands)),
                ..entry(index)
            }
        };
        let appended: Vec<Entry> = (next..next + count as u64).map(written).collect();
        self.entries
            .extend(appended.iter().map(|entry| (entry.log_id.index, entry.clone())));
        changes.push(Change::Append(appended));
        if random.random_ratio(1, mix.calm) {
            self.vote += 1;
            changes.push(Change::Vote(vote(self.vote, 1, false)));
        }
        if random.random_ratio(1, mix.calm) && self.entries.len() > 30 {
            let upto = self.next() - random.random_range(2..20);
            self.purged_entries
                .extend(self.entries.extract_if(..=upto, |_, _| true));
            self.purged = Some(upto);
            changes.push(Change::Purge(entry(upto).log_id));
        }
        changes
    }

    /// Checks what was found after a power cut on the way from `self`, which was acknowledged, to `after`.
    fn check(&self, after: &Log, found: &Recovered) {
        let purged = found.purged.map(|purged| purged.index);
        assert!(purged <= after.purged, "purged up to {purged:?}");
        let vote = found.vote.map_or(0, |vote| vote.leader_id.term);
        assert!(self.vote <= vote && vote <= after.vote, "vote {vote}");
        let found: BTreeMap<u64, &Entry> = found.entries.iter().map(|entry| (entry.log_id.index, entry)).collect();
        for (index, entry) in found.range(purged.map_or(0, |purged| purged + 1)..) {
            let written = [&self.entries, &after.entries, &after.purged_entries].map(|it| it.get(index));
            assert!(written.contains(&Some(*entry)), "entry {index} was never written");
        }
        for (index, entry) in &self.entries {
            if after.entries.get(index) == Some(entry) {
                assert!(found.contains_key(index), "entry {index} was acknowledged and is lost");
            }
        }
    }
}

/// Looks at what some power cuts would leave at this moment.
fn cut(volatile: &mut Served, random: &mut StdRng, before: &Log, after: &Log) {
    for _ in 0..2 {
        let cut = tempfile::tempdir().unwrap();
        let order = format!("copy-torn {} {}", random.random::<u64>(), cut.path().display());
        volatile.order(&order).unwrap();
        match open(&replica_directory(cut.path()), &node()) {
            Ok((_, found)) => before.check(after, &found),
            Err(error) => panic!("after '{order}': {error:?}"),
        }
    }
}

fn live_through(seed: u64, mix: &Mix, volatile: &mut Served, disk: &mut SledDisk) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut log = Log::default();
    for _ in 0..mix.writes {
        let before = log.clone();
        let changes = log.draw(&mut random, mix);
        disk.write(&changes).unwrap();
        cut(volatile, &mut random, &before, &log);
        disk.layout().trees.db.flush().unwrap();
        cut(volatile, &mut random, &before, &log);
        disk.make_durable().unwrap();
        // Too few for the drain to keep up.
        for _ in 0..2 {
            if disk.drain.step().unwrap() {
                disk.layout().trees.db.flush().unwrap();
                cut(volatile, &mut random, &log, &log);
            }
        }
    }
    cut(volatile, &mut random, &log, &log);
}

#[test]
#[ignore = "needs root and FUSE"]
fn whatever_part_of_a_write_of_any_size_arrives_nothing_acknowledged_is_lost() {
    for (seed, mix) in (0..3).flat_map(|seed| [ALL_SIZES, SMALL, MEDIUM, PACKED].map(|mix| (seed, mix))) {
        let mount = tempfile::tempdir().unwrap();
        let mut volatile = served(mount.path()).unwrap();
        println!("seed {seed}");
        let (mut disk, _) = open(&replica_directory(mount.path()), &node()).unwrap();
        live_through(seed, &mix, &mut volatile, &mut disk);
        drop(disk);
        assert_nothing_lies_apart(&replica_directory(mount.path()));
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_disk_that_fails_or_fills_up_within_a_large_write_keeps_what_was_acknowledged() {
    for fault in ["full", "fail", "fail-syncs"] {
        let mount = tempfile::tempdir().unwrap();
        let mut volatile = served(mount.path()).unwrap();
        let (mut disk, _) = open(&replica_directory(mount.path()), &node()).unwrap();
        let acknowledged: Vec<Entry> = (0..5).map(|index| sized(index, 100_000)).collect();
        disk.write(&[Change::Append(acknowledged.clone())]).unwrap();
        disk.make_durable().unwrap();
        volatile.order(fault).unwrap();
        let written = disk.write(&[Change::Append(vec![sized(5, 1 << 20)])]);
        assert!(written.and_then(|()| disk.make_durable()).is_err(), "{fault}");
        volatile.order("heal").unwrap();
        let cut = tempfile::tempdir().unwrap();
        volatile
            .order(&format!("copy-torn 7 {}", cut.path().display()))
            .unwrap();
        // The process is gone when the next one starts.
        drop(disk);
        for directory in [cut.path(), mount.path()] {
            let (_, found) = open(&replica_directory(directory), &node()).unwrap();
            assert!(
                found.entries.starts_with(&acknowledged),
                "{fault}: {} entries",
                found.entries.len()
            );
        }
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn after_a_power_cut_a_log_that_lost_its_end_is_refused() {
    let mount = tempfile::tempdir().unwrap();
    let mut volatile = served(mount.path()).unwrap();
    let cuts = tempfile::tempdir().unwrap();
    let mut logs = Vec::new();
    for index in 0..2 {
        let (mut disk, _) = open(&replica_directory(mount.path()), &node()).unwrap();
        disk.write(&[Change::Append(vec![sized(index, 40_000)])]).unwrap();
        disk.make_durable().unwrap();
        // Waits for the sync of the note.
        drop(disk);
        let cut = cuts.path().join(index.to_string());
        volatile.order(&format!("copy {}", cut.display())).unwrap();
        logs.push(replica_directory(&cut));
    }
    fs::copy(logs[0].join("db"), logs[1].join("db")).unwrap();
    match open(&logs[1], &node()) {
        Err(OpenError::Damaged(reason)) => assert!(reason.contains("write 2 had become durable"), "{reason}"),
        other => panic!("{:?}", other.map(|(_, found)| found.entries.len())),
    }
}
