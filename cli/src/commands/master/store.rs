//! The flags of the ZooKeeper store.

use master_server::StoreSettings;

use super::encryption::EncryptionFlags;
use super::leader_detection::DetectionFlags;
use crate::duration::MesosDuration;
use crate::flags::Declaration;

static DEFAULT: StoreSettings = StoreSettings::DEFAULT;

/// Flags that make the masters a complete ZooKeeper.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "ZooKeeper store")]
pub(super) struct StoreFlags {
    /// Serve a complete, writable ZooKeeper on --zk_port, for the frameworks' own state and elections
    #[arg(long, switch = false)]
    pub(super) zk_store: bool,

    /// Additional port for ZooKeeper clients with TLS, usually 2281; uses the certificates of the HTTP port
    #[arg(long, setting = "PORT", requires = "zk_store")]
    pub(super) zk_tls_port: Option<u16>,

    /// Serve the store only on --zk_tls_port; --zk_port then serves only leader detection
    #[arg(long, switch = false)]
    pub(super) zk_tls_only: bool,

    /// Require a trusted certificate from the store's clients, even if the HTTP port does not; needs --zk_tls_only
    #[arg(long, switch = false)]
    pub(super) zk_require_client_cert: bool,

    /// Digest identity that bypasses all znode ACLs; HASH is the Base64 of the SHA-1 of USER:PASSWORD
    #[arg(long, setting = "USER:HASH", hide_env_values = true)]
    zk_super_digest: Option<String>,

    /// Shortest session timeout granted
    #[arg(long, setting = "DURATION", default_value_t = MesosDuration(DEFAULT.session_timeout_min))]
    zk_min_session_timeout: MesosDuration,

    /// Longest session timeout granted
    #[arg(long, setting = "DURATION", default_value_t = MesosDuration(DEFAULT.session_timeout_max))]
    zk_max_session_timeout: MesosDuration,

    /// Interval at which empty container nodes and expired TTL nodes are deleted
    #[arg(long, setting = "DURATION", default_value_t = MesosDuration(DEFAULT.sweep_interval))]
    zk_sweep_interval: MesosDuration,

    /// Maximum size of a znode's data
    #[arg(long, setting = "BYTES", default_value_t = DEFAULT.node_bytes_max)]
    zk_max_node_bytes: u64,

    /// Maximum size of the paths, data and ACLs of all znodes
    #[arg(long, setting = "BYTES", default_value_t = DEFAULT.total_bytes_max)]
    zk_max_total_bytes: u64,

    /// Maximum number of znodes
    #[arg(long, setting = "N", default_value_t = DEFAULT.nodes_max)]
    zk_max_nodes: u64,

    /// Maximum number of sessions from one IP address
    #[arg(long, setting = "N", default_value_t = DEFAULT.sessions_per_address_max)]
    zk_max_sessions_per_address: u64,

    /// Maximum number of watches on this master; a client that sets more is disconnected
    #[arg(long, setting = "N", default_value_t = DEFAULT.watches_max)]
    zk_max_watches: u64,

    /// Maximum writes per second through this master; each KiB counts as another write. Faster clients are delayed
    #[arg(long, setting = "N", default_value_t = DEFAULT.write_rate_max)]
    zk_max_write_rate: u64,

    /// The same while Mesos commits more than 500 changes per second; ten reads then count as one write
    #[arg(long, setting = "N", default_value_t = DEFAULT.busy_write_rate)]
    zk_busy_write_rate: u64,
}

impl StoreFlags {
    pub(super) fn into_settings(
        self,
        detection: &DetectionFlags,
        encryption: &EncryptionFlags,
    ) -> anyhow::Result<StoreSettings> {
        let mut settings = StoreSettings {
            tls_port: self.zk_tls_port,
            tls_only: self.zk_tls_only,
            mutual_tls: self
                .zk_require_client_cert
                .then(|| encryption.mutual_tls())
                .transpose()?,
            super_digest: self.zk_super_digest,
            session_timeout_min: self.zk_min_session_timeout.0,
            session_timeout_max: self.zk_max_session_timeout.0,
            sweep_interval: self.zk_sweep_interval.0,
            node_bytes_max: self.zk_max_node_bytes,
            total_bytes_max: self.zk_max_total_bytes,
            nodes_max: self.zk_max_nodes,
            sessions_per_address_max: self.zk_max_sessions_per_address,
            watches_max: self.zk_max_watches,
            write_rate_max: self.zk_max_write_rate,
            busy_write_rate: self.zk_busy_write_rate,
            sessions_max: detection.zk_max_sessions as u64,
            ..StoreSettings::default()
        };
        if let Some(watches) = detection.zk_max_watches_per_session {
            settings.watches_per_session_max = watches as u64;
        }
        Ok(settings)
    }
}
