//! Entries that only the journal has.

use super::super::{SledDisk, read};
use super::*;
use crate::storage::log_store::checkpoint::Mirror;
use crate::storage::log_store::journal::JOURNAL_FILE;
use crate::storage::log_store::layout::Trees;
use crate::storage::log_store::{Change, Disk, OpenError, keys};

/// Several fillings of the journal, and a part of one.
const COUNT: u64 = 1300;

fn written(directory: &Path) -> SledDisk {
    let (mut disk, _) = open(directory, &node()).unwrap();
    for index in 0..COUNT {
        let committed = Change::Committed(Some(log_id(1, index / 2)));
        disk.write(&[committed, Change::Append(vec![entry(index)])]).unwrap();
        disk.make_durable().unwrap();
    }
    assert!((10..COUNT / 2).contains(&disk.journal.writes()));
    disk
}

/// What `kill -9` would leave.
fn left_of(directory: &TempDir) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    copy_files(directory.path(), copy.path());
    copy
}

fn assert_is_whole(found: &Recovered) {
    assert!(
        found.entries == (0..COUNT).map(entry).collect::<Vec<_>>(),
        "{:?}",
        indexes(found)
    );
    assert_eq!(found.committed, Some(log_id(1, (COUNT - 1) / 2)));
}

#[test]
fn each_start_and_each_backup_finds_them_once() {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = written(directory.path());
    let killed = left_of(&directory);
    assert_is_whole(&read(left_of(&directory).path()).unwrap().unwrap().1);

    // sled has got some of them, and not the number of the write.
    let (mut backlog, number) = (disk.journal.hand_over(), disk.layout().writes);
    backlog.entries.truncate(5);
    disk.layout().write(&[Change::Append(backlog.entries)]).unwrap();
    disk.layout().put(keys::WRITES, &number).unwrap();
    disk.layout().trees.sync().unwrap();
    for left in [killed, left_of(&directory)] {
        assert_is_whole(&open(left.path(), &node()).unwrap().1);
        assert_is_whole(&open(left.path(), &node()).unwrap().1);
    }
}

#[test]
fn truncated_ones_do_not_come_back() {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = written(directory.path());
    disk.write(&[Change::TruncateFrom(COUNT - 3)]).unwrap();
    disk.make_durable().unwrap();
    let found = open(left_of(&directory).path(), &node()).unwrap().1;
    assert_eq!(indexes(&found), Vec::from_iter(0..COUNT - 3));
}

#[test]
fn their_loss_stops_the_start_and_a_closed_store_has_none() {
    let directory = tempfile::tempdir().unwrap();
    let disk = written(directory.path());
    let mut flipped = fs::read(directory.path().join(JOURNAL_FILE)).unwrap();
    flipped[1000] ^= 1;
    for damaged in [flipped, Vec::new()] {
        let left = left_of(&directory);
        fs::write(left.path().join(JOURNAL_FILE), damaged).unwrap();
        let opened = open(left.path(), &node());
        assert!(matches!(opened, Err(OpenError::Damaged(reason)) if reason.contains("file 'journal'")));
    }
    drop(disk);
    fs::remove_file(directory.path().join(JOURNAL_FILE)).unwrap();
    assert_is_whole(&open(directory.path(), &node()).unwrap().1);
}

#[test]
fn a_gap_before_them_stops_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let mut disk = written(directory.path());
    disk.empty_journal().unwrap();
    disk.write(&[Change::Append(vec![entry(COUNT + 1)])]).unwrap();
    disk.make_durable().unwrap();
    let opened = open(left_of(&directory).path(), &node());
    assert!(matches!(opened, Err(OpenError::Damaged(reason)) if reason.contains("begin at 1301")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrub_copies_sled_while_it_is_written_and_its_segments_are_reused() {
    let data = tempfile::tempdir().unwrap();
    let log = data.path().join("log");
    let (disk, recovered) = open(&log, &node()).unwrap();
    let mut store = LogStore::on_thread(recovered, disk).unwrap();
    for entries in [0..10, 10..700, 700..3000] {
        let scratch = tempfile::tempdir().unwrap();
        let mirror = Mirror::new(log.as_path().into(), scratch.path().into()).unwrap();
        for first in entries.step_by(10) {
            append(&mut store, first..first + 10).await;
        }
        let checkpoint = store.checkpoint(mirror).await.unwrap();
        store.save_vote(&vote(2, 1, false)).await.unwrap();
        checkpoint.verify().unwrap();
    }
    store.close().await;
    fs::remove_file(log.join(JOURNAL_FILE)).unwrap();
    assert!(!log.join("large.1").exists());
    assert!(open(&log, &node()).unwrap().1.entries == Vec::from_iter((0..3000).map(entry)));
}
