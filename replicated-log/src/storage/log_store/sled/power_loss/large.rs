//! Entries that lie in files beside sled.

use super::super::{SledDisk, read};
use super::sizes::sized;
use super::*;
use crate::storage::log_store::{Change, Disk, Format, keys};

/// Too large for the journal.
const BYTES: usize = 300_000;

fn write(disk: &mut SledDisk, change: Change) {
    disk.write(&[change]).unwrap();
    disk.make_durable().unwrap();
}

fn append_large(disk: &mut SledDisk, indexes: std::ops::Range<u64>) {
    indexes.for_each(|index| write(disk, Change::Append(vec![sized(index, BYTES)])));
}

/// How many entries would fill the files.
fn room_taken(directory: &TempDir) -> usize {
    let files = fs::read_dir(directory.path()).unwrap().map(Result::unwrap);
    let large = files.filter(|file| file.file_name().to_string_lossy().starts_with("large."));
    large.map(|file| file.metadata().unwrap().len() as usize).sum::<usize>() / BYTES
}

fn stored_format(disk: &SledDisk) -> u8 {
    disk.layout.trees.meta.get(keys::FORMAT).unwrap().unwrap()[0]
}

#[test]
fn there_are_none_before_the_format_is_raised_and_a_log_may_have_both_kinds() {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(directory.path(), &node()).unwrap();
    append_large(&mut disk, 0..2);
    assert_eq!((stored_format(&disk), room_taken(&directory)), (2, 0));
    write(&mut disk, Change::RaiseFormat(Format::LargeAside));
    append_large(&mut disk, 2..4);
    drop(disk);

    let (mut disk, _) = open(directory.path(), &node()).unwrap();
    append_large(&mut disk, 4..5);
    assert_eq!((stored_format(&disk), room_taken(&directory)), (4, 3));
    drop(disk);
    let (_, found) = read(directory.path()).unwrap().unwrap();
    assert!(found.entries == Vec::from_iter((0..5).map(|index| sized(index, BYTES))));
}

#[test]
fn the_room_of_purged_and_truncated_entries_is_given_back() {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(directory.path(), &node()).unwrap();
    write(&mut disk, Change::RaiseFormat(Format::LargeAside));
    append_large(&mut disk, 0..40);
    assert_eq!(room_taken(&directory), 40);
    write(&mut disk, Change::TruncateFrom(20));
    write(&mut disk, Change::Purge(log_id(1, 15)));
    append_large(&mut disk, 20..24);
    assert_eq!(room_taken(&directory), 8);
    drop(disk);

    fs::write(directory.path().join("large.99"), vec![1; 2 * BYTES]).unwrap();
    let (_, found) = open(directory.path(), &node()).unwrap();
    assert!(found.entries == Vec::from_iter((16..24).map(|index| sized(index, BYTES))));
    assert_eq!(room_taken(&directory), 8, "a start removes what nothing points into");
}

#[test]
fn small_entries_are_packed_into_few_records_that_can_be_truncated_and_purged() {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(directory.path(), &node()).unwrap();
    write(&mut disk, Change::RaiseFormat(Format::Packed));
    write(&mut disk, Change::RaiseFormat(Format::LargeAside));
    (0..600).for_each(|index| write(&mut disk, Change::Append(vec![sized(index, 2000)])));
    let records = disk.layout.trees.log.len();
    assert!(stored_format(&disk) == 7 && records <= 4, "{records} records");
    write(&mut disk, Change::TruncateFrom(400));
    write(&mut disk, Change::Purge(log_id(1, 300)));
    write(&mut disk, Change::Append(vec![sized(400, 2000)]));
    write(&mut disk, Change::Vote(vote(5, 1, false)));
    assert_eq!(disk.journal.writes(), 2, "a vote does not empty the journal");
    drop(disk);

    let (_, found) = read(directory.path()).unwrap().unwrap();
    let first = found.entries[0].log_id.index;
    assert!((1..=301).contains(&first), "{first}");
    assert!(found.entries == Vec::from_iter((first..=400).map(|index| sized(index, 2000))));
    assert_eq!(found.vote, Some(vote(5, 1, false)));
}
