//! Whole blocks of a real log that read as zeros, as another block, or not at all.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileExt, MetadataExt};

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::super::SledDisk;
use super::super::power_loss::on_a_volatile_file_system::served;
use super::super::segments::SEGMENT_BYTES;
use super::*;
use crate::storage::fragments::Fragments;
use crate::storage::log_store::layout::Trees;
use crate::storage::log_store::salvage;

const BLOCK_BYTES: usize = 4096;
const TERMS: u64 = 6;
const ENTRIES_PER_TERM: u64 = 80;
const COMMAND_BYTES: usize = 2500;
/// The entries in one leaf, and those that reach into it.
const LEAF_ENTRIES_MAX: usize = 20 * (3 << 10) / COMMAND_BYTES + 2;

fn small_entry(term: u64, index: u64) -> Entry {
    let bytes = if index == 100 { 300_000 } else { COMMAND_BYTES };
    let commands = vec![vec![(index + term) as u8 | 1; bytes].into()];
    Entry {
        log_id: type_config::log_id(term, index),
        payload: openraft::EntryPayload::Normal(CommandGroup::new(term, index, commands)),
    }
}

/// A follower's log as a kill leaves it. Each leader has replaced the last entries of the one before.
fn write_terms(scratch: &Path) -> (PathBuf, Recovered) {
    let [running, killed, started] = ["running", "killed", "started"].map(|name| scratch.join(name));
    let (mut disk, _) = open(&running, &node()).unwrap();
    let mut write = |changes: &[Change]| {
        disk.write(changes).unwrap();
        disk.make_durable().unwrap();
        while disk.drain.step().unwrap() {}
    };
    write(&[Change::Cluster(ClusterRecord::founded(ClusterId([7; 16])))]);
    for term in 1..=TERMS {
        let first = (term - 1) * ENTRIES_PER_TERM;
        write(&[
            Change::Vote(type_config::vote(term, 1, true)),
            Change::TruncateFrom(first),
        ]);
        for index in (first..first + ENTRIES_PER_TERM + 12).step_by(4) {
            let committed = type_config::log_id(term, index.min(first + ENTRIES_PER_TERM - 4));
            let entries = (index..index + 4).map(|index| small_entry(term, index)).collect();
            write(&[Change::Append(entries), Change::Committed(Some(committed))]);
        }
    }
    disk.layout().trees.sync().unwrap();
    [&killed, &started].into_iter().for_each(|to| copy(&running, to));
    (killed, open(&started, &node()).unwrap().1)
}

/// Any block of any file. Every fourth is the first of a segment.
fn draw_block(directory: &Path, random: &mut impl RngExt) -> (PathBuf, usize) {
    let files = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let files = BTreeMap::from_iter(
        files
            .filter(|it| it.is_file())
            .map(|it| (it.clone(), fs::metadata(it).unwrap().len())),
    );
    let blocks = files
        .iter()
        .flat_map(|(path, length)| (0..*length as usize).step_by(BLOCK_BYTES).map(move |at| (path, at)));
    let blocks = Vec::from_iter(blocks);
    let (path, at) = blocks[random.random_range(0..blocks.len())];
    (
        path.clone(),
        if random.random_ratio(1, 4) {
            at - at % SEGMENT_BYTES
        } else {
            at
        },
    )
}

/// Zeroes a block, or overwrites it with another one.
fn damage_block(directory: &Path, random: &mut impl RngExt) -> String {
    let ((path, at), (source, from)) = (draw_block(directory, random), draw_block(directory, random));
    let (mut bytes, mut block) = (fs::read(&path).unwrap(), fs::read(source).unwrap().split_off(from));
    block.truncate(if random.random() { 0 } else { BLOCK_BYTES });
    block.resize(BLOCK_BYTES.min(bytes.len() - at), 0);
    bytes[at..at + block.len()].copy_from_slice(&block);
    fs::write(&path, bytes).unwrap();
    format!("{} at {at}", path.display())
}

/// What a start finds, or else a repair. Nothing in it is wrong.
fn recover(directory: &Path, expected: &Recovered, case: &str) -> Fragments {
    let left = match open(directory, &node()) {
        Ok((_, found)) => Fragments::from(found),
        Err(error) => {
            assert!(error.is_damage(), "{case}: {error:?}");
            salvage(&directory.into()).unwrap().1
        }
    };
    let is_right = |(index, entry): (&u64, &Entry)| expected.entries.get(*index as usize) == Some(entry);
    assert!(left.entries.iter().all(is_right), "{case}");
    let last = expected.entries.last().map(|entry| entry.log_id);
    assert!(
        !left.is_exact || (left.vote, left.last) == (expected.vote, last),
        "{case}"
    );
    let lost = expected.entries.len() - left.entries.len();
    // A block can touch two leaves.
    assert!(lost <= 2 * LEAF_ENTRIES_MAX, "{case}: {:?}", left.missing());
    left
}

#[test]
fn a_damaged_block_costs_only_its_neighborhood_and_each_log_is_completed_by_the_others() {
    let scratch = tempfile::tempdir().unwrap();
    let (whole, expected) = write_terms(scratch.path());
    let (mut losses, mut completed) = (Vec::new(), 0);
    for seed in 0..40 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let logs = ["1", "2", "3"].map(|member| {
            let directory = scratch.path().join(member);
            copy(&whole, &directory);
            let case = format!("seed {seed}, {}", damage_block(&directory, &mut random));
            let left = recover(&directory, &expected, &case);
            fs::remove_dir_all(directory).unwrap();
            left
        });
        losses.extend(
            logs.iter()
                .map(|log| expected.entries.len() - log.entries.len())
                .filter(|lost| *lost > 0),
        );
        let is_somewhere = |index: &u64| logs.iter().any(|log| log.entries.contains_key(index));
        for mut log in logs.iter().filter(|log| log.is_exact && !log.is_complete()).cloned() {
            for mut peer in logs.clone() {
                peer.restrict_to(&log.gaps(false));
                log.entries.extend(peer.entries);
            }
            let missing = log.missing().into_iter().flat_map(|(first, last)| first..=last);
            assert_eq!(missing.filter(is_somewhere).count(), 0, "seed {seed}");
            completed += usize::from(log.is_complete());
        }
        assert!(logs.iter().any(|log| log.is_exact), "seed {seed}");
    }
    losses.sort_unstable();
    println!("{completed} completed; lost entries: {losses:?}");
    // A block touches up to two writes of four entries.
    assert!(completed >= 8 && losses[losses.len() / 2] <= 8);
}

#[test]
#[ignore = "needs root and FUSE"]
fn so_does_a_block_that_the_device_cannot_read() {
    let (scratch, mount) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (whole, expected) = write_terms(scratch.path());
    let (mut device, mut incomplete) = (served(mount.path()).unwrap(), 0);
    for seed in 0..25 {
        let directory = mount.path().join(seed.to_string());
        copy(&whole, &directory);
        let (path, at) = draw_block(&directory, &mut Xoshiro256PlusPlus::seed_from_u64(seed));
        let inode = fs::metadata(&path).unwrap().ino();
        device
            .order(&format!("bad-block {inode} {}", at / BLOCK_BYTES))
            .unwrap();
        let left = recover(
            &directory,
            &expected,
            &format!("seed {seed}, {} at {at}", path.display()),
        );
        incomplete += usize::from(!left.is_complete());
        device.order("heal").unwrap();
    }
    assert!(incomplete >= 5, "only {incomplete} blocks were in use");
}

#[test]
fn a_damaged_block_of_purged_entries_stops_no_write() {
    let mut met = 0;
    for seed in 0..3 {
        let scratch = tempfile::tempdir().unwrap();
        let (mut disk, _) = open(scratch.path(), &node()).unwrap();
        let append = |disk: &mut SledDisk, indexes: std::ops::Range<u64>| {
            for first in indexes.step_by(100) {
                let entries = (first..first + 100).map(|index| small_entry(1, index)).collect();
                disk.write(&[Change::Append(entries)]).unwrap();
                disk.make_durable().unwrap();
                while disk.drain.step().unwrap() {}
            }
        };
        // More than sled's cache.
        append(&mut disk, 0..4000);
        let file = fs::File::options().write(true).open(scratch.path().join("db")).unwrap();
        let block = Xoshiro256PlusPlus::seed_from_u64(seed).random_range(0..100);
        file.write_all_at(&[0; BLOCK_BYTES], block * BLOCK_BYTES as u64)
            .unwrap();
        disk.write(&[Change::Purge(type_config::log_id(1, 3900))]).unwrap();
        disk.make_durable().unwrap();
        append(&mut disk, 4000..4500);
        met += usize::from(disk.has_damage());
    }
    assert!(met > 0);
}
