//! What a supervisor prepares before a process starts: its limits and privileges, its downloads, and its output.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Checks and sessions get the same settings as their task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Setup {
    pub(crate) rlimits: Vec<Rlimit>,
    pub(crate) capabilities: Option<Capabilities>,
    pub(crate) no_new_privileges: bool,
    pub(crate) hostname: Option<String>,
    /// A PID namespace of its own, which a container with an image has anyway.
    pub(crate) has_private_pids: bool,
    /// An IPC namespace and a `/dev/shm` of its own.
    pub(crate) has_private_ipc: bool,
    pub(crate) shm_bytes: Option<u64>,
    /// The lease of the IPC namespace that it shares with its task group.
    pub(crate) group_ipc: Option<PathBuf>,
    /// Look for the program in the working directory before the `PATH`.
    pub(crate) searches_working_directory: bool,
    /// Requested settings that have no effect, for the task's `stderr`.
    pub(crate) warnings: Vec<String>,
    pub(crate) tenant: Tenant,
    /// It also applies to the fetcher's tools, which run outside a container.
    pub(crate) privacy: Option<Privacy>,
}

/// The framework of a process, as far as other frameworks are concerned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tenant {
    /// Empty if it has none.
    pub(crate) principal: String,
    /// The masters want it kept apart from other principals.
    pub(crate) is_isolated: bool,
    /// It may not run tasks as root.
    pub(crate) is_restricted: bool,
}

/// What a process that is not root sees of the directories that tasks share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Privacy {
    /// They have the sandboxes and volumes of all frameworks.
    pub(crate) hidden: Vec<PathBuf>,
    /// What it sees in those.
    pub(crate) own: Vec<PathBuf>,
    /// Where its `/tmp` and `/var/tmp` are stored. Without it, they are the host's.
    pub(crate) temporary: Option<PathBuf>,
    /// It is an executor, whose later tasks may bring further volumes.
    pub(crate) gets_more: bool,
    /// Only root may enter these on the host, because root in a container can leave a setuid file below them.
    pub(crate) closed: Vec<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rlimit {
    /// The number of its type in the protocol.
    pub(crate) kind: i32,
    pub(crate) soft: u64,
    pub(crate) hard: u64,
}

/// Capability sets as bit masks, in the kernel's numbering.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Capabilities {
    /// Granted to any user. Root gains the whole bounding set at `exec`.
    pub(crate) effective: u64,
    pub(crate) bounding: u64,
}

/// Who gets the directories that a process shares with others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ownership {
    /// Persistent volumes that another executor is using. They keep their owner.
    pub(crate) in_use: Vec<PathBuf>,
    /// For a member of a task group: the user that its default executor would run as.
    pub(crate) executor_user: Option<String>,
    /// That executor's persistent volumes, if they have yet to be given to this user.
    pub(crate) executor_volumes: Vec<PathBuf>,
}

/// The agent's fetcher flags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FetcherSpec {
    pub(crate) cache: Cache,
    /// 0 for no limit.
    pub(crate) stall_seconds: u64,
    pub(crate) frameworks_home: Option<PathBuf>,
    pub(crate) hadoop_home: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cache {
    pub(crate) directory: PathBuf,
    pub(crate) bytes_max: u64,
}

/// The limits of a rotated stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rotation {
    pub(crate) file_bytes: u64,
    /// Including the current one.
    pub(crate) files: u32,
}

impl Setup {
    pub(crate) fn needs_mount_namespace(&self) -> bool {
        self.hostname.is_some()
            || self.has_private_ipc
            || self.group_ipc.is_some()
            || self.has_private_pids
            || self.privacy.is_some()
    }
}
