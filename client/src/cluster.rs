//! What all clients of one [`MasterList`](crate::MasterList) know of their cluster, and the path to its masters.

use std::sync::{Mutex, MutexGuard, PoisonError};

use seams::Peek;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::membership::{Membership, Origin, Statement};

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
}

impl Cluster {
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
    pub(crate) fn accept(&self, statement: Statement, endpoint: &str, origin: Origin) -> Result<(), String> {
        let mut outcome = Ok(());
        self.membership.send_if_modified(|membership| {
            let former = membership.clone();
            outcome = membership.accept(statement, endpoint, origin);
            *membership != former
        });
        outcome
    }
}
