//! Tells the tasks on a relay's host from its other processes, by the cgroup in which a client has opened its socket.
//!
//! A task may have any user, but cannot leave the cgroups of its agent. A client counts as a task unless its cgroup is found
//! elsewhere, because that of a task may be removed at any moment.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, PoisonError};

use seams::RecurringBy;

/// Where cgroups v2 are mounted, alone or beside those of version 1.
const MOUNTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];
/// An agent that runs as root starts every task in this cgroup.
const SHELTER: &str = "mesoraft-tasks";
/// How the cgroups of our agent, of Apache's, of kubelets and of their containers begin.
const OF_TASKS: [&str; 5] = [SHELTER, "mesoraft-agent", "mesos", "kubepods", "containerd"];

pub(super) const UNRECOGNIZED: &str = "the agent on its host keeps its tasks in no cgroup v2, so any client may be a task; start \
    that agent as root on a host with cgroups v2, or remove it with `mesoraft leave --agent_only`";

#[derive(Default)]
struct Known {
    /// The cgroups without tasks, as of the last unknown client. The kernel does not reuse their ids.
    others: BTreeSet<u64>,
    logged: RecurringBy<String>,
}

static KNOWN: LazyLock<Mutex<Known>> = LazyLock::new(Mutex::default);

/// Whether an agent on this host keeps its tasks where a relay recognizes them.
pub fn relay_recognizes_tasks() -> bool {
    mount_with_shelter().is_some()
}

fn mount_with_shelter() -> Option<&'static Path> {
    let has_shelter = |mount: &&Path| mount.join(SHELTER).join("cgroup.controllers").exists();
    MOUNTS.into_iter().map(Path::new).find(has_shelter)
}

/// For the client that is connected from `peer` to `port`. Without an agent, there is nothing to tell apart.
pub(super) fn is_no_task(peer: SocketAddr, port: u16, has_agent: impl FnOnce() -> bool) -> bool {
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let reason = match mount_with_shelter() {
        None if !has_agent() => return true,
        None => UNRECOGNIZED.to_owned(),
        Some(mount) => match seams::socket_cgroups(peer, port) {
            Ok(ids) if !ids.is_empty() && ids.iter().all(|id| id.is_some_and(|id| known.is_other(mount, id))) => {
                return true;
            }
            Ok(ids) if ids.iter().any(Option::is_some) => "it is a task, or runs in the cgroup of an agent".to_owned(),
            Ok(_) => "it has disconnected, or Linux is older than 5.8 and does not name its cgroup".to_owned(),
            Err(error) => format!("its cgroup is unknown: {error}"),
        },
    };
    if known.logged.is_due_at_once(&reason) {
        tracing::warn!(%peer, reason, "the relay does not serve a client on its host");
    }
    false
}

impl Known {
    fn is_other(&mut self, mount: &Path, id: u64) -> bool {
        if !self.others.contains(&id) {
            self.others = cgroups_without_tasks(mount);
        }
        self.others.contains(&id)
    }
}

/// A cgroup's id is the inode of its directory. One that cannot be read is left out, so its clients are not served.
fn cgroups_without_tasks(mount: &Path) -> BTreeSet<u64> {
    let (mut ids, mut directories) = (BTreeSet::new(), vec![PathBuf::from(mount)]);
    while let Some(directory) = directories.pop() {
        ids.extend(directory.metadata().map(|it| it.ino()));
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let has_tasks = OF_TASKS
                .iter()
                .any(|it| entry.file_name().to_string_lossy().starts_with(it));
            if !has_tasks && entry.file_type().is_ok_and(|it| it.is_dir()) {
                directories.push(entry.path());
            }
        }
    }
    ids
}
