//! The edges of the master: HTTP APIs, libprocess messages, leadership and effects.
//!
//! Start reading at [`Master`], then `actor.rs` (the one loop), `leadership/` (what a leading master does) and `http/`
//! (how requests come in). Decisions that must be the same on every replica are made in `master-core`; what is durable
//! is decided by `replicated-log`. This crate never changes replicated state except by proposing a command.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod actor;
mod agent_names;
mod agreement;
mod allocation_runs;
mod audited;
mod authentication;
mod backups;
mod compat;
mod config;
mod deadline;
mod detection;
mod event_log;
mod explain;
mod exposure;
pub mod health;
mod http;
mod identities;
mod in_doubt;
mod initial_state;
mod leader;
mod leadership;
mod logging_level;
mod mailbox;
mod master;
mod member_addresses;
mod metrics;
mod overload;
mod producer;
mod raising;
mod rate_limits;
mod rejected_subscriptions;
mod relay;
mod secrets;
mod snapshot_file;
mod spares;
mod state_machine;
mod store;
mod stream_end;
mod sums;
mod version;
mod whitelist;

pub use access::Access;
pub use backups::BackupSettings;
pub use compat::*;
pub use config::{ConfigError, DetectionConfig, FollowerMode, MasterConfig, RemovalRate};
pub use exposure::{Encryption, Protection};
pub use http::zookeeper::imported_node;
pub use initial_state::{InitialState, InitialStateError};
pub use logging_level::LogControl;
pub use master::{Master, StartError};
pub use rate_limits::RateLimits;
pub use relay::RelaySettings;
pub use secrets::SecretsKeys;
pub use snapshot_file::{
    ReadStoppedError, SnapshotFileError, SnapshotHead, inspect_snapshot, read_snapshot, read_stopped, replay_stopped,
    save_stopped, write_snapshot,
};
pub use version::{MESOS_VERSION, VERSION};
pub use zookeeper_server::Settings as StoreSettings;
