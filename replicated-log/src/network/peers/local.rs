//! This replica's own state, for the parts that are created before its Raft core.

use std::sync::Arc;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use seams::Peek;
use tokio::sync::watch;

use super::Peers;
use crate::NodeId;
use crate::integrity::reverts::Acknowledged;
use crate::log::Raft;
use crate::status::Status;
use crate::types::history::History;
use crate::types::removed::Annotations;
use crate::types::type_config::{StoredMembership, TypeConfig};

pub(super) struct Watches {
    status: watch::Receiver<Status>,
    metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
}

impl Peers {
    /// Called once, at the start.
    pub(crate) fn watch_replica(&self, raft: &Raft, status: watch::Receiver<Status>) {
        let metrics = raft.metrics();
        self.0.local.get_or_init(|| Watches { status, metrics });
    }

    pub(crate) fn status(&self) -> Status {
        self.0
            .local
            .get()
            .map(|local| local.status.peek().clone())
            .unwrap_or_default()
    }

    /// Where the membership has a member.
    pub(crate) fn listed(&self, node_id: NodeId) -> Option<String> {
        self.0.local.get()?.status.peek().address_of(node_id).map(str::to_owned)
    }

    /// The last one in the log, committed or not.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        let read = |local: &Watches| Arc::clone(&local.metrics.borrow_watched().membership_config);
        self.0.local.get().map(read).unwrap_or_default()
    }

    pub(crate) fn annotations(&self) -> Annotations {
        Annotations::of(self.membership().membership())
    }

    /// `None` unless this replica leads.
    pub(crate) fn acknowledged(&self, member: NodeId) -> Option<Acknowledged> {
        let metrics = self.0.local.get()?.metrics.borrow_watched();
        Some(Acknowledged {
            term: metrics.current_term,
            entry: (*metrics.replication.as_ref()?.get(&member)?)?,
        })
    }

    /// Up to the end of the log.
    pub(crate) fn history_since(&self, index: u64) -> History {
        let applied = self.guard().hashes().history().since(index);
        self.store().extend_history(applied)
    }

    /// Adds an automatic action of this member to what `mesoraft autopilot` shows.
    pub(crate) fn record_action(&self, action: &str, reason: &str) {
        let now = self.seams().clock.now_micros();
        self.controls()
            .update(|controls| controls.record(now, self.node_id(), action, reason));
    }
}
