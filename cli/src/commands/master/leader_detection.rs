//! The flags of the ZooKeeper-compatible port.

use master_server::DetectionConfig;
use zookeeper_protocol::ZnodePath;

use crate::flags::Declaration;

/// Flags about clients that look for the leading master in ZooKeeper.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Leader detection (zk://)")]
pub(super) struct DetectionFlags {
    /// Port for ZooKeeper-compatible leader detection by zk:// clients, usually 2181 [default: disabled]
    #[arg(long, setting = "PORT")]
    pub(super) zk_port: Option<u16>,

    /// Znode path under which the leader is published, as in zk://host:2181/mesos
    #[arg(long, setting = "PATH", default_value = "/mesos")]
    pub(super) zk_path: ZnodePath,

    /// Maximum number of zk:// clients, capped at half the open file limit; further connections are closed, so that
    /// clients try another master
    #[arg(long, setting = "N", default_value_t = 65_536)]
    pub(super) zk_max_sessions: usize,

    /// Maximum number of watches per client; a client that sets more is disconnected [default: 64, or 100000 with
    /// --zk_store]
    #[arg(long, setting = "N")]
    pub(super) zk_max_watches_per_session: Option<usize>,
}

impl DetectionFlags {
    pub(super) fn into_config(self) -> Option<DetectionConfig> {
        let default = DetectionConfig::at(self.zk_port?, self.zk_path);
        Some(DetectionConfig {
            sessions_max: self.zk_max_sessions,
            watches_per_session_max: self
                .zk_max_watches_per_session
                .unwrap_or(default.watches_per_session_max),
            ..default
        })
    }
}
