//! What the core has last reported, also for the parts that have to be created before it.

use std::sync::{Arc, OnceLock};

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;

use super::Raft;
use crate::NodeId;
use crate::types::removed::Annotations;
use crate::types::type_config::{LogId, StoredMembership, TypeConfig};

/// The last entry that a member has acknowledged to the leader of a term.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Acknowledged {
    pub(crate) term: u64,
    pub(crate) entry: LogId,
}

/// Read-only, and empty until the core runs. Clones are the same view.
#[derive(Clone, Default)]
pub(crate) struct CoreView(Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>>);

impl CoreView {
    /// Called once, at the start.
    pub(crate) fn attach(&self, raft: &Raft) {
        self.0.get_or_init(|| raft.metrics());
    }

    /// The last one in the log, committed or not.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        let metrics = self.0.get();
        metrics
            .map(|it| Arc::clone(&it.borrow_watched().membership_config))
            .unwrap_or_default()
    }

    pub(crate) fn annotations(&self) -> Annotations {
        Annotations::of(self.membership().membership())
    }

    /// `None` unless this replica leads.
    pub(crate) fn acknowledged(&self, member: NodeId) -> Option<Acknowledged> {
        let metrics = self.0.get()?.borrow_watched();
        Some(Acknowledged {
            term: metrics.current_term,
            entry: (*metrics.replication.as_ref()?.get(&member)?)?,
        })
    }
}
