//! The node's local address for the API servers.
//!
//! Their list has two sources: the framework, which needs the masters, and the ConfigMap, which needs one known server.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use kubernetes_api::NodesConfig;
use seams::Recurring;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::api_proxy;
use crate::kubelet_mode::node::services::{CERTIFICATE, home};
use crate::kubelet_mode::nodes_config;

const PORT: u16 = 6445;
/// Longer than a manager's, because every node probes every server.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
const WATCH_RETRY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct ApiAccess {
    workers: JoinSet<()>,
    servers: watch::Sender<Vec<SocketAddr>>,
    updates: Option<mpsc::Receiver<NodesConfig>>,
}

impl ApiAccess {
    /// Forwards to the servers of `config`. It takes from the ConfigMap what a running node can change.
    pub(crate) fn keep(&mut self, config: &mut NodesConfig, has_joined: bool) -> io::Result<()> {
        if let Some(Ok(newer)) = self.updates.as_mut().map(mpsc::Receiver::try_recv) {
            (config.api_servers, config.signs_kubelets) = (newer.api_servers, newer.signs_kubelets);
        }
        let servers = &config.api_servers;
        self.servers
            .send_if_modified(|known| std::mem::replace(known, servers.clone()) != *servers);
        if self.servers.is_closed() {
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, PORT))
                .map_err(|error| io::Error::other(format!("the node needs port {PORT} to reach the API: {error}")))?;
            listener.set_nonblocking(true)?;
            let listener = TcpListener::from_std(listener)?;
            self.workers.spawn(api_proxy::serve_with(
                listener,
                self.servers.subscribe(),
                PROBE_INTERVAL,
                // There is none until the kubelet has joined.
                Arc::new(|| std::fs::read_to_string(home(CERTIFICATE)).ok()),
            ));
        }
        if has_joined && self.updates.is_none() {
            let (sender, updates) = mpsc::channel(1);
            self.workers.spawn(keep_watching(sender));
            self.updates = Some(updates);
        }
        Ok(())
    }
}

async fn keep_watching(updates: mpsc::Sender<NodesConfig>) {
    let mut trouble = Recurring::default();
    loop {
        if let Err(error) = follow(&updates).await
            && trouble.is_due(Instant::now())
        {
            tracing::warn!(%error, "cannot watch the list of API servers; retrying");
        }
        sleep(WATCH_RETRY).await;
    }
}

/// Ends at the first error, so that the next attempt uses the kubelet's newest certificate.
async fn follow(updates: &mpsc::Sender<NodesConfig>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let mut versions = nodes_config::watch(&crate::connect(Some(&home("kubeconfig")), false).await?);
    while let Some((config, _)) = versions.try_next().await? {
        updates.send(config).await?;
    }
    Ok(())
}
