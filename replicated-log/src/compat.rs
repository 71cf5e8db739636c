//! Released types and functions, as adapters of [`ReplicaConfig`] and [`ReplicatedLog::open`]. `clippy.toml` keeps them out of
//! the product.
#![allow(missing_docs, clippy::disallowed_types)]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use seams::Seams;

use crate::{
    ConfigError, MemoryStore, NodeId, ReplicaConfig, ReplicatedLog, StartError, StateMachine, Support, Timers,
};

macro_rules! released_config {
    ($($field:ident: $type:ty,)*) => {
        /// Superseded by [`ReplicaConfig`], which has the same fields and defaults.
        #[derive(Clone, Debug)]
        pub struct Config { $(pub $field: $type,)* }

        impl Config {
            pub fn new(node_id: NodeId, cluster_name: impl Into<String>, listen: SocketAddr) -> Self {
                let ReplicaConfig { $($field,)* .. } = ReplicaConfig::new(node_id, cluster_name, listen);
                Self { $($field,)* }
            }

            pub fn validate(&self) -> Result<(), ConfigError> { self.clone().current().validate() }

            fn current(self) -> ReplicaConfig {
                ReplicaConfig { $($field: self.$field,)* ..ReplicaConfig::new(self.node_id, "", self.listen) }
            }
        }
    };
}

released_config! {
    node_id: NodeId,
    cluster_name: String,
    data_dir: Option<PathBuf>,
    memory_store: Option<MemoryStore>,
    listen: SocketAddr,
    advertise: String,
    initial_members: BTreeMap<NodeId, String>,
    founding_terms: String,
    join: Vec<String>,
    support: Support,
    large_files_since: Option<u32>,
    client_address: Option<String>,
    timers: Timers,
    snapshot_every: u64,
    snapshot_every_bytes: u64,
    bytes_kept: u64,
    entries_kept: u64,
    propose_timeout: Duration,
    read_timeout: Duration,
    takeover_on_disconnect: bool,
}

impl<S: StateMachine> ReplicatedLog<S> {
    /// Superseded by [`ReplicatedLog::open`].
    pub async fn start(config: Config, seams: Seams, state_machine: S) -> Result<Self, StartError> {
        Self::open(config.current(), seams, state_machine).await
    }

    /// Superseded by [`ReplicaConfig::is_learner`].
    pub async fn start_as_learner(config: Config, seams: Seams, state_machine: S) -> Result<Self, StartError> {
        let mut config = config.current();
        config.is_learner = true;
        Self::open(config, seams, state_machine).await
    }
}
