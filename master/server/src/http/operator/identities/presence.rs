//! Whether the holder of an identity is still at its address.
//!
//! The registry cannot say so: after a restore or during an outage, it keeps an agent that has vanished without a time limit.
//! So the leader watches an agent for as long as somebody keeps asking.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use enrollment::{Identity, SECOND};
use master_core::AgentId;
use seams::Peek;
use tokio::time::{Instant, timeout};

use super::Handler;
use crate::actor;
use crate::security::identities::{Failure, address_of};

/// Longer than a restart of an agent, or its return after a failover.
const ABSENCE: Duration = Duration::from_secs(30);
/// A longer pause between two requests begins the watch again, because nobody has pinged the agent.
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// For a new agent to register.
const REGISTRATION_GRACE: u64 = 60 * SECOND;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Present,
    Undecided,
    Absent,
}

/// Who wants to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Asker {
    /// Another machine, for the address.
    Stranger,
    /// The holder of the identity or of its data, at another address. It may be a clone.
    Holder,
    /// One that may have the address anyway, and is only kept from a mistake.
    Owner,
}

/// When each watch has begun, and when it was last asked about. At most three for each identity.
#[derive(Debug, Default)]
pub(super) struct Watches(Mutex<BTreeMap<(String, Asker), (Instant, Instant)>>);

impl Watches {
    fn all(&self) -> MutexGuard<'_, BTreeMap<(String, Asker), (Instant, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when it has begun.
    fn watch(&self, identity: &Identity, asker: Asker) -> Instant {
        let (now, mut all) = (Instant::now(), self.all());
        all.retain(|_, (_, asked)| now - *asked <= PAUSE_MAX);
        let (began, asked) = all.entry((identity.id.clone(), asker)).or_insert((now, now));
        *asked = now;
        *began
    }

    fn end(&self, identity: &Identity, asker: Asker) {
        self.all().remove(&(identity.id.clone(), asker));
    }

    /// An agent that cannot register is alive all the same.
    pub(super) fn note_refresh(&self, identity: &Identity) {
        self.end(identity, Asker::Stranger);
    }
}

impl Handler<'_> {
    /// Of an agent, or of a master that is not a member yet.
    pub(super) async fn presence(&self, holder: &Identity, asker: Asker) -> Result<Presence, Failure> {
        let published = self.context.published.load_full();
        let (registry, watches) = (&published.registry, &self.limits.watches);
        let admitted = registry.agents().filter(|it| address_of(it) == holder.address);
        let admitted = Vec::from_iter(admitted.map(|it| it.id.clone()));
        let is_new = registry.enrollment().placement(holder).arrived_at.abs_diff(self.now()) < REGISTRATION_GRACE;
        // An unreachable agent has had its time.
        let is_expected = asker != Asker::Owner && (is_new || !admitted.is_empty());
        let since = watches.watch(holder, asker);
        Ok(match self.probe(admitted, since).await? {
            Some(true) => {
                watches.end(holder, asker);
                Presence::Present
            }
            None if !is_expected => Presence::Absent,
            _ if since.elapsed() >= ABSENCE => Presence::Absent,
            _ => Presence::Undecided,
        })
    }

    /// Pings agents. `None` if none is connected, and otherwise whether one has been heard since that moment.
    pub(super) async fn probe(&self, ids: Vec<AgentId>, since: Instant) -> Result<Option<bool>, Failure> {
        let heard = actor::ask(self.context, move |leadership| {
            let handler = leadership.registration();
            ids.iter().filter_map(|id| handler.probe(id, since)).max()
        });
        heard
            .await
            .ok_or_else(|| Failure::Unavailable("the leader is changing".to_owned()))
    }

    /// Whether a member responds at its Raft address. The leader's last contact may be older than its stop.
    pub(super) async fn is_running(&self, node_id: u64) -> bool {
        let status = self.context.log.status().peek().clone();
        let Some(address) = status.address_of(node_id).filter(|_| !status.silent.contains(&node_id)) else {
            return false;
        };
        let network = &self.context.seams.network;
        let network = network.unencrypted().unwrap_or_else(|| network.clone());
        matches!(timeout(CONNECT_TIMEOUT, network.connect(address)).await, Ok(Ok(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_watch_lasts_while_it_is_asked_about_and_a_refresh_ends_only_a_strangers() {
        let (watches, agent, began) = (Watches::default(), Identity::default(), Instant::now());
        for _ in 0..3 {
            assert_eq!(
                [Asker::Stranger, Asker::Holder].map(|it| watches.watch(&agent, it)),
                [began; 2]
            );
            tokio::time::advance(PAUSE_MAX).await;
        }
        watches.note_refresh(&agent);
        assert_eq!(watches.watch(&agent, Asker::Stranger), Instant::now());
        assert_eq!(watches.watch(&agent, Asker::Holder), began);
        tokio::time::advance(2 * PAUSE_MAX).await;
        assert_eq!(watches.watch(&agent, Asker::Holder), Instant::now());
        assert_eq!(watches.all().len(), 1);
    }
}
