//! Entries on their way from the journal, or from overflow, into the trees.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::super::ModelTrees;
use super::*;
use crate::storage::directory::{Directory, LOG};
use crate::storage::log_store::large::Place;
use crate::storage::log_store::layout::Trees;
use crate::storage::log_store::{Change, Disk, LogDisk, salvage};

enum Action {
    Write(Change),
    /// At most so many steps.
    Drain(usize),
}

/// A batch of five commands, of which the journal's half holds five.
fn batch(term: u64, index: u64) -> Entry {
    let commands = vec![Bytes::from(vec![index as u8; 5_000]); 5];
    Entry {
        log_id: type_config::log_id(term, index),
        payload: EntryPayload::Normal(CommandGroup::new(0, index, commands)),
    }
}

fn appends(term: u64, indexes: std::ops::Range<u64>) -> impl Iterator<Item = Action> {
    indexes.map(move |index| Action::Write(Change::Append(vec![batch(term, index)])))
}

fn script() -> Vec<Action> {
    let mut script = vec![Action::Write(Change::Vote(vote(1)))];
    // The first half drains while the second one takes writes.
    script.extend(appends(1, 0..6));
    script.extend([Action::Drain(1), Action::Write(Change::Vote(vote(2)))]);
    script.extend(appends(1, 6..8).chain([Action::Drain(9)]));
    // The drain falls behind, and the backlog overflows.
    script.extend(appends(1, 8..11).chain([Action::Drain(1)]));
    script.extend(appends(1, 11..16));
    // Truncations in a record that is being moved, and in one of several parts.
    script.extend([Action::Drain(1), Action::Write(Change::TruncateFrom(12))]);
    script.extend([Action::Drain(99), Action::Write(Change::TruncateFrom(10))]);
    script.extend(appends(2, 10..16));
    script.push(Action::Write(Change::Purge(type_config::log_id(1, 5))));
    script.extend(appends(2, 16..22).chain([Action::Drain(99)]));
    script
}

#[derive(Clone, Default)]
struct Log {
    entries: BTreeMap<u64, Entry>,
    /// A purge need not be durable.
    purged: BTreeMap<u64, Entry>,
    vote: Option<Vote>,
}

impl Log {
    fn apply(&mut self, change: &Change) {
        match change {
            Change::Append(entries) => self
                .entries
                .extend(entries.iter().map(|it| (it.log_id.index, it.clone()))),
            Change::Vote(vote) => self.vote = Some(*vote),
            Change::TruncateFrom(from) => self.entries.retain(|index, _| index < from),
            Change::Purge(upto) => self.purged.extend(self.entries.extract_if(..=upto.index, |_, _| true)),
            other => panic!("{other:?}"),
        }
    }

    /// What was found lies between this log, which was acknowledged, and the next one.
    fn check(&self, next: &Log, found: &Recovered) {
        assert!(found.vote == self.vote || found.vote == next.vote, "{:?}", found.vote);
        for entry in found.entries.iter().filter(|it| Some(it.log_id) > found.purged) {
            let written = [&self.entries, &next.entries, &next.purged].map(|it| it.get(&entry.log_id.index));
            assert!(written.contains(&Some(entry)), "{} has come back", entry.log_id);
        }
        for (index, entry) in &self.entries {
            let is_kept = !next.entries.contains_key(index) || found.entries.contains(entry);
            assert!(is_kept, "{} is lost", entry.log_id);
        }
    }
}

fn packed(disk: &MemoryStore) -> LogDisk<ModelTrees> {
    disk.mount().open_log(&node()).unwrap().0
}

fn drain(log: &mut LogDisk<ModelTrees>, steps: usize) -> io::Result<()> {
    (0..steps).try_for_each(|_| log.drain.step().map(drop))
}

/// Runs until an operation fails. Returns what was acknowledged, and what was being written.
fn run(log: &mut LogDisk<ModelTrees>, script: &[Action]) -> (Log, Log) {
    let (mut acknowledged, mut next) = (Log::default(), Log::default());
    for action in script {
        let result = match action {
            Action::Drain(steps) => drain(log, *steps),
            Action::Write(change) => {
                next.apply(change);
                log.write(std::slice::from_ref(change))
                    .and_then(|()| log.make_durable())
            }
        };
        if result.is_err() {
            break;
        }
        acknowledged = next.clone();
    }
    (acknowledged, next)
}

fn records_aside(log: &mut LogDisk<ModelTrees>) -> usize {
    let values = log.layout().trees.log_values().map(Result::unwrap);
    values.filter(|(_, value)| Place::parse(value).is_some()).count()
}

#[test]
fn nothing_acknowledged_is_lost_whichever_operation_of_a_drain_the_power_ends() {
    let (script, mut with_overflow) = (script(), 0);
    for operation in 0.. {
        let disk = MemoryStore::new();
        let mut log = packed(&disk);
        disk.lose_power_after(operation, operation);
        let (acknowledged, next) = run(&mut log, &script);
        let is_finished = !disk.has_lost_power();
        disk.crash(operation);
        println!("operation {operation}");

        // The next start completes the drain, and the one after it finds the same.
        let (mut log, found) = disk.mount().open_log(&node()).unwrap();
        acknowledged.check(&next, &found);
        with_overflow += records_aside(&mut log);
        drain(&mut log, 99).unwrap();
        assert_eq!(records_aside(&mut log), 0);
        let values = log.layout().trees.log_values().count();
        let found = recover(&disk).unwrap();
        acknowledged.check(&next, &found);
        assert!(values <= 9 * found.entries.len(), "{values} values are left");
        if is_finished {
            assert!(operation > 300 && with_overflow > 0 && found.entries.len() >= 16);
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_append_takes_one_sync_while_the_journal_drains() {
    let disk = MemoryStore::new();
    let mut store = LogStore::in_task(Recovered::default(), packed(&disk));
    disk.set_latency(LATENCY..=LATENCY);
    for index in 0..40 {
        let begun = tokio::time::Instant::now();
        let (sender, acknowledged) = <TypeConfig as openraft::type_config::TypeConfigExt>::oneshot();
        store
            .append([batch(1, index)], IOFlushed::signal(sender))
            .await
            .unwrap();
        acknowledged.await.unwrap().unwrap();
        assert_eq!(begun.elapsed(), LATENCY);
    }
    let files = disk.files();
    assert!(!files.contains(&"log/large.1".into()), "{files:?}");
}

#[test]
fn damage_in_the_trees_leaves_the_vote_and_the_last_entry_known_and_revives_no_truncated_entry() {
    let (whole, mut lengths) = (MemoryStore::new(), Vec::new());
    let (log, _) = run(&mut packed(&whole), &script());
    for percent in 2..98 {
        let disk = MemoryStore::new();
        disk.copy_from(&whole);
        disk.edit_file(Path::new("log/db"), |bytes| {
            let at = bytes.len() * percent / 100;
            bytes[at] ^= 1;
        });
        let (_, left) = salvage(&Directory::from(disk.mount()).child(LOG)).unwrap();
        assert_eq!((left.vote, left.last), (log.vote, Some(batch(2, 21).log_id)));
        for (index, entry) in left.entries.range(6..) {
            assert!(log.entries[index] == *entry, "{percent}%: {}", entry.log_id);
        }
        lengths.push(left.entries.len());
    }
    assert!(lengths.first() < lengths.last(), "{lengths:?}");
}
