//! Released types and functions, as adapters of [`MasterConfig`] and [`Master::open`]. `clippy.toml` keeps them out of the product.
#![allow(missing_docs, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use master_core::command::{Command, ExtendedCommand};
use seams::Seams;

use crate::health::CertificateSource;
use crate::replication::state_machine::HEADER_BYTES;
use crate::{
    BackupSettings, ConfigError, DetectionConfig, Encryption, FollowerMode, InitialState, LogControl, Master,
    MasterConfig, RelaySettings, RemovalRate, StartError, StoreSettings,
};

macro_rules! part_of_config {
    ($(#[$attribute:meta])? $name:ident: $($field:ident: $type:ty,)*) => {
        /// Superseded by [`MasterConfig`], which has the same fields and defaults.
        #[derive(Clone, Debug)]
        $(#[$attribute])?
        pub struct $name { $(pub $field: $type,)* }

        impl Default for $name {
            fn default() -> Self {
                let MasterConfig { $($field,)* .. } = MasterConfig::default();
                Self { $($field,)* }
            }
        }

        impl $name {
            fn over(self, rest: MasterConfig) -> MasterConfig { MasterConfig { $($field: self.$field,)* ..rest } }
        }
    };
}

part_of_config! { Config:
    node_id: u64,
    ip: Ipv4Addr,
    port: u16,
    advertise_ip: Option<Ipv4Addr>,
    advertise_port: Option<u16>,
    hostname: Option<String>,
    raft_port: u16,
    encryption: Encryption,
    work_dir: Option<PathBuf>,
    memory_store: Option<replicated_log::MemoryStore>,
    supported_version: u32,
    cluster: String,
    initial_cluster: BTreeMap<u64, String>,
    initial_state: Option<Arc<InitialState>>,
    raft_advertise: Option<String>,
    join: Vec<String>,
    agent_ping_timeout: Duration,
    max_agent_ping_timeouts: u32,
    agent_reregister_timeout: Duration,
    agent_removal_rate_limit: Option<RemovalRate>,
    rate_limits: Option<crate::RateLimits>,
    recovery_agent_removal_limit: f64,
    allocation_interval: Duration,
    offer_timeout: Option<Duration>,
    heartbeat_interval: Duration,
    updates_ahead: usize,
    follower_wait: Duration,
    follower_mode: FollowerMode,
    detection: Option<DetectionConfig>,
    propose_timeout: Duration,
    root_submissions: bool,
    roles: Option<Vec<String>>,
    max_operator_event_stream_subscribers: usize,
    credentials: Option<PathBuf>,
    secrets_keys: crate::SecretsKeys,
    authenticate_agents: bool,
    authenticate_frameworks: bool,
    authenticate_http_frameworks: bool,
    authenticate_http_readonly: bool,
    authenticate_http_readwrite: bool,
    acls: Option<Arc<authorization::Acls>>,
    audit_log: audit::AuditLog,
    authentication_v0_timeout: Duration,
    raft_heartbeat: Duration,
    raft_election_min: Duration,
    raft_election_max: Duration,
    snapshot_every: u64,
    entries_kept: u64,
    max_body_bytes: usize,
    max_bodies_bytes: usize,
    require_peer_address_ip_match: bool,
    max_connections: usize,
    log_runtime: Option<tokio::runtime::Handle>,
    external_log_file: Option<PathBuf>,
    log_control: Option<LogControl>,
}

part_of_config! { #[non_exhaustive] Policy:
    domain: Option<proto::v1::DomainInfo>,
    local_region: Option<String>,
    require_agent_domain: bool,
    whitelist: Option<PathBuf>,
    firewall: libprocess::Firewall,
    weights: Vec<proto::v1::WeightInfo>,
    min_allocatable: master_core::allocator::MinAllocatable,
    filter_gpu_resources: bool,
    fair_sharing_excluded: BTreeSet<String>,
    limits: master_core::registry::HistoryLimits,
    registry_gc_interval: Duration,
    registry_max_agent_age: Option<Duration>,
    publish_per_framework_metrics: bool,
}

impl Config {
    pub fn raft_address(&self) -> String {
        self.clone().over(MasterConfig::default()).raft_address()
    }

    pub fn validate(&self) -> Result<(), ConfigError> {
        self.clone().over(MasterConfig::default()).validate()
    }

    pub fn total_ping_timeout(&self) -> Duration {
        self.clone().over(MasterConfig::default()).total_ping_timeout()
    }
}

/// Superseded by [`MasterConfig`].
#[derive(Default)]
#[non_exhaustive]
pub struct Options {
    pub certificates: Option<CertificateSource>,
    pub store: Option<StoreSettings>,
    pub relay: Option<RelaySettings>,
    pub is_learner: bool,
    pub backups: Option<BackupSettings>,
    pub policy: Policy,
}

impl Master {
    /// Superseded by [`Master::open`], as are the other `start` functions.
    pub fn start(config: Config, seams: Seams) -> BoxFuture<'static, Result<Master, StartError>> {
        Self::start_with(config, seams, Options::default())
    }

    pub fn start_with_certificates(
        config: Config,
        seams: Seams,
        certificates: CertificateSource,
    ) -> BoxFuture<'static, Result<Master, StartError>> {
        Self::start_with_store(config, seams, certificates, None)
    }

    pub fn start_with_store(
        config: Config,
        seams: Seams,
        certificates: CertificateSource,
        store: Option<StoreSettings>,
    ) -> BoxFuture<'static, Result<Master, StartError>> {
        let options = Options {
            certificates: Some(certificates),
            store,
            ..Options::default()
        };
        Self::start_with(config, seams, options)
    }

    pub fn start_with(
        config: Config,
        seams: Seams,
        options: Options,
    ) -> BoxFuture<'static, Result<Master, StartError>> {
        let rest = MasterConfig {
            certificates: options.certificates,
            store: options.store,
            relay: options.relay,
            is_learner: options.is_learner,
            backups: options.backups,
            ..MasterConfig::default()
        };
        Master::open(config.over(options.policy.over(rest)), seams)
    }
}

/// A command as the log carries it, proposed by nobody: for programs that prepare the log of a master.
pub fn log_entry(command: &Command) -> bytes::Bytes {
    command.encode_behind(&[0; HEADER_BYTES])
}

/// The encoded [`Command`] in an entry of a master's log; `None` if it is none.
pub fn logged_command(entry: &[u8]) -> Option<&[u8]> {
    let body = entry.get(HEADER_BYTES..)?;
    (!entry.starts_with(&zookeeper_server::ENTRY_HEADER) && !ExtendedCommand::is_encoded_in(body)).then_some(body)
}
