//! A real disk that fails: the replica ends with the disk's own words, and has everything it had acknowledged when the disk
//! works again.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{Replica, command, configs, wait_for};
use replicated_log::ProposeError;
use volatile_fs::Served;

/// Where the child process mounts the file system.
const MOUNT: &str = "MOUNT_OF_THE_TEST";
/// For how long a replica may take to stop whose disk fails.
const STOP_LIMIT: Duration = Duration::from_secs(20);

#[test]
#[ignore = "what other tests start as a child process"]
fn serves_a_file_system() {
    if let Some(mount) = std::env::var_os(MOUNT) {
        volatile_fs::serve(&PathBuf::from(mount)).unwrap();
    }
}

fn served(mount: &Path) -> Served {
    let mut program = Command::new(std::env::current_exe().unwrap());
    program.args([
        "--ignored",
        "--exact",
        "--nocapture",
        "disk_errors::serves_a_file_system",
    ]);
    Served::start(program.env(MOUNT, mount)).unwrap()
}

/// What the threads that write logs have said when they panicked: nobody joins them.
fn panics_of_writers() -> Arc<Mutex<Vec<String>>> {
    let panics = Arc::new(Mutex::new(Vec::new()));
    let (seen, say) = (Arc::clone(&panics), std::panic::take_hook());
    std::panic::set_hook(Box::new(move |panic| {
        if std::thread::current().name() == Some("log-writer") {
            seen.lock().unwrap().push(panic.to_string());
        }
        say(panic);
    }));
    panics
}

/// The files of a replica as the next process finds them; this one still holds the lock on those that failed.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let copied = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &copied);
        } else {
            std::fs::copy(entry.path(), copied).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn a_failed_sync_ends_the_replica_with_the_words_of_the_disk() {
    let panics = panics_of_writers();
    let mount = tempfile::tempdir().unwrap();
    let mut disk = served(mount.path());
    let mut replica = Replica::new(configs(1, Some(mount.path())).remove(0));
    let log = replica.start().await.clone();
    wait_for(&log, "it leads", |status| status.is_leader()).await;
    log.propose(command("kept")).await.unwrap();

    disk.order("fail-syncs").unwrap();
    let error = log.propose(command("unknown")).await.unwrap_err();
    assert!(
        matches!(error, ProposeError::Unknown | ProposeError::Fatal { .. }),
        "{error}"
    );
    let status = wait_for(&log, "it is broken", |status| status.fatal.is_some()).await;
    let reason = status.fatal.unwrap();
    assert!(reason.contains("Input/output error"), "{reason}");
    assert!(!status.running);
    tokio::time::timeout(STOP_LIMIT, replica.kill()).await.unwrap();
    assert_eq!(*panics.lock().unwrap(), [""; 0]);

    disk.order("heal").unwrap();
    let next = tempfile::tempdir().unwrap();
    copy(replica.config.data_dir.as_ref().unwrap(), next.path());
    replica.config.data_dir = Some(next.path().to_owned());
    let log = replica.start().await;
    wait_for(log, "it leads again", |status| status.is_leader()).await;
    log.propose(command("after")).await.unwrap();
    let commands = replica.machine.commands();
    // What nobody acknowledged may be there or not.
    assert_eq!(
        (commands.first().unwrap().as_str(), commands.last().unwrap().as_str()),
        ("kept", "after")
    );
    tokio::time::timeout(STOP_LIMIT, replica.kill()).await.unwrap();
}
