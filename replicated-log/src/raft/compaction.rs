//! Keeps the log small in bytes. openraft counts entries; ours differ in size by a factor of many thousands, and all
//! of them are in memory too. A small state has a short log, because its snapshots are cheap to write and to send.

use std::sync::Arc;
use std::time::Duration;

use seams::Peek;
use tokio::sync::watch;

use super::Raft;
use crate::config::ReplicaConfig;
use crate::status::Status;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::SnapshotStore;
use crate::transport::{Lane, Transport};
use crate::types::ticks::Ticks;

/// Pause between two looks: a quarter second of full load is some ten MiB.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The log grows to so many times the last snapshot's size, which bounds the share of snapshots in all that is written.
const LOG_PER_SNAPSHOT: u64 = 4;
/// It grows at least to these bytes, and a half of them is kept behind a snapshot. A new leader has that for a member that lags.
const LOG_BYTES_MIN: u64 = 8 << 20;

/// A start replays commands several times more slowly than it reads a snapshot. So when the log has grown by less than these bytes
/// at each of so many looks, and there is time to spare, a snapshot is due after this part of the usual bytes.
const CALM_BYTES: u64 = 64 << 10;
const CALM_LOOKS: u32 = 8;
const CALM_PART: u64 = 8;

/// Asks for snapshots and purges for as long as this replica runs.
pub(crate) async fn run(
    config: Arc<ReplicaConfig>,
    raft: Raft,
    store: LogStore,
    snapshots: Arc<SnapshotStore>,
    transport: Transport,
    status: watch::Receiver<Status>,
    ticks: Ticks,
) {
    let mut asked_at = None;
    let mut purged_upto = 0;
    let (mut applied_before, mut calm_looks) = (None, 0);
    loop {
        ticks.tick(LOOK_EVERY).await;
        let now = status.peek().clone();
        release_purge(&config, &store, &transport, &now);
        let (snapshot, applied) = {
            let status = status.peek();
            (
                status.snapshot.map(|position| position.index),
                status.applied.map(|position| position.index),
            )
        };
        // One question per snapshot: while it is written the log keeps growing.
        let is_above = |bytes, index: Option<u64>| {
            let old_since = store.index_of_youngest(bytes);
            old_since.is_some_and(|first| index.is_none_or(|index| index + 1 < first))
        };
        let is_busy = is_above(CALM_BYTES, std::mem::replace(&mut applied_before, applied));
        calm_looks = if is_busy { 0 } else { CALM_LOOKS.min(calm_looks + 1) };
        let part = if calm_looks == CALM_LOOKS { CALM_PART } else { 1 };
        let log_bytes = LOG_BYTES_MIN.max(LOG_PER_SNAPSHOT * snapshots.current_bytes());
        let is_due = is_above(log_bytes.min(config.snapshot_every_bytes) / part, snapshot);
        if is_due && applied > snapshot && asked_at != Some(snapshot) {
            asked_at = Some(snapshot);
            if raft.trigger().snapshot().await.is_err() {
                return;
            }
        }
        // Only what a snapshot covers is purged.
        let before_youngest = |bytes| store.index_of_youngest(bytes)?.checked_sub(1);
        let mut upto = before_youngest(config.bytes_kept.min(log_bytes / 2));
        if let Some(slowest) = slowest_member(&now) {
            upto = upto.min(slowest.max(before_youngest(config.bytes_kept)));
        }
        let upto = upto.min(snapshot);
        if let Some(upto) = upto
            && upto > purged_upto
        {
            purged_upto = upto;
            if raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
        }
    }
}

/// The last entry of the member that lags most, if this replica leads others. It gets entries rather than a snapshot as long as
/// the limit allows.
fn slowest_member(status: &Status) -> Option<Option<u64>> {
    status.matched.values().min().copied().filter(|_| status.is_leader())
}

/// openraft purges nothing that a replication stream still needs, and a member with a full or hung disk keeps its stream for ever.
/// Closing the connection lets the purge proceed; the member gets a snapshot later.
fn release_purge(config: &ReplicaConfig, store: &LogStore, transport: &Transport, status: &Status) {
    let Some(snapshot) = status.snapshot.filter(|_| status.is_leader()) else {
        return;
    };
    let by_bytes = store.index_of_youngest(config.bytes_kept.saturating_mul(2));
    let by_count = snapshot
        .index
        .checked_sub(config.entries_kept.saturating_add(config.snapshot_every));
    let limit = by_bytes.min(Some(snapshot.index)).max(by_count);
    if status.purged.map(|purged| purged.index) >= limit {
        return;
    }
    for (member, _) in status.matched.iter().filter(|(_, matched)| **matched < limit) {
        if let Some(address) = transport.address_of(*member) {
            tracing::debug!(member, "closing the connection of a member that holds back the purge");
            transport.close(&address, Lane::Entries);
        }
    }
}
