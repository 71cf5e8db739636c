//! With TLS a follower keeps a spare connection to each agent, which becomes the link to that agent when it leads.
//! Every master also keeps the [names of the agents](super::agent_names) current.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use libprocess::Spares;
use master_core::Registry;
use replicated_log::Role;
use seams::{Peek, PeekAndUpdate};
use tokio::time::timeout;

use crate::actor::Context;
use crate::actor::leader::LeaderView;

/// Between two looks at the agents of the registry.
const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until it is aborted.
pub(crate) async fn keep(context: Arc<Context>) {
    if context.seams.network.tls_statistics().is_none() {
        return;
    }
    // Spares use the open files that a leader needs for its links: half as many as for incoming connections.
    let limit = context.config.max_connections / 2;
    let mut spares = Spares::new(&context.seams, 1);
    let mut leader = context.leader.subscribe();
    loop {
        let view = leader.peek_and_update().clone();
        let (published, network) = (context.published.load_full(), context.seams.network.clone());
        let naming = move || super::agent_names::declare_admitted(&*network, &published.registry);
        if let Err(error) = context.seams.blocking.run(naming).await {
            tracing::warn!(%error, "cannot list the names of the agents");
        }
        let is_learner = context.log.status().peek().role == Role::Learner;
        match view {
            // It cannot be elected.
            _ if is_learner => spares.keep(BTreeSet::new()),
            LeaderView::Here { .. } => spares.keep(BTreeSet::new()),
            LeaderView::Unknown => {}
            LeaderView::Elsewhere { .. } => {
                let published = context.published.load_full();
                let listing = move || addresses(&published.registry, limit);
                match context.seams.blocking.run(listing).await {
                    Ok(addresses) => spares.keep(addresses),
                    Err(error) => tracing::warn!(%error, "cannot list the agents to keep spare connections to"),
                }
            }
        }
        // A change and the timeout both mean another look.
        drop(timeout(INTERVAL, leader.changed()).await);
    }
}

/// Without imported and restored agents that are not back: they may still belong to another cluster.
fn addresses(registry: &Registry, limit: usize) -> BTreeSet<SocketAddrV4> {
    let agents = registry.agents().filter(|agent| !agent.is_awaited());
    let addresses = agents.filter_map(|agent| agent.pid.rsplit_once('@')?.1.parse().ok());
    addresses.take(limit).collect()
}
