//! Entries that lie in files beside sled.

use super::super::{SledDisk, open_or_upgrade, read};
use super::sizes::sized;
use super::*;
use crate::storage::log_store::large::Place;
use crate::storage::log_store::layout::COMMAND_BYTES_MAX;
use crate::storage::log_store::{Change, Disk, OpenError, keys};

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

fn stored_format(disk: &mut SledDisk) -> u8 {
    disk.layout().trees.meta.get(keys::FORMAT).unwrap().unwrap()[0]
}

#[test]
fn an_earlier_format_stays_until_its_upgrade_is_allowed() {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(directory.path(), &node()).unwrap();
    append_large(&mut disk, 0..2);
    disk.layout().trees.meta.insert(keys::FORMAT, &[4]).unwrap();
    drop(disk);
    for _ in 0..2 {
        let refused = open_or_upgrade(directory.path(), &node(), false);
        assert!(matches!(refused, Err(OpenError::Outdated(None))));
    }
    let (mut disk, _) = open_or_upgrade(directory.path(), &node(), true).unwrap();
    append_large(&mut disk, 2..3);
    assert_eq!((stored_format(&mut disk), room_taken(&directory)), (8, 3));
    drop(disk);
    let (_, found) = read(directory.path()).unwrap().unwrap();
    assert!(found.entries == Vec::from_iter((0..3).map(|index| sized(index, BYTES))));
}

#[test]
fn the_room_of_purged_and_truncated_entries_is_given_back() {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(directory.path(), &node()).unwrap();
    append_large(&mut disk, 0..40);
    assert_eq!(room_taken(&directory), 40);
    write(&mut disk, Change::TruncateFrom(20));
    write(&mut disk, Change::Purge(log_id(1, 15)));
    append_large(&mut disk, 20..24);
    while disk.drain.step().unwrap() {}
    assert_eq!(room_taken(&directory), 8);
    drop(disk);

    fs::write(directory.path().join("large.99"), vec![1; 2 * BYTES]).unwrap();
    let (_, found) = open(directory.path(), &node()).unwrap();
    assert!(found.entries == Vec::from_iter((16..24).map(|index| sized(index, BYTES))));
    assert_eq!(room_taken(&directory), 8, "a start removes what nothing points into");
}

/// How many of the log's values only point into a file.
fn places(disk: &mut SledDisk) -> usize {
    let values = disk.layout().trees.log.iter().values();
    values
        .filter(|value| Place::parse(value.as_ref().unwrap()).is_some())
        .count()
}

#[test]
fn only_entries_with_a_large_command_stay_in_files() {
    let directory = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(directory.path(), &node()).unwrap();
    let mut written = Vec::from_iter((0..300).map(|index| sized(index, 2000)));
    let commands = vec![Bytes::from(vec![7; COMMAND_BYTES_MAX]); 3];
    written.push(Entry {
        payload: EntryPayload::Normal(CommandGroup::new(0, 300, commands)),
        ..entry(300)
    });
    written.extend([sized(301, COMMAND_BYTES_MAX + 1), entry(302)]);
    for entries in written.chunks(3) {
        write(&mut disk, Change::Append(entries.to_vec()));
    }
    assert!(places(&mut disk) > 3, "without a drain, the journal overflows");
    write(&mut disk, Change::Vote(vote(5, 1, false)));
    assert_eq!(disk.journal.writes(), 1, "a vote goes to the journal");
    drop(disk);

    let (mut disk, found) = open(directory.path(), &node()).unwrap();
    assert_eq!((stored_format(&mut disk), places(&mut disk)), (8, 1));
    assert!(found.entries == written && found.vote == Some(vote(5, 1, false)));
    write(&mut disk, Change::Purge(log_id(1, 301)));
    while disk.drain.step().unwrap() {}
    assert_eq!((disk.layout().trees.log.len(), room_taken(&directory)), (1, 0));
}
