//! With TLS a follower keeps a spare connection to each agent, which becomes the link to that agent when it leads.
//! Every master also keeps the [names of the agents](super::agent_names) current.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use libprocess::Spares;
use master_core::Registry;
use master_core::command::UuidBytes;
use replicated_log::Role;
use seams::{Peek, PeekAndUpdate};
use tokio::time::timeout;

use crate::actor::Context;
use crate::actor::leader::LeaderView;

/// Between two looks at the agents of the registry.
const INTERVAL: Duration = Duration::from_secs(2);

/// So many agents that return between two looks are a wave, whose handshakes come first.
const WAVE_AGENTS: usize = 32;

/// What a follower sees of the agents.
#[derive(Default)]
struct Fleet {
    /// An agent has another one after each start.
    versions: BTreeMap<SocketAddrV4, Option<UuidBytes>>,
    /// How many have returned to the leader.
    back: usize,
}

impl Fleet {
    /// Without imported and restored agents that are not back: they may still belong to another cluster.
    fn of(registry: &Registry, limit: usize) -> Fleet {
        let agents = registry.agents().filter(|agent| !agent.is_awaited());
        let versions = agents.filter_map(|it| Some((it.pid.rsplit_once('@')?.1.parse().ok()?, it.resource_version)));
        let leadership = registry.leaderships().next_back();
        Fleet {
            versions: versions.take(limit).collect(),
            back: leadership.map_or(0, |it| it.recovery.agents.back as usize),
        }
    }

    fn has_wave_since(&self, before: &Fleet) -> bool {
        let started = self
            .versions
            .iter()
            .filter(|(address, version)| before.versions.get(address) != Some(version));
        started.count() + self.back.saturating_sub(before.back) >= WAVE_AGENTS
    }
}

/// Runs until it is aborted.
pub(crate) async fn keep(context: Arc<Context>) {
    if context.seams.network.tls_statistics().is_none() {
        return;
    }
    // Spares use the open files that a leader needs for its links: half as many as for incoming connections.
    let limit = context.config.max_connections / 2;
    let mut spares = Spares::new(&context.seams, 1);
    let mut fleet = Fleet::default();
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
                let listing = move || Fleet::of(&published.registry, limit);
                match context.seams.blocking.run(listing).await {
                    Ok(now) => {
                        if now.has_wave_since(&fleet) {
                            context.seams.network.postpone_spares(2 * INTERVAL);
                        }
                        spares.keep(now.versions.keys().copied().collect());
                        fleet = now;
                    }
                    Err(error) => tracing::warn!(%error, "cannot list the agents to keep spare connections to"),
                }
            }
        }
        // A change and the timeout both mean another look.
        drop(timeout(INTERVAL, leader.changed()).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_and_returns_to_a_new_leader_are_a_wave_when_they_are_many() {
        let fleet = |restarted: u16, back| {
            let agent = |port| {
                (
                    SocketAddrV4::new([10, 0, 0, 1].into(), port),
                    Some([u8::from(port < restarted); 16]),
                )
            };
            let versions = (0..1000).map(agent).collect();
            Fleet { versions, back }
        };
        assert!(fleet(0, 0).has_wave_since(&Fleet::default()));
        for (restarted, back, is_wave) in [(0, 0, false), (10, 510, false), (100, 500, true), (0, 600, true)] {
            assert_eq!(fleet(restarted, back).has_wave_since(&fleet(0, 500)), is_wave);
        }
    }
}
