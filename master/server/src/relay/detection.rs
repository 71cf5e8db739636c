//! `--relay_zk_port`: a read-only ZooKeeper port whose leader node names this relay.

use std::net::SocketAddr;
use std::sync::Arc;

use detection::{Announcement, Limits, Server, Serving, Tree, ZnodePath};
use proto::v1::MasterInfo;
use seams::Seams;
use tokio::sync::watch;

use crate::config::MasterConfig;
use crate::master::StartError;

/// Only frameworks connect here.
const LIMITS: Limits = Limits {
    sessions_max: 512,
    watches_per_session_max: 64,
};

#[derive(Debug)]
pub(super) struct DetectionPort {
    _server: Server,
    serving: watch::Sender<Serving>,
    directory: ZnodePath,
    published: Option<u64>,
}

impl DetectionPort {
    pub(super) async fn open(
        config: &MasterConfig,
        port: u16,
        path: &ZnodePath,
        seams: &Seams,
    ) -> Result<Self, StartError> {
        let address = SocketAddr::new(config.ip.into(), port);
        let serving = watch::Sender::new(Serving::default());
        let server = Server::start(seams.clone(), address, LIMITS, serving.subscribe()).await;
        Ok(DetectionPort {
            _server: server.map_err(|source| StartError::Listen { address, source })?,
            serving,
            directory: path.clone(),
            published: None,
        })
    }

    /// Clients take the node of another generation for a new master, and subscribe again.
    pub(super) fn publish(&mut self, generation: u64, info: &MasterInfo, now_micros: u64) {
        if self.published.replace(generation) == Some(generation) {
            return;
        }
        let announcement = Announcement {
            term: generation,
            node_id: 0,
            announced_ms: (now_micros / 1_000).cast_signed(),
            data: proto::json::to_vec(info).into(),
        };
        let tree = Some(Arc::new(Tree::new(&self.directory, announcement)));
        self.serving.send_replace(Serving { tree, leads: false });
    }

    /// Closes all sessions, so that clients try another relay. Returns whether a node was published.
    pub(super) fn withdraw(&mut self) -> bool {
        let was_published = self.published.take().is_some();
        if was_published {
            self.serving.send_replace(Serving::default());
        }
        was_published
    }
}
