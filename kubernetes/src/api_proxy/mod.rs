//! A stable address for API servers that fail and move. It forwards TCP, so TLS and authentication stay end to end.

mod health;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use seams::Recurring;
use seams::{BoxStream, Network, Peek, PeekAndUpdate, TokioNetwork};
use tokio::io::{AsyncWriteExt, copy, split};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::health::{Health, Table};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Further clients wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 4096;

/// Forwards each connection to one of `servers`, preferring those whose `/readyz` passes. Connections to a server that keeps
/// failing or is removed are closed once another one is ready. Returns when the sender of `servers` is dropped.
pub async fn serve(listener: TcpListener, servers: watch::Receiver<Vec<SocketAddr>>) {
    serve_as(listener, servers, Arc::new(|| None)).await;
}

/// Returns a client certificate and its key, as PEM. It is called again whenever a server has rejected a probe.
pub type ProbeIdentity = Arc<dyn Fn() -> Option<String> + Send + Sync>;

/// Like [`serve`], with probes that authenticate to servers which require it.
pub async fn serve_as(listener: TcpListener, servers: watch::Receiver<Vec<SocketAddr>>, identity: ProbeIdentity) {
    serve_with(listener, servers, PROBE_INTERVAL, identity).await;
}

pub(crate) async fn serve_with(
    listener: TcpListener,
    mut servers: watch::Receiver<Vec<SocketAddr>>,
    interval: Duration,
    identity: ProbeIdentity,
) {
    let table = watch::Sender::new(Table::new());
    let (mut probes, mut connections, mut trouble) = (BTreeMap::new(), JoinSet::new(), Recurring::default());
    servers.mark_changed();
    loop {
        tokio::select! {
            biased;
            changed = servers.changed() => {
                if changed.is_err() {
                    return;
                }
                let listed = servers.peek_and_update().clone();
                table.send_modify(|table| {
                    *table = listed.iter().map(|it| (*it, table.get(it).copied().unwrap_or(Health::Suspect))).collect();
                });
                probes.retain(|server, _| listed.contains(server));
                for server in listed {
                    let probe = health::follow(server, interval, table.clone(), Arc::clone(&identity));
                    probes.entry(server).or_insert_with(|| JoinSet::from_iter([probe]));
                }
            }
            Some(ended) = connections.join_next() => {
                if let Ok(Err(error)) = ended {
                    tracing::debug!(%error, "a connection to an API server failed");
                }
            }
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((client, _)) => drop(connections.spawn(forward(client, table.subscribe()))),
                Err(error) => {
                    if trouble.is_due(Instant::now()) {
                        tracing::warn!(%error, "cannot accept a connection for the API servers");
                    }
                    sleep(ACCEPT_RETRY).await;
                }
            },
        }
    }
}

async fn forward(mut client: TcpStream, mut table: watch::Receiver<Table>) -> io::Result<()> {
    let candidates = table.peek().clone();
    let (address, server) = connect(candidates).await?;
    client.set_nodelay(true)?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), split(server));
    let requests = async {
        copy(&mut from_client, &mut to_server).await?;
        to_server.shutdown().await
    };
    // A watch on a dead or partitioned server would stay silent. But if all fail, they may only be overloaded.
    let is_abandoned = |table: &Table| {
        table.get(&address).is_none_or(|it| *it == Health::Failed) && table.values().any(|it| *it == Health::Ready)
    };
    tokio::select! {
        Err(error) = requests => Err(error),
        // The server closes idle connections, which also frees those of clients that have vanished.
        responses = copy(&mut from_server, &mut to_client) => responses.map(drop),
        _ = table.wait_for(is_abandoned) => Ok(()),
    }
}

async fn connect(table: Table) -> io::Result<(SocketAddr, BoxStream)> {
    let (mut candidates, shuffle) = (Vec::from_iter(table), RandomState::new());
    candidates.sort_by_key(|(address, health)| (*health, shuffle.hash_one(address)));
    let mut failure = io::Error::other("no API server is known");
    for (address, _) in candidates {
        match timeout(CONNECT_TIMEOUT, TokioNetwork.connect(&address.to_string())).await {
            Ok(Ok(stream)) => return Ok((address, stream)),
            Ok(Err(error)) => failure = error,
            Err(elapsed) => failure = elapsed.into(),
        }
    }
    Err(failure)
}
