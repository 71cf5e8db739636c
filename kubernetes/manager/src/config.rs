//! A manager's settings.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use client::MasterList;
use kubernetes_api::Manager;

/// The settings of a [`Service`](crate::Service). Not `Debug`: `framework_files` holds secrets.
pub struct Config {
    /// With the manager's credential and network.
    pub masters: MasterList,
    /// The masters' ZooKeeper ports, as `host:port`.
    pub store: Vec<String>,
    /// The network that reaches them.
    pub store_network: Arc<dyn seams::Network>,
    /// The keys that encrypt the records and backups, in the format of the masters' file.
    pub secrets_key: PathBuf,
    /// Holds only caches.
    pub work_dir: PathBuf,
    /// The address to listen on.
    pub ip: IpAddr,
    /// The address at which others reach this manager.
    pub advertised: Manager,
    /// The port from which agents fetch programs.
    pub programs_port: u16,
    /// The start of the range in which each cluster gets a port for its API.
    pub first_api_port: u16,
    /// A DNS name or virtual address of all managers, for kubeconfigs.
    pub api_host: Option<String>,
    /// A URL or directory that replaces the official downloads.
    pub mirror: Option<String>,
    /// The name or path of `mesoraft` on the agents.
    pub executor: String,
    /// The flags with which a framework on an agent reaches the masters. `{dir}` is the directory of `framework_files`.
    /// If the manager's credential was issued, `{dir}/identity` holds the framework's own identity.
    pub framework_flags: Vec<String>,
    /// Contents by relative path. A change of these or of the flags restarts the frameworks.
    pub framework_files: BTreeMap<String, String>,
}

impl Config {
    pub(crate) fn base_url(&self) -> String {
        format!("http://{}:{}", self.advertised.host, self.programs_port)
    }
}
