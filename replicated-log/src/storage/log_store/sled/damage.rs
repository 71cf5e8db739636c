//! Every file of a real directory, damaged in every way that a disk or a person may damage it. A replica is refused with
//! the name of the file, or has everything it had: never a panic that ends the process, never less than was promised.

mod blocks;

use std::fs;
use std::path::{Path, PathBuf};

use super::super::{Change, ClusterId, ClusterRecord, Disk, NodeRecord, Recovered};
use super::open;
use crate::storage::log_store::layout::OpenError;
use crate::types::type_config::{self, CommandGroup, Entry};

fn node() -> NodeRecord {
    NodeRecord {
        node_id: 1,
        cluster_name: "damage".into(),
    }
}

fn entry(index: u64) -> Entry {
    let bytes = match index {
        20 | 30 | 40 | 50 => 300_000,
        _ if index.is_multiple_of(5) => 30_000,
        _ => 300,
    };
    let commands = vec![vec![index as u8; bytes].into()];
    Entry {
        log_id: type_config::log_id(3, index),
        payload: openraft::EntryPayload::Normal(CommandGroup::new(0, index, commands)),
    }
}

/// A directory as a replica leaves it that has run more than once.
fn write_directory(directory: &Path) -> Recovered {
    for run in 0..3 {
        let (mut disk, _) = open(directory, &node()).unwrap();
        for index in run * 20..(run + 1) * 20 {
            let vote = type_config::vote(3 + run, 1, false);
            let cluster = ClusterRecord::founded(ClusterId([7; 16]));
            let changes = [
                Change::Append(vec![entry(index)]),
                Change::Vote(vote),
                Change::Cluster(cluster),
            ];
            disk.write(&changes).unwrap();
            disk.make_durable().unwrap();
        }
    }
    open(directory, &node()).unwrap().1
}

/// What is done to a file; `None` when it does nothing to one like this.
type Damage = (&'static str, fn(&[u8]) -> Option<Vec<u8>>);

const DAMAGES: [Damage; 8] = [
    ("emptied", |_| Some(Vec::new())),
    ("cut to half", |bytes| Some(bytes[..bytes.len() / 2].to_vec())),
    ("without its last byte", |bytes| {
        Some(bytes[..bytes.len().saturating_sub(1)].to_vec())
    }),
    ("flipped at the start", |bytes| flipped(bytes, 0)),
    ("flipped in the middle", |bytes| flipped(bytes, bytes.len() / 2)),
    ("flipped at the end", |bytes| {
        flipped(bytes, bytes.len().saturating_sub(1))
    }),
    ("zeros", |bytes| Some(vec![0; bytes.len()])),
    ("another file", |bytes| {
        Some(b"something else".repeat(1 + bytes.len() / 14))
    }),
];

fn flipped(bytes: &[u8], at: usize) -> Option<Vec<u8>> {
    let mut bytes = bytes.to_vec();
    *bytes.get_mut(at)? ^= 0x55;
    Some(bytes)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if file.path().is_file() {
            fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    }
}

#[test]
fn each_damaged_file_is_named_or_does_no_harm() {
    let scratch = tempfile::tempdir().unwrap();
    let whole = scratch.path().join("whole");
    let expected = write_directory(&whole);
    assert_eq!(expected.entries.len(), 60);
    let files: Vec<PathBuf> = fs::read_dir(&whole).unwrap().map(|file| file.unwrap().path()).collect();
    let files: Vec<&PathBuf> = files.iter().filter(|path| path.is_file()).collect();
    assert!(files.len() >= 3, "{files:?}");
    let mut refused = Vec::new();
    for file in files {
        let name = file.file_name().unwrap().to_str().unwrap();
        let bytes = fs::read(file).unwrap();
        let damages = DAMAGES
            .iter()
            .filter_map(|(how, damage)| Some((*how, Some(damage(&bytes)?))));
        for (number, (how, damaged)) in damages.chain([("removed", None)]).enumerate() {
            let directory = scratch.path().join(format!("{name}-{number}"));
            copy(&whole, &directory);
            match damaged {
                Some(damaged) if damaged == bytes => continue,
                Some(damaged) => fs::write(directory.join(name), damaged).unwrap(),
                None => fs::remove_file(directory.join(name)).unwrap(),
            }
            match open(&directory, &node()) {
                Ok((_, found)) => {
                    assert_eq!(found.entries, expected.entries, "{name} {how}");
                    assert_eq!(
                        (found.vote, found.cluster),
                        (expected.vote, expected.cluster.clone()),
                        "{name} {how}"
                    );
                }
                Err(OpenError::Damaged(reason)) => {
                    assert!(reason.contains(&format!("file '{name}'")), "{name} {how}: {reason}");
                    let (_, left) = crate::storage::log_store::salvage(&directory.as_path().into()).unwrap();
                    assert!(
                        left.entries.values().all(|entry| expected.entries.contains(entry)),
                        "{name} {how}"
                    );
                    assert!(left.is_exact || !name.starts_with("large."), "{name} {how}");
                    let is_right = left.vote == expected.vote && left.last == Some(entry(59).log_id);
                    assert!(is_right || !left.is_exact, "{name} {how}");
                    refused.push(format!("{name} {how}"));
                }
                Err(error) => panic!("{name} {how}: {error:?}"),
            }
        }
    }
    for expected in [
        "conf cut to half",
        "conf removed",
        "conf flipped in the middle",
        "db emptied",
        "db removed",
        "reached removed",
        "large.1 removed",
        "large.1 flipped in the middle",
        "large.2 without its last byte",
    ] {
        assert!(
            refused.iter().any(|refused| refused == expected),
            "'{expected}' is not among {refused:?}"
        );
    }
}

#[test]
fn a_flipped_bit_in_an_entry_costs_that_entry_wherever_sled_has_it() {
    let scratch = tempfile::tempdir().unwrap();
    let whole = scratch.path().join("whole");
    let mut expected = write_directory(&whole);
    let (mut disk, _) = open(&whole, &node()).unwrap();
    // Some segments that no start has indexed, with splits and merges of leaves.
    for index in 60..240 {
        disk.write(&[Change::Append(vec![entry(index)])]).unwrap();
        disk.make_durable().unwrap();
        expected.entries.push(entry(index));
    }
    disk.write(&[Change::Purge(entry(9).log_id)]).unwrap();
    disk.make_durable().unwrap();
    while disk.drain.step().unwrap() {}
    disk.write(&[Change::Committed(None)]).unwrap();
    disk.make_durable().unwrap();
    drop(disk);

    for index in [15, 45, 100, 235] {
        let directory = scratch.path().join(index.to_string());
        copy(&whole, &directory);
        let mut bytes = fs::read(directory.join("db")).unwrap();
        for run in bytes.chunk_by_mut(|one, next| one == next) {
            if run.len() > 2000 && run[0] == index as u8 {
                run[1000] ^= 1;
            }
        }
        fs::write(directory.join("db"), bytes).unwrap();
        let opened = open(&directory, &node());
        assert!(matches!(opened, Err(OpenError::Damaged(reason)) if reason.contains("checksum")));
        let (owner, left) = crate::storage::log_store::salvage(&directory.as_path().into()).unwrap();
        assert!(
            owner.is_some() && left.is_exact && left.vote == expected.vote,
            "entry {index}"
        );
        let others = expected.entries[10..]
            .iter()
            .filter(|entry| entry.log_id.index != index);
        assert!(
            left.entries.values().eq(others),
            "entry {index}: {:?}",
            left.entries.keys()
        );
    }
}
