//! The log on real files: rotated, gone, stuck.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use super::*;

fn entry(call: &str) -> Entry {
    Entry {
        call: call.to_owned(),
        allowed: true,
        ..Entry::default()
    }
}

fn write(log: &AuditLog, entry: Entry) {
    log.record(|| entry);
    log.flush();
}

fn column(path: &Path, field: &str) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter_map(|line| line.get(field).cloned()).collect()
}

fn new_path() -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit.log");
    (folder, path)
}

#[test]
fn without_a_file_no_entry_is_made() {
    AuditLog::default().record(|| panic!("an entry was made"));
}

#[test]
fn the_file_is_private_and_plain_text_whatever_callers_send() {
    let (_folder, path) = new_path();
    let call = "a\u{1b}\u{7f}\u{9b}\u{202e}\nb";
    write(&AuditLog::open(&path).unwrap(), entry(call));
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.trim_end().bytes().all(|byte| byte.is_ascii_graphic()), "{text:?}");
    assert_eq!(column(&path, "call"), [call]);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn it_follows_renaming_and_truncation() {
    let (_folder, path) = new_path();
    let log = AuditLog::open(&path).unwrap();
    write(&log, entry("first"));
    fs::rename(&path, path.with_extension("1")).unwrap();
    write(&log, entry("second"));
    assert_eq!(column(&path.with_extension("1"), "call"), ["first"]);
    assert_eq!(column(&path, "call"), ["second"]);
    File::create(&path).unwrap();
    write(&log, entry("third"));
    assert_eq!(column(&path, "call"), ["third"]);
}

#[test]
fn what_could_not_be_written_is_reported_afterwards() {
    let (folder, path) = new_path();
    let log = AuditLog::open(&path).unwrap();
    fs::remove_dir_all(&folder).unwrap();
    write(&log, entry("lost"));
    fs::create_dir(&folder).unwrap();
    write(&log, entry("kept"));
    assert_eq!(column(&path, "call"), ["kept"]);
    assert_eq!(column(&path, "lost_lines"), [1]);
}

#[test]
fn a_stuck_file_holds_nobody_up_and_every_entry_is_written_or_counted() {
    let (_folder, path) = new_path();
    nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
    let log = AuditLog::open(&path).unwrap();
    let mut missing = QUEUED_LINES_MAX as u64 + 20_000;
    (0..missing).for_each(|_| log.record(|| entry("LAUNCH")));
    assert!(log.lost_lines() > 0);
    let reader = BufReader::new(File::open(&path).unwrap());
    drop(log);
    for line in reader.lines() {
        let line: Value = serde_json::from_str(&line.unwrap()).unwrap();
        missing -= line["lost_lines"].as_u64().unwrap_or(1);
    }
    assert_eq!(missing, 0);
}

#[test]
fn a_flood_of_strangers_does_not_crowd_out_a_principal() {
    let (_folder, path) = new_path();
    let log = AuditLog::open(&path).unwrap();
    (0..10_000).for_each(|_| log.record(Entry::default));
    write(
        &log,
        Entry {
            principal: Some("dev".to_owned()),
            ..Entry::default()
        },
    );
    let principals = column(&path, "principal");
    assert!(log.lost_lines() > 0);
    assert_eq!(principals.len() as u64 + log.lost_lines(), 10_001);
    assert_eq!(principals.last().unwrap(), "dev");
}

#[test]
fn texts_of_callers_stay_within_one_bounded_line() {
    let (_folder, path) = new_path();
    fs::write(&path, "{}").unwrap();
    let forged = "x\"}\n{\"call\":\"forged";
    let object = json!({"id": "€".repeat(10_000), "list": vec![0; 1_005]});
    write(
        &AuditLog::open(&path).unwrap(),
        Entry {
            object,
            ..entry(forged)
        },
    );
    assert_eq!(column(&path, "call"), [forged]);
    let object = &column(&path, "object")[0];
    assert_eq!(object["id"], "€".repeat(85) + "…");
    assert_eq!(object["list"][1_000], "… and 5 more");
}
