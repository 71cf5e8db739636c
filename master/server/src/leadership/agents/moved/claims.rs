//! Agent processes that wait to reregister under an id that was last used at another address.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use libprocess::Upid;
use master_core::ids::AgentId;
use tokio::time::Instant;

/// A claim that is not repeated for this long is forgotten. Agents retry at least once a minute.
const LIFETIME: Duration = Duration::from_secs(150);

#[derive(Debug)]
struct Waiting {
    /// The resource version, which differs for each process.
    process: Option<Bytes>,
    since: Instant,
    repeated_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Claims {
    by_id: BTreeMap<AgentId, BTreeMap<Upid, Waiting>>,
    swept_at: Option<Instant>,
}

impl Claims {
    /// Notes a claim, and returns since when this process has made it. `None` the first time.
    pub(crate) fn note(&mut self, id: &AgentId, from: &Upid, process: Option<Bytes>, now: Instant) -> Option<Instant> {
        self.sweep(now);
        let claims = self.by_id.entry(id.clone()).or_default();
        let since = claims.get(from).filter(|it| it.process == process).map(|it| it.since);
        let waiting = Waiting {
            process,
            since: since.unwrap_or(now),
            repeated_at: now,
        };
        claims.insert(from.clone(), waiting);
        since
    }

    /// The next claim from this address counts as its first.
    pub(crate) fn forget(&mut self, id: &AgentId, from: &Upid) {
        if let Some(claims) = self.by_id.get_mut(id) {
            claims.remove(from);
        }
    }

    pub(crate) fn claimants(&self, id: &AgentId) -> impl Iterator<Item = &Upid> {
        self.by_id.get(id).into_iter().flat_map(BTreeMap::keys)
    }

    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_some_and(|at| now < at + LIFETIME) {
            return;
        }
        self.swept_at = Some(now);
        self.by_id.retain(|_, claims| {
            claims.retain(|_, claim| now < claim.repeated_at + LIFETIME);
            !claims.is_empty()
        });
    }
}
