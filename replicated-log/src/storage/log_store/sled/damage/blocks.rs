//! Whole blocks of sled's file that read as zeros, or as another block.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::*;
use crate::storage::log_store::salvage;

const BLOCK_BYTES: usize = 4096;
const TERMS: u64 = 6;
const ENTRIES_PER_TERM: u64 = 80;
const COMMAND_BYTES: usize = 2500;
/// The values of the two leaves that a block can touch, and the rest of the records at their ends.
const LOST_MAX: usize = 2 * (20 + (64 << 10) / COMMAND_BYTES);

fn small_entry(term: u64, index: u64) -> Entry {
    let commands = vec![vec![(index + term) as u8 | 1; COMMAND_BYTES].into()];
    Entry {
        log_id: type_config::log_id(term, index),
        payload: openraft::EntryPayload::Normal(CommandGroup::new(term, index, commands)),
    }
}

/// A follower's log, in which each leader replaces the last entries of the one before.
fn write_terms(directory: &Path) -> Recovered {
    let (mut disk, _) = open(directory, &node()).unwrap();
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
    drop(disk);
    open(directory, &node()).unwrap().1
}

#[test]
fn a_damaged_block_costs_only_its_neighborhood_and_revives_no_truncated_entry() {
    let scratch = tempfile::tempdir().unwrap();
    let (whole, directory) = (scratch.path().join("whole"), scratch.path().join("damaged"));
    let expected = write_terms(&whole);
    let intact = fs::read(whole.join("db")).unwrap();
    let blocks = intact.len() / BLOCK_BYTES;
    let mut refused = 0;
    for seed in 0..80 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut at = random.random_range(0..blocks) * BLOCK_BYTES;
        if seed % 8 < 2 {
            at -= at % super::super::segments::SEGMENT_BYTES;
        }
        let from = random.random_range(0..blocks) * BLOCK_BYTES;
        let mut bytes = intact.clone();
        match seed % 2 {
            0 => bytes[at..at + BLOCK_BYTES].fill(0),
            _ => bytes.copy_within(from..from + BLOCK_BYTES, at),
        }
        copy(&whole, &directory);
        fs::write(directory.join("db"), bytes).unwrap();
        match open(&directory, &node()) {
            Ok((_, found)) => assert!(
                found.entries == expected.entries && found.vote == expected.vote,
                "seed {seed}"
            ),
            Err(error) => {
                assert!(error.is_damage(), "seed {seed}: {error:?}");
                refused += 1;
                let (owner, left) = salvage(&directory.as_path().into()).unwrap();
                let is_right = |(index, entry): (&u64, &Entry)| expected.entries.get(*index as usize) == Some(entry);
                assert!(left.entries.iter().all(is_right), "seed {seed}");
                let lost =
                    BTreeSet::from_iter((0..expected.entries.len() as u64).filter(|it| !left.entries.contains_key(it)));
                assert!(lost.len() <= LOST_MAX, "seed {seed}, offset {at}: {lost:?}");
                let last = expected.entries.last().map(|entry| entry.log_id);
                assert!(owner.is_some() && left.is_exact, "seed {seed}");
                assert_eq!((left.vote, left.last), (expected.vote, last), "seed {seed}");
            }
        }
        fs::remove_dir_all(&directory).unwrap();
    }
    assert!(refused >= 10, "only {refused} blocks were in use");
}
