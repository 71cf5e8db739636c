//! `--relay_zk_port`: a ZooKeeper port whose leader node names this relay. It is read-only, except with `--relay_zk_store`
//! and for the clients of `--relay_local`.

use std::net::SocketAddr;
use std::sync::Arc;

use proto::v1::MasterInfo;
use seams::{BoxStream, Seams};
use tokio::sync::watch;
use zookeeper_protocol::ZnodePath;
use zookeeper_server::Store;
use zookeeper_server::{Announcement, Delegate, Limits, Server, Serving, Tree};

use super::{PlainAccess, PlainPolicy};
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
    store: Option<Store>,
}

#[derive(Debug)]
struct ToStore {
    store: Option<Store>,
    policy: PlainPolicy,
    serves_all: bool,
}

impl Delegate for ToStore {
    fn take(&self, stream: BoxStream, peer: SocketAddr) -> Option<BoxStream> {
        let Some(store) = &self.store else { return Some(stream) };
        match self.policy.access(peer) {
            PlainAccess::AsConfigured if !self.serves_all => return Some(stream),
            PlainAccess::AsConfigured => store.accept_relayed(stream, peer, None),
            PlainAccess::Local(tenant) => store.accept_relayed(stream, peer, Some(tenant)),
            PlainAccess::Closed => {}
        }
        None
    }

    fn remedy(&self) -> &'static str {
        "start this relay with --relay_zk_store"
    }
}

impl DetectionPort {
    pub(super) async fn open(
        config: &MasterConfig,
        port: u16,
        path: &ZnodePath,
        seams: &Seams,
        store: Option<Store>,
    ) -> Result<Self, StartError> {
        let address = SocketAddr::new(config.ip.into(), port);
        let serving = watch::Sender::new(Serving::default());
        let delegate = ToStore {
            store: store.clone(),
            policy: PlainPolicy::new(config, port),
            serves_all: config.relay.as_ref().is_some_and(|it| it.serves_store),
        };
        let starting = Server::start(
            seams.clone(),
            address,
            LIMITS,
            serving.subscribe(),
            Some(Arc::new(delegate)),
        );
        // The store's clients must not take the master's threads.
        let server = match config
            .detection
            .as_ref()
            .and_then(|it| it.runtime.as_ref())
            .filter(|_| store.is_some())
        {
            Some(runtime) => runtime.spawn(starting).await.map_err(std::io::Error::other).flatten(),
            None => starting.await,
        };
        Ok(DetectionPort {
            _server: server.map_err(|source| StartError::Listen { address, source })?,
            serving,
            directory: path.clone(),
            published: None,
            store,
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
        self.serve(Some(Arc::new(Tree::new(&self.directory, announcement))));
    }

    fn serve(&self, tree: Option<Arc<Tree>>) {
        if let Some(store) = &self.store {
            store.set_relay(tree.clone());
        }
        self.serving.send_replace(Serving { tree, leads: false });
    }

    /// Closes all sessions, so that clients try another relay. Returns whether a node was published.
    pub(super) fn withdraw(&mut self) -> bool {
        let was_published = self.published.take().is_some();
        if was_published {
            self.serve(None);
        }
        was_published
    }
}
