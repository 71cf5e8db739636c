//! The framework messages between the manager and a component's executor, as JSON. Unlike a launch, they are stored nowhere, so they
//! can carry private keys. Both sides repeat them. They cross releases: a new field needs a default.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::peer_address::Routes;
use crate::store::keys::Key;

/// Names in the sandbox.
pub(crate) const VOLUME: &str = "volume";
pub(crate) const BACKUP: &str = "backup";
pub(crate) const ETCDUTL: &str = "etcdutl";

/// From the manager.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The SHA-256 of each fetched file.
    pub(crate) checksums: BTreeMap<String, String>,
    /// Outside the sandbox, whose files the agent serves.
    pub(crate) private_dir: PathBuf,
    pub(crate) files: BTreeMap<String, String>,
    pub(crate) program: String,
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) health_url: String,
    /// Only for etcd.
    pub(crate) data: Option<Data>,
    /// See [`Report::is_bloated`].
    #[serde(default)]
    pub(crate) restart_mb: Option<u64>,
    /// The `user` of a kubeconfig, for `health_url`.
    #[serde(default)]
    pub(crate) health_user: Option<serde_json::Value>,
    /// Only for etcd. An executor of 0.5.0 ignores them.
    #[serde(default)]
    pub(crate) routes: Routes,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Data {
    /// In [`VOLUME`].
    pub(crate) dir: PathBuf,
    pub(crate) origin: Origin,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Origin {
    /// etcd creates the directory.
    New,
    /// It must exist: a voter that has forgotten its votes endangers the others.
    Existing,
    /// It is restored from [`BACKUP`], with these arguments for etcdutl, and continues at `revision`.
    Backup {
        key: Key,
        arguments: Vec<String>,
        revision: u64,
    },
    /// The same from the database of the volume's previous member.
    Survivor { arguments: Vec<String>, revision: u64 },
}

/// From the manager, to an executor that has sent a [`VolumeReport`].
#[derive(Serialize, Deserialize)]
pub(crate) enum Order {
    Store(RecordCopy),
    Fetch,
    /// The quorum needs this etcd, so a grace period that is about to end lasts a little longer.
    Hold,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RecordCopy {
    pub(crate) generation: u64,
    /// The record as in the store, in Base64.
    pub(crate) encrypted: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VolumeReport {
    /// That of its copy of the record; 0 without an intact one.
    pub(crate) generation: u64,
    /// The newest member that has data on it.
    pub(crate) member: Option<u64>,
    /// Only after [`Order::Fetch`].
    pub(crate) copy: Option<RecordCopy>,
    pub(crate) problem: Option<String>,
}

/// An uploaded backup.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    /// That of the one manager that has the file.
    pub(crate) base_url: String,
    pub(crate) sha256: String,
    pub(crate) key: Key,
}

/// From the executor.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// It has its [`Settings`].
    pub(crate) is_configured: bool,
    pub(crate) is_healthy: bool,
    /// Unhealthy for longer than a start takes.
    pub(crate) is_stuck: bool,
    pub(crate) has_lost_data: bool,
    /// Consecutive exits soon after a start.
    pub(crate) crashes: u32,
    pub(crate) problem: Option<String>,
    /// When the kernel last killed the program for memory, in seconds since the Unix epoch.
    pub(crate) memory_killed_at: Option<u64>,
    /// It was killed for memory twice in a row, each time before it had been healthy for long.
    pub(crate) is_starved: bool,
    /// It has grown beyond [`Settings::restart_mb`], and far beyond what it needed to start.
    pub(crate) is_bloated: bool,
    /// Only from etcd's executor, and not from that of 0.4.0.
    pub(crate) volume: Option<VolumeReport>,
}
