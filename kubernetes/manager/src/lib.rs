//! Runs Kubernetes control planes as Mesos tasks. Start reading at [`Service`], then `cluster/` and `plan/`.
//! `docs/internals/kubernetes-manager.md` gives the reasons for the design.
//!
//! It must never act on a state that it has not stored, or put a private key into a task definition, a sandbox or a log.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod addons;
mod backup;
mod cluster;
mod component;
mod config;
mod discovery;
mod error;
mod fleet;
mod forwarders;
mod http;
mod leadership;
mod operations;
mod overrides;
mod peer_address;
mod pki;
mod plan;
mod programs;
mod record;
mod scheduled_backups;
mod service;
mod sizing;
mod state;
mod store;
mod update;
mod validate;

use anyhow::Context;
pub use backup::opens_with_masters_key;
pub use component::run_component;
pub use config::Config;
pub use error::Error;
pub use http::{Client, serve};
pub use programs::{Mirrored, Progress, fill_mirror, mirror_definitions};
pub use scheduled_backups::BackupSchedule;
pub use service::Service;

/// The port of every kube-apiserver.
const API_PORT: u16 = 6443;
/// The default range of NodePorts. The agents' default ports start at 31000.
const NODE_PORTS: &str = "30000-30999";

/// Seconds since the Unix epoch.
fn now() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

/// Succeeds also if the directory does not exist.
fn remove_dir(path: &std::path::Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        outcome => outcome.with_context(|| format!("cannot remove {}", path.display())),
    }
}
