//! Entries that only the journal has.

use super::super::{SledDisk, read};
use super::*;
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

#[tokio::test(flavor = "multi_thread")]
async fn appends_and_votes_continue_while_a_scrub_holds_sled() {
    let (data, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let log = data.path().join("log");
    let (disk, recovered) = open(&log, &node()).unwrap();
    let mut store = LogStore::on_thread(recovered, disk).unwrap();
    let checkpoint = store.checkpoint(&data.path().into()).await.unwrap();
    let held = fs::read(log.join("db")).unwrap();
    // More than one half of the journal.
    let writes = async {
        for first in (0..700).step_by(10) {
            append(&mut store, first..first + 10).await;
        }
        store.save_vote(&vote(2, 1, false)).await.unwrap();
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), writes)
        .await
        .unwrap();
    assert!(fs::read(log.join("db")).unwrap() == held);
    checkpoint.verify(&scratch.path().into()).unwrap();

    for first in (700..3000).step_by(10) {
        append(&mut store, first..first + 10).await;
    }
    let checkpoint = store.checkpoint(&data.path().into()).await.unwrap();
    let scratch = tempfile::tempdir().unwrap();
    checkpoint.verify(&scratch.path().into()).unwrap();
    store.close().await;
    fs::remove_file(log.join(JOURNAL_FILE)).unwrap();
    assert!(!log.join("large.1").exists());
    assert!(open(&log, &node()).unwrap().1.entries == Vec::from_iter((0..3000).map(entry)));
}
