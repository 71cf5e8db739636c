//! What a replica does with a snapshot that has come from the leader.

use openraft::raft::{AppendEntriesRequest, SnapshotResponse};

use super::SnapshotData;
use crate::log::Raft;
use crate::type_config::{Snapshot, TypeConfig, Vote};

/// Lets openraft take the snapshot over, unless the log has all of it. That happens when the leader has purged what it
/// had sent, but never heard that it arrived.
///
/// First openraft is told, as by any leader's message, that the snapshot's last entry is committed. If the log has that
/// entry, openraft knows afterwards that it needs no snapshot. Without this it would install one that ends before its
/// log does, and count the log as shorter than it is: its assertions forbid that (`IOProgress::submit` in
/// 0.10.0-alpha.37).
///
/// # Errors
/// openraft has stopped.
pub(crate) async fn install(
    raft: &Raft,
    vote: Vote,
    snapshot: Snapshot<SnapshotData>,
) -> Result<SnapshotResponse<TypeConfig>, openraft::errors::Fatal<TypeConfig>> {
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

#[cfg(test)]
mod tests {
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
        install(&raft, vote(1, 1, true), snapshot).await.unwrap();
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
    async fn a_snapshot_is_installed_only_if_the_log_lacks_its_end() {
        assert_eq!(after_snapshot_up_to(3).await, (Some(4), Some(3), false));
        assert_eq!(after_snapshot_up_to(4).await, (Some(4), Some(4), false));
        assert_eq!(after_snapshot_up_to(7).await, (Some(7), Some(7), true));
    }
}
