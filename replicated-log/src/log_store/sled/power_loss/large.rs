//! Entries that lie in files beside sled.

use super::super::{SledDisk, read};
use super::sizes::sized;
use super::*;
use crate::log_store::{Change, Disk, keys};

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
    write(&mut disk, Change::RaiseFormat);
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
    write(&mut disk, Change::RaiseFormat);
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
