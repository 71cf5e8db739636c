//! What all clients of one [`MasterList`](crate::MasterList) know of their cluster, and the path to its masters.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use seams::Peek;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::membership::{Membership, Origin, Statement, Stranger};

/// How long the cluster must be without a leader before its restore is followed. Longer than a failover, or a restart of a
/// single master.
const RESTORE_DELAY: Duration = Duration::from_secs(10);
/// A restore that has not been seen for so long starts that time again, because nobody may have asked meanwhile.
const SIGHTING_EXPIRY: Duration = Duration::from_secs(10);

/// How requests reach the masters.
#[derive(Debug, Default)]
pub(crate) enum Path {
    /// Directly, as far as is known.
    #[default]
    Untested,
    /// A master has responded at its own address. This is final, because an outage later says nothing about the path.
    Direct,
    /// Through a load balancer or a tunnel, and whichever master is behind it.
    Gateway {
        address: String,
        /// It may not be in the list of voters yet.
        leader: String,
        /// When the direct path has last failed.
        tested: Instant,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) membership: watch::Sender<Membership>,
    path: Mutex<Path>,
    /// In place of [`RESTORE_DELAY`].
    restore_delay: Option<Duration>,
    /// When a restore has first and last responded since this cluster has.
    restore_seen: Mutex<Option<(Instant, Instant)>>,
    /// Why the last master that named a leader was ignored.
    ignored: Mutex<Option<String>>,
}

impl Cluster {
    pub(crate) fn of(lineage: &[String], restore_delay: Option<Duration>) -> Cluster {
        Cluster {
            membership: watch::Sender::new(Membership::of(lineage)),
            restore_delay,
            ..Cluster::default()
        }
    }

    pub(crate) fn id(&self) -> Option<String> {
        self.membership.peek().cluster_id().map(str::to_owned)
    }

    pub(crate) fn path(&self) -> MutexGuard<'_, Path> {
        self.path.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_gateway(&self) -> bool {
        matches!(*self.path(), Path::Gateway { .. })
    }

    /// Where a request for `master` has to be sent instead.
    pub(crate) fn gateway_to(&self, master: &str) -> Option<String> {
        let Path::Gateway { address, leader, .. } = &*self.path() else {
            return None;
        };
        let is_master = master == leader || self.membership.peek().voters().any(|it| it.is_at(master));
        is_master.then(|| address.clone())
    }

    /// See [`Membership::accept`].
    pub(crate) fn accept(&self, statement: Statement, endpoint: &str, origin: Origin) -> Result<(), Stranger> {
        let mut seen = self.restore_seen.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let since = seen
            .filter(|(_, last)| now - *last < SIGHTING_EXPIRY)
            .map_or(now, |(first, _)| first);
        let is_lost = now - since >= self.restore_delay.unwrap_or(RESTORE_DELAY);
        let mut outcome = Ok(());
        self.membership.send_if_modified(|membership| {
            let former = membership.clone();
            outcome = membership.accept(statement, endpoint, origin, is_lost);
            *membership != former
        });
        match outcome {
            Ok(()) => *seen = None,
            Err(Stranger::Restore { .. }) => *seen = Some((since, now)),
            Err(_) => {}
        }
        *self.ignored() = outcome.as_ref().err().map(|reason| format!("{endpoint} {reason}"));
        outcome
    }

    pub(crate) fn ignored(&self) -> MutexGuard<'_, Option<String>> {
        self.ignored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_restore_is_followed_only_after_an_uninterrupted_time_without_a_leader() {
        let cluster = Cluster::of(&["a".into()], None);
        let follows = async |lineage, seconds| {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let statement = Statement::parse(lineage, "");
            cluster.accept(statement, "m:5050", Origin::Configured).is_ok()
        };
        for (lineage, seconds, expected) in [
            ("b a", 0, false),
            ("b a", 6, false),
            ("a", 1, true),
            ("b a", 6, false),
            ("b a", 3600, false),
            ("b a", 6, false),
            ("b a", 6, true),
            ("a", 0, false),
        ] {
            assert_eq!(follows(lineage, seconds).await, expected, "{lineage} after {seconds} s");
        }
    }
}
