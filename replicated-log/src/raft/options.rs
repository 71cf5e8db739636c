//! The settings of openraft, each with its reason.

use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;
use planted::Bug;

use crate::config::{ReplicaConfig, Timers};
use crate::error::ConfigError;

/// Entries of one append request at most; `APPEND_BYTES_MAX` bounds their size.
const PAYLOAD_ENTRIES_MAX: u64 = 1024;
/// Entries merged into one append to the log store.
const APPEND_ENTRIES_MAX: u64 = 4096;
/// Requests waiting for the core. The batcher has few in flight, so this is for peers and reads.
const API_CHANNEL: u64 = 4096;
/// Entries purged in one go; whole records go anyway.
const PURGE_BATCH: u64 = 5000;
/// A state of some GB takes hours on a slow link. A transfer that has stopped is ended by the probes.
const INSTALL_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Heartbeats renew the leader's lease and tell a restarted follower what is committed. Failures are detected by the probes.
pub(crate) const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// openraft's timers, a fallback for the heartbeats and elections of `liveness`. Its leader accepts no write unless a quorum has replied
/// within `election_max`, and a campaign ends after `election_min`, so they have to cover the longest round trip and some syncs.
fn core_timers(configured: Timers) -> Timers {
    Timers {
        heartbeat: configured.heartbeat.max(HEARTBEAT_INTERVAL_MIN),
        election_min: (2 * configured.election_min).max(Duration::from_secs(3)),
        election_max: (2 * configured.election_max).max(Duration::from_secs(4)),
    }
}

/// openraft's configuration for ours.
pub(crate) fn raft_options(config: &ReplicaConfig) -> Result<Arc<openraft::Config>, ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let timers = if Bug::FixedTimers.is_injected() {
        config.timers
    } else {
        core_timers(config.timers)
    };
    let options = openraft::Config {
        cluster_name: config.cluster_name.clone(),
        heartbeat_interval: millis(timers.heartbeat),
        election_timeout_min: millis(timers.election_min),
        election_timeout_max: millis(timers.election_max),
        install_snapshot_timeout: millis(INSTALL_SNAPSHOT_TIMEOUT),
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        max_append_entries: Some(APPEND_ENTRIES_MAX),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        max_in_snapshot_log_to_keep: config.entries_kept,
        purge_batch_size: PURGE_BATCH.min(config.snapshot_every),
        api_channel_size: Some(API_CHANNEL),
        // Until the start has decided that the directory may be used. An only voter would elect itself at once.
        enable_elect: false,
        // A replica that comes back after a pause must not push the leader out.
        enable_pre_vote: Some(true),
        // A restarted leader campaigns as everybody else: it may have lost entries that were not yet durable.
        enable_leader_restore: Some(false),
        // It is allowed for one member at a time; see `integrity::reverts`.
        allow_log_reversion: Some(false),
        ..openraft::Config::default()
    };
    options
        .validate()
        .map(Arc::new)
        .map_err(|error| ConfigError(error.to_string()))
}
