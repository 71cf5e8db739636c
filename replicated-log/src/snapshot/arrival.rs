//! What a replica does with a snapshot that has come from the leader.

use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, SnapshotResponse};
use tokio::sync::{OwnedRwLockReadGuard, RwLock};

use super::SnapshotData;
use crate::log::Raft;
use crate::type_config::{Snapshot, TypeConfig, Vote};

/// Keeps appends out of openraft while it takes a snapshot over.
///
/// An append can block openraft's queue of commands until the disk has flushed. In 0.10.0-alpha.37 a snapshot that is accepted
/// meanwhile is overtaken by the apply of entries that it has already dropped, and the core panics.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppendGate(Arc<RwLock<()>>);

impl AppendGate {
    /// To be held until an append is in openraft's queue.
    pub(crate) async fn pass(&self) -> OwnedRwLockReadGuard<()> {
        Arc::clone(&self.0).read_owned().await
    }

    /// The same for each append of a stream: openraft asks for the next one when it has queued the last.
    pub(crate) fn admit<S: Stream<Item: Send> + Send>(
        &self,
        appends: S,
    ) -> impl Stream<Item = S::Item> + Send + use<S> {
        let state = (Box::pin(appends), self.clone(), None);
        futures_util::stream::unfold(state, |(mut appends, gate, pass)| async move {
            drop(pass);
            let append = appends.next().await?;
            let pass = Some(gate.pass().await);
            Some((append, (appends, gate, pass)))
        })
    }

    /// Lets openraft take the snapshot over, unless the log has all of it. That happens when the leader has purged what it
    /// had sent, but never heard that it arrived.
    ///
    /// First openraft is told, as by any leader's message, that the snapshot's last entry is committed. If the log has that
    /// entry, openraft knows afterwards that it needs no snapshot. Without this it would install one that ends before its
    /// log does, and count the log as shorter than it is: its assertions forbid that (`IOProgress::submit` in
    /// 0.10.0-alpha.37). The answer also shows that its queue is no longer blocked.
    ///
    /// # Errors
    /// openraft has stopped.
    pub(crate) async fn install(
        &self,
        raft: &Raft,
        vote: Vote,
        snapshot: Snapshot<SnapshotData>,
    ) -> Result<SnapshotResponse<TypeConfig>, openraft::errors::Fatal<TypeConfig>> {
        let _closed = self.0.write().await;
        let last = snapshot.meta.last_log_id;
        let committed = AppendEntriesRequest {
            vote,
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: last,
        };
        // Whatever it answers, also that there is a newer leader, it answers to the snapshot, too.
        raft.append_entries(committed).await.map_err(|error| match error {
            openraft::errors::RaftError::Fatal(fatal) => fatal,
            openraft::errors::RaftError::APIError(never) => match never {},
        })?;
        raft.install_full_snapshot(vote, snapshot).await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};
    use openraft::EntryPayload;
    use openraft::async_runtime::watch::WatchReceiver;
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::fixture;
    use crate::type_config::{SnapshotMeta, StoredMembership, log_id, vote};

    /// The log reaches to entry 4, and nothing is known to be committed, when a snapshot up to `last` comes. Returns how far the
    /// log reaches then, what is applied, and whether the snapshot was kept.
    async fn after_snapshot_up_to(last: u64) -> (Option<u64>, Option<u64>, bool) {
        let (raft, snapshots) = fixture::replica(&Default::default()).await;
        let members = fixture::members();
        let meta = SnapshotMeta {
            last_log_id: Some(log_id(1, last)),
            last_membership: StoredMembership::new(Some(members.log_id), members.get_membership().unwrap()),
        };
        let others = (1..=4).map(|index| fixture::entry(index, EntryPayload::Blank));
        let sent = fixture::append(std::iter::once(members).chain(others).collect(), None);
        raft.append_entries(sent).await.unwrap();
        let image = snapshots.write(&meta, &(), |(), _| Ok(())).unwrap();
        let snapshot = openraft::Snapshot {
            meta,
            snapshot: SnapshotData {
                image,
                view: Some(std::sync::Arc::new(())),
            },
        };
        AppendGate::default()
            .install(&raft, vote(1, 1, true), snapshot)
            .await
            .unwrap();
        let metrics = raft
            .wait(Some(std::time::Duration::from_secs(30)))
            .metrics(|metrics| metrics.last_applied == Some(log_id(1, last)), "it is applied")
            .await
            .unwrap();
        assert!(raft.metrics().borrow_watched().running_state.is_ok());
        raft.shutdown().await.unwrap();
        let applied = metrics.last_applied.map(|log_id| log_id.index);
        (metrics.last_log_index, applied, snapshots.current().is_some())
    }

    #[tokio::test]
    async fn appends_and_a_snapshot_never_enter_openraft_together() {
        let gate = AppendGate::default();
        let mut appends = std::pin::pin!(gate.admit(stream::iter([1, 2]).chain(stream::pending())));
        let installing = gate.0.write().await;
        assert_eq!(appends.next().now_or_never(), None);
        drop(installing);
        for append in [1, 2] {
            assert_eq!(appends.next().await, Some(append));
            assert!(gate.0.try_write().is_err(), "openraft may not have queued it yet");
        }
        assert_eq!(appends.next().now_or_never(), None);
        assert!(gate.0.try_write().is_ok(), "an idle stream keeps no snapshot out");
    }

    #[tokio::test]
    async fn a_snapshot_is_installed_only_if_the_log_lacks_its_end() {
        assert_eq!(after_snapshot_up_to(3).await, (Some(4), Some(3), false));
        assert_eq!(after_snapshot_up_to(4).await, (Some(4), Some(4), false));
        assert_eq!(after_snapshot_up_to(7).await, (Some(7), Some(7), true));
    }
}
