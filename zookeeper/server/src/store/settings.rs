//! The settings of the store, named after the master's flags.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha1::{Digest, Sha1};
use zookeeper_tree::Limits;

/// A request must fit into one log entry.
const NODE_BYTES_LIMIT: u64 = 3 << 20;
/// ZooKeeper's default `jute.maxbuffer`; a multi may be this large whatever the size of a node.
const REQUEST_BYTES: u64 = 1 << 20;
/// Room for the path and the ACL next to data of the maximum size.
const REQUEST_OVERHEAD_BYTES: u64 = 1 << 10;

/// The settings of one master's store.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `--zk_tls_port`.
    pub tls_port: Option<u16>,
    /// `--zk_tls_only`: the plain port serves only leader detection.
    pub tls_only: bool,
    /// `--zk_require_client_cert`: a network for the TLS port that requires them, in place of the HTTP port's.
    pub mutual_tls: Option<Arc<dyn seams::Network>>,
    /// `--zk_super_digest`: the `user:hash` that bypasses ACLs.
    pub super_digest: Option<String>,
    /// `--zk_min_session_timeout`.
    pub session_timeout_min: Duration,
    /// `--zk_max_session_timeout`.
    pub session_timeout_max: Duration,
    /// `--zk_sweep_interval`: how often empty containers and expired TTL nodes are deleted.
    pub sweep_interval: Duration,
    /// Whether this master does that also while it does not lead, because the leader may have no store.
    pub sweeps_as_follower: bool,
    /// `--zk_max_node_bytes`.
    pub node_bytes_max: u64,
    /// `--zk_max_total_bytes`.
    pub total_bytes_max: u64,
    /// `--zk_max_nodes`.
    pub nodes_max: u64,
    /// `--zk_max_sessions`, in the whole cluster.
    pub sessions_max: u64,
    /// `--zk_max_sessions_per_address`.
    pub sessions_per_address_max: u64,
    /// `--zk_max_watches`, on this master.
    pub watches_max: u64,
    /// `--zk_max_watches_per_session`.
    pub watches_per_session_max: u64,
    /// `--zk_max_write_rate`: writes per second through this master.
    pub write_rate_max: u64,
    /// `--zk_busy_write_rate`: the same while the log is busy with other commands.
    pub busy_write_rate: u64,
}

impl Settings {
    /// The defaults.
    pub const DEFAULT: Settings = Settings {
        tls_port: None,
        tls_only: false,
        mutual_tls: None,
        super_digest: None,
        session_timeout_min: Duration::from_secs(4),
        session_timeout_max: Duration::from_secs(40),
        sweep_interval: Duration::from_secs(60),
        sweeps_as_follower: false,
        node_bytes_max: 1 << 20,
        total_bytes_max: 1 << 30,
        nodes_max: 2_000_000,
        sessions_max: 65_536,
        sessions_per_address_max: 10_000,
        watches_max: 1_000_000,
        watches_per_session_max: 100_000,
        write_rate_max: 100_000,
        busy_write_rate: 2_000,
    };

    /// The numeric limits, by flag.
    pub fn limit_flags(&self) -> [(&'static str, u64); 9] {
        [
            ("zk_max_node_bytes", self.node_bytes_max),
            ("zk_max_total_bytes", self.total_bytes_max),
            ("zk_max_nodes", self.nodes_max),
            ("zk_max_sessions", self.sessions_max),
            ("zk_max_sessions_per_address", self.sessions_per_address_max),
            ("zk_max_watches", self.watches_max),
            ("zk_max_watches_per_session", self.watches_per_session_max),
            ("zk_max_write_rate", self.write_rate_max),
            ("zk_busy_write_rate", self.busy_write_rate),
        ]
    }

    /// The durations, by flag.
    pub fn duration_flags(&self) -> [(&'static str, Duration); 3] {
        [
            ("zk_min_session_timeout", self.session_timeout_min),
            ("zk_max_session_timeout", self.session_timeout_max),
            ("zk_sweep_interval", self.sweep_interval),
        ]
    }

    /// Errors: the first invalid flag, and what is wrong with it.
    pub fn validate(&self) -> Result<(), (&'static str, &'static str)> {
        if let Some((flag, _)) = self.limit_flags().into_iter().find(|(_, limit)| *limit == 0) {
            return Err((flag, "must be at least 1"));
        }
        let durations = Duration::from_millis(1)..=Duration::from_secs(24 * 3600);
        if let Some((flag, _)) = self
            .duration_flags()
            .iter()
            .find(|(_, value)| !durations.contains(value))
        {
            return Err((flag, "must be between 1ms and 1days"));
        }
        if self.session_timeout_min > self.session_timeout_max {
            return Err(("zk_min_session_timeout", "exceeds --zk_max_session_timeout"));
        }
        if self.node_bytes_max > NODE_BYTES_LIMIT {
            return Err(("zk_max_node_bytes", "must be at most 3145728 (3 MiB)"));
        }
        if self.tls_only && self.tls_port.is_none() {
            return Err(("zk_tls_only", "needs --zk_tls_port"));
        }
        if self.mutual_tls.is_some() && !self.tls_only {
            return Err(("zk_require_client_cert", "needs --zk_tls_only"));
        }
        if self.super_digest.as_deref().is_some_and(|digest| !is_digest(digest)) {
            return Err((
                "zk_super_digest",
                "must be USER:HASH, where HASH is the Base64 of the SHA-1 of USER:PASSWORD",
            ));
        }
        Ok(())
    }

    pub(crate) fn limits(&self) -> Limits {
        Limits {
            node_bytes: self.node_bytes_max,
            total_bytes: self.total_bytes_max,
            nodes: self.nodes_max,
            sessions: self.sessions_max,
            sessions_per_address: self.sessions_per_address_max,
        }
    }

    pub(crate) fn request_bytes_max(&self) -> usize {
        (self.node_bytes_max.max(REQUEST_BYTES) + REQUEST_OVERHEAD_BYTES) as usize
    }
}

impl Default for Settings {
    fn default() -> Self {
        Settings::DEFAULT
    }
}

fn is_digest(text: &str) -> bool {
    let hash = text.split_once(':').and_then(|(_, hash)| STANDARD.decode(hash).ok());
    hash.is_some_and(|hash| hash.len() == Sha1::output_size())
}
