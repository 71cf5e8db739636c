//! Reads a running replica's files from the device, and rewrites damaged ones from memory, which is checked first.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::memory;
use crate::network::server::Context;
use crate::status::counters::Event;
use crate::storage::directory::{Directory, LOG, SNAPSHOTS, if_present};
use crate::storage::log_store::{OpenError, checkpoint};
use crate::storage::staging::{self, PastRepairs};

/// A start reads everything too.
const INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// The least time between two scrubs. It doubles while they fail.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);
const BYTES_PER_SECOND: u32 = 32 << 20;
const CHUNK_BYTES: usize = 1 << 20;
/// Below the data directory.
const SCRATCH: &str = "scrub";
const SNAPSHOT_POLL: Duration = Duration::from_millis(50);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
enum Part {
    Snapshot,
    Log,
}

pub(crate) async fn run(context: Context) {
    loop {
        // Both a request and the timeout start a scrub.
        drop(timeout(INTERVAL, context.peers.guard().scrub_requests.notified()).await);
        let mut pause = PAUSE_MIN;
        while scrub(&context).await.is_err() {
            let was_paused = context.peers.controls().allows_repair().is_err();
            let mut controls = context.peers.controls().watch();
            // The autopilot may have been resumed. The timeout is a reason to retry too.
            drop(timeout(pause, controls.wait_for(|controls| was_paused && !controls.is_paused())).await);
            pause = PAUSE_MAX.min(2 * pause);
        }
        sleep(PAUSE_MIN).await;
    }
}

/// Returns the damage that was repaired. An error stays in this replica's health until a scrub succeeds.
pub(crate) async fn scrub(context: &Context) -> Result<Vec<String>, String> {
    let (guard, node_id) = (context.peers.guard(), context.config.node_id);
    let _alone = guard.scrubbing.lock().await;
    let memory = match memory::verify(context).await {
        Err(error) if context.snapshots.has_damaged_state() => return Err(error.to_string()),
        Err(error) => Err(format!("cannot check the state: {error}")),
        Ok(()) => Ok(None),
    };
    let snapshot = scrub_part(context, Part::Snapshot).await;
    guard.state().is_snapshot_suspect = snapshot.is_err();
    let outcomes = [snapshot, scrub_part(context, Part::Log).await, memory];
    let outcome = outcomes
        .into_iter()
        .filter_map(Result::transpose)
        .collect::<Result<Vec<_>, _>>();
    match &outcome {
        Ok(repaired) => tracing::info!(node_id, repaired = repaired.len(), "scrubbed the data directory"),
        Err(reason) => tracing::error!(node_id, reason, "the scrub failed"),
    }
    match guard.data().unblock(PastRepairs::read).await {
        Ok(repairs) => guard.state().repairs = repairs,
        Err(error) => tracing::warn!(node_id, %error, "cannot list earlier repairs"),
    }
    guard.state().damage = outcome.clone().err();
    outcome
}

async fn scrub_part(context: &Context, part: Part) -> Result<Option<String>, String> {
    let reason = match verify(context, part).await {
        Ok(()) => return Ok(None),
        Err(error) if error.is_damage() => io::Error::from(error).to_string(),
        Err(error) => return Err(format!("cannot check the files: {}", io::Error::from(error))),
    };
    tracing::error!(node_id = context.config.node_id, reason, "rewriting damaged files");
    context.peers.guard().state().damage = Some(format!("{reason}; rewriting it"));
    match rewrite(context, part, reason.clone()).await {
        Ok(()) => Ok(Some(reason)),
        Err(error) => Err(format!("{reason}; not repaired: {error}")),
    }
}

async fn verify(context: &Context, part: Part) -> Result<(), OpenError> {
    let (data, snapshots) = (context.peers.guard().data(), Arc::clone(&context.snapshots));
    if let Part::Snapshot = part {
        read_from_device(&data.child(SNAPSHOTS)).await?;
        let format = context.format;
        return Ok(context
            .snapshots
            .off_the_runtime(move || snapshots.verify(format))
            .await?);
    }
    if !data.unblock(Directory::has_space).await? {
        return Err(io::Error::from(io::ErrorKind::StorageFull).into());
    }
    read_from_device(&data.child(LOG)).await?;
    let checkpoint = context.store.checkpoint(data).await?;
    let verify = move |data: &Directory| {
        data.remove(SCRATCH)?;
        data.child(SCRATCH).ensure()?;
        let verified = checkpoint.verify(&data.child(SCRATCH));
        data.remove(SCRATCH)?;
        verified
    };
    data.unblock(verify).await
}

/// Replaces the cached pages of the files by what the device has, at a limited rate. The checks then read from the cache.
async fn read_from_device(directory: &Directory) -> io::Result<()> {
    for name in directory.unblock(checkpoint::file_names).await? {
        let open = move |directory: &Directory| {
            let file = directory.open(&name)?;
            file.evict()?;
            Ok((file.len()?, file))
        };
        // A purge may have removed it meanwhile.
        let Some((length, file)) = if_present(directory.unblock(open).await)? else {
            continue;
        };
        for offset in (0..length).step_by(CHUNK_BYTES) {
            let file = file.clone();
            let read = directory.unblock(move |_| file.read_at(offset, CHUNK_BYTES)).await?;
            sleep(Duration::from_secs(read.len() as u64) / BYTES_PER_SECOND).await;
        }
    }
    Ok(())
}

async fn rewrite(context: &Context, part: Part, reason: String) -> io::Result<()> {
    context.peers.controls().allows_repair().map_err(io::Error::other)?;
    let recorded = reason.clone();
    let (data, now) = (context.peers.guard().data(), context.peers.seams().clock.now_micros());
    let record = move |data: &Directory| match PastRepairs::read(data)?.limit(data, now) {
        Some(limit) => Err(io::Error::other(limit)),
        None => staging::record(data, now, &recorded).and_then(|()| data.child(SNAPSHOTS).ensure()),
    };
    data.unblock(record).await?;
    context.peers.record_action("rewrite its damaged files", &reason);
    match part {
        Part::Log => context.store.rewrite(data.clone(), context.config.node()).await?,
        Part::Snapshot => timeout(SNAPSHOT_TIMEOUT, new_snapshot(context)).await??,
    }
    Ok(verify(context, part).await?)
}

async fn new_snapshot(context: &Context) -> io::Result<()> {
    let built = || context.store.counters().get(Event::SnapshotsBuilt);
    let before = built();
    while built() == before {
        // openraft ignores this while it writes one.
        context.raft.trigger().snapshot().await.map_err(io::Error::other)?;
        sleep(SNAPSHOT_POLL).await;
    }
    Ok(())
}
