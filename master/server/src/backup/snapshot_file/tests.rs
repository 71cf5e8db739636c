//! A file is whole or refused, and what a new cluster takes from it is what was checked.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use master_core::fixture::Fixture;
use master_core::machine::{Command, CommandKind};
use master_core::{Position, Registry, Timestamp};

use super::*;
use crate::backup::initial_state::{InitialState, InitialStateError};

fn head() -> SnapshotHead {
    SnapshotHead {
        cluster: "prod".to_owned(),
        node_id: 2,
        term: 3,
        index: 40,
        taken_at: 1_800_000_000_000_000,
        known_committed: Some(39),
        version: "0.1.0".to_owned(),
        ..SnapshotHead::default()
    }
}

/// With as many tasks as fit on its agents.
fn cluster(agents: u16) -> Registry {
    let mut fixture = Fixture::new();
    let framework = fixture.framework(&[]);
    for number in 0..agents {
        let agent = fixture.agent(number);
        for task in 0..4 {
            fixture.launch(&framework, &agent, &format!("task-{number}-{task}"));
        }
    }
    fixture.registry
}

fn keys() -> SecretsKeys {
    SecretsKeys::parse("b2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkb2xkISE=").unwrap()
}

fn written_with(keys: &SecretsKeys, registry: &Registry) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_snapshot(&head(), registry, keys, &mut bytes).unwrap();
    bytes
}

fn written(registry: &Registry) -> Vec<u8> {
    written_with(&keys(), registry)
}

fn inspected(bytes: &[u8]) -> Result<Inspection, SnapshotFileError> {
    inspect_snapshot(&mut &bytes[..], &keys())
}

fn read(name: &Path, bytes: &[u8]) -> Result<InitialState, InitialStateError> {
    std::fs::write(name, bytes).unwrap();
    InitialState::read(name, &keys())
}

#[test]
fn without_its_key_a_snapshot_shows_only_its_summary_and_names_the_key() {
    let (registry, none) = (cluster(3), SecretsKeys::default());
    let has_task = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains("task-2-3");
    let bytes = written(&registry);
    assert!(has_task(&written_with(&none, &registry)) && !has_task(&bytes));
    let skimmed = inspect_snapshot(&mut &bytes[..], &none).unwrap();
    assert!(!skimmed.is_opened && skimmed.contents == inspected(&bytes).unwrap().contents);
    let error = read_snapshot(&mut &bytes[..], &none).unwrap_err().to_string();
    assert!(
        error.contains(&format!("the key {}, which --secrets_key lacks", skimmed.key.unwrap())),
        "{error}"
    );
}

#[test]
fn a_head_that_was_rewritten_with_its_checksum_is_noticed() {
    let mut bytes = written(&cluster(1));
    let length = u32::from_le_bytes(bytes[12..16].try_into().unwrap()) as usize;
    let at = memchr::memmem::find(&bytes, b"prod").unwrap();
    bytes[at] = b'q';
    let checksum = crc32fast::hash(&bytes[20..20 + length]);
    bytes[16..20].copy_from_slice(&checksum.to_le_bytes());
    assert!(
        inspected(&bytes)
            .unwrap_err()
            .to_string()
            .contains("changed after its encryption")
    );
}

#[test]
fn a_snapshot_says_what_is_in_it() {
    let registry = cluster(3);
    let Inspection {
        head: read, contents, ..
    } = inspected(&written(&registry)).unwrap();
    assert_eq!(read, head());
    assert_eq!((contents.frameworks, contents.agents, contents.tasks), (1, 3, 12));
    assert_eq!(contents.state_hash, format!("{:032x}", registry.state_hash()));
}

#[test]
fn every_cut_and_every_damaged_byte_is_noticed() {
    let none = SecretsKeys::default();
    for (of_writer, of_reader) in [(&none, &none), (&keys(), &keys()), (&keys(), &none)] {
        let bytes = written_with(of_writer, &cluster(1));
        let is_whole = |bytes: &[u8]| inspect_snapshot(&mut &bytes[..], of_reader).is_ok();
        assert!(is_whole(&bytes));
        for at in 0..bytes.len() {
            assert!(!is_whole(&bytes[..at]), "cut to {at}");
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(!is_whole(&damaged), "byte {at}");
        }
        assert!(!is_whole(&[&bytes[..], &[0]].concat()));
    }
}

#[test]
fn what_is_no_snapshot_of_this_version_is_named() {
    let mut newer = written(&Registry::default());
    newer[8] = 3;
    for (bytes, expected) in [
        (&b""[..], "it is empty"),
        (b"{\"get_agents\": {}}", "`mesoraft import`"),
        (b"\x1f\x8b\x08\0\0\0\0\0\0", "compressed"),
        (b"RLOGSNAP\x02\0\0\0", "--work_dir"),
        (&newer, "it has format 3, this version reads format 2"),
    ] {
        let error = inspected(bytes).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_new_cluster_takes_over_what_the_file_held_when_it_was_checked() {
    let folder = tempfile::tempdir().unwrap();
    let name = folder.path().join("a.snapshot");
    let (former, other) = (cluster(3), cluster(2));
    let state = read(&name, &written(&former)).unwrap();
    let same = read(&folder.path().join("copy"), &written(&former)).unwrap();
    assert_eq!(state.to_string(), same.to_string());
    let different = read(&folder.path().join("other"), &written(&other)).unwrap();
    assert_ne!(state.to_string(), different.to_string());
    // Another file under the same name changes nothing.
    std::fs::remove_file(&name).unwrap();
    std::fs::write(&name, written(&other)).unwrap();

    let mut registry = Registry::default();
    let mut parts = state.parts(seams::Blocking::Threads);
    while let Some(part) = parts.next().await.unwrap() {
        assert!(matches!(part, CommandKind::RestoreState(_)));
        assert!(!state.is_in(&registry));
        registry.apply_command(Position::default(), &Command::new(Timestamp(1), part));
    }
    assert!(state.is_in(&registry));
    assert!(registry.tasks().eq(former.tasks()));
}

#[tokio::test]
async fn a_file_that_was_changed_since_it_was_checked_is_not_taken_over() {
    let folder = tempfile::tempdir().unwrap();
    let name = folder.path().join("a.snapshot");
    let state = read(&name, &written(&cluster(3))).unwrap();
    let file = File::options().write(true).open(&name).unwrap();
    file.write_all_at(&written(&cluster(2)), 0).unwrap();
    assert!(state.parts(seams::Blocking::Threads).next().await.is_err());
}

#[test]
fn a_damaged_file_is_refused_before_anything_begins() {
    let folder = tempfile::tempdir().unwrap();
    let bytes = written(&cluster(1));
    let error = read(&folder.path().join("cut"), &bytes[..bytes.len() - 1]).unwrap_err();
    assert!(error.to_string().contains("its end is missing"), "{error}");
}
