//! Tests what openraft does with a snapshot from the leader.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;

use super::{SnapshotData, SnapshotStore};
use crate::fixture;
use crate::raft::Raft;
use crate::storage::log_store::delayed::Delay;
use crate::types::type_config::{Snapshot, SnapshotMeta, StoredMembership, log_id, vote};

/// A follower whose log reaches to entry 4, of which nothing is known to be committed.
async fn follower(delay: &Delay) -> (Raft, Arc<SnapshotStore>) {
    let (raft, snapshots) = fixture::replica(delay).await;
    let others = (1..=4).map(|index| fixture::entry(index, EntryPayload::Blank));
    let sent = fixture::append(std::iter::once(fixture::members()).chain(others).collect(), None);
    raft.append_entries(sent).await.unwrap().unwrap();
    (raft, snapshots)
}

fn snapshot(snapshots: &SnapshotStore, last: u64) -> Snapshot<SnapshotData> {
    let members = fixture::members();
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(1, last)),
        last_membership: StoredMembership::new(Some(members.log_id), members.get_membership().unwrap()),
    };
    let snapshot = SnapshotData {
        image: snapshots
            .write(&meta, &Default::default(), &(), |(), _| Ok(()))
            .unwrap(),
        view: Some(Arc::new(())),
    };
    openraft::Snapshot { meta, snapshot }
}

/// Appends and commits an entry after `last`, and waits until it is applied.
async fn continues_after(raft: &Raft, last: u64) {
    let next = fixture::entry(last + 1, EntryPayload::Blank);
    let mut request = fixture::append(vec![next], Some(log_id(1, last)));
    request.leader_commit = Some(log_id(1, last + 1));
    raft.append_entries(request).await.unwrap().unwrap();
    let wait = raft.wait(Some(Duration::from_secs(30)));
    wait.applied_index(Some(last + 1), "it is applied").await.unwrap();
}

/// The leader sends a snapshot that ends inside the log if it has purged entries whose acknowledgement was lost.
#[tokio::test]
async fn a_snapshot_never_shortens_the_log() {
    for last in [3, 4, 7] {
        let (raft, snapshots) = follower(&Delay::default()).await;
        let installed = raft.install_full_snapshot(vote(1, 1, true), snapshot(&snapshots, last));
        installed.await.unwrap();
        continues_after(&raft, last.max(4)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_waits_for_the_disk_is_not_overtaken_by_an_apply() {
    let delay = Delay::default();
    let (raft, snapshots) = follower(&delay).await;
    delay.hold();
    // A new leader's heartbeat blocks openraft's queue until the append before it is durable.
    let append = fixture::append(vec![fixture::entry(5, EntryPayload::Blank)], Some(log_id(1, 4)));
    let mut heartbeat = fixture::append(Vec::new(), Some(log_id(1, 5)));
    heartbeat.vote = vote(2, 3, true);
    // The clock is paused, so it advances only when openraft has done all that it can.
    let after = |steps| tokio::time::sleep(Duration::from_secs(steps));
    let (appended, confirmed, installed, ()) = tokio::join!(
        raft.append_entries(append),
        after(1).then(|()| raft.append_entries(heartbeat)),
        after(2).then(|()| raft.install_full_snapshot(vote(2, 3, true), snapshot(&snapshots, 9))),
        after(3).map(|()| delay.release_reversed()),
    );
    appended.unwrap().unwrap();
    confirmed.unwrap().unwrap();
    installed.unwrap();
    let wait = raft.wait(Some(Duration::from_secs(30)));
    wait.applied_index(Some(9), "it is installed").await.unwrap();
}
