//! The edges of the master: HTTP APIs, libprocess messages, leadership and effects.
//!
//! Start reading at [`Master`], then `actor.rs` (the one loop), `leadership/` (what a leading master does) and `http/`
//! (how requests come in). Decisions that must be the same on every replica are made in `master-core`; what is durable
//! is decided by `replicated-log`. This crate never changes replicated state except by proposing a command.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod actor;
mod backup;
mod config;
mod explain;
pub mod health;
mod http;
mod leadership;
mod master;
mod metrics;
mod overload;
mod relay;
mod replication;
mod security;
mod version;
mod zookeeper;

pub use backup::initial_state::{InitialState, InitialStateError};
pub use backup::schedule::BackupSettings;
pub use backup::snapshot_file::{
    Inspection, ReadStoppedError, SnapshotFileError, SnapshotHead, inspect_snapshot, read_snapshot, read_stopped,
    replay_stopped, save_stopped, write_snapshot,
};
pub use config::logging_level::LogControl;
pub use config::rate_limits::RateLimits;
pub use config::{ConfigError, DetectionConfig, FollowerMode, MasterConfig, RemovalRate};
pub use http::operator::zookeeper::imported_node;
pub use master::{Master, StartError};
pub use relay::{LocalClients, RelaySettings, relay_recognizes_tasks};
pub use security::access::Access;
pub use security::exposure::{Encryption, Protection};
pub use security::secrets::SecretsKeys;
pub use version::{MESOS_VERSION, VERSION};
pub use zookeeper_server::Settings as StoreSettings;
