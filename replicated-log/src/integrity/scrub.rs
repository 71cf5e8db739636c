//! Reads a running replica's files from the device, and rewrites damaged ones from memory, which is checked first.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use seams::Clock;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::Guard;
use crate::controls::ControlStore;
use crate::raft::Raft;
use crate::status::counters::Event;
use crate::storage::directory::{Directory, LOG, SNAPSHOTS, if_present};
use crate::storage::log_store::{NodeRecord, OpenError, checkpoint};
use crate::storage::snapshot::SnapshotStore;
use crate::storage::staging::{self, PastRepairs};
use crate::transport::{proto, unavailable};
use crate::types::erased::ViewFormat;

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

/// Checks the files and the memory of one replica.
pub(crate) struct Scrubber {
    pub(crate) node: NodeRecord,
    pub(crate) guard: Arc<Guard>,
    pub(crate) raft: Raft,
    pub(crate) data: Directory,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) format: ViewFormat,
    pub(crate) controls: ControlStore,
    pub(crate) clock: Arc<dyn Clock>,
    /// Held during a scrub.
    pub(crate) running: Mutex<()>,
}

impl Scrubber {
    /// Serves an operator's request.
    pub(crate) async fn answer(self: Arc<Self>) -> Result<proto::ScrubReply, Status> {
        // In a task, so that a caller who disconnects does not interrupt a repair. A failed one is retried in the background.
        let scrubbed = seams::spawn(async move { self.scrub().await.inspect_err(|_| self.guard.request_scrub()) });
        let repaired = scrubbed.await.map_err(unavailable)?.map_err(Status::data_loss)?;
        Ok(proto::ScrubReply { repaired })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            tokio::select! {
                biased;
                () = self.guard.scrub_requests.notified() => {}
                () = self.guard.store.meets_damage() => {}
                () = sleep(INTERVAL) => {}
            }
            let mut pause = PAUSE_MIN;
            while self.scrub().await.is_err() {
                let was_paused = self.controls.allows_repair().is_err();
                let mut controls = self.controls.watch();
                // The autopilot may have been resumed. The timeout is a reason to retry too.
                drop(timeout(pause, controls.wait_for(|controls| was_paused && !controls.is_paused())).await);
                pause = PAUSE_MAX.min(2 * pause);
            }
            sleep(PAUSE_MIN).await;
        }
    }

    /// Returns the damage that was repaired. An error stays in this replica's health until a scrub succeeds.
    async fn scrub(&self) -> Result<Vec<String>, String> {
        let (guard, node_id) = (&self.guard, self.node.node_id);
        let _alone = self.running.lock().await;
        let memory = match self.verify_memory().await {
            Err(error) if self.snapshots.has_damaged_state() => return Err(error.to_string()),
            Err(error) => Err(format!("cannot check the state: {error}")),
            Ok(()) => Ok(None),
        };
        let snapshot = self.scrub_part(Part::Snapshot).await;
        guard.state().is_snapshot_suspect = snapshot.is_err();
        let outcomes = [snapshot, self.scrub_part(Part::Log).await, memory];
        let outcome = outcomes
            .into_iter()
            .filter_map(Result::transpose)
            .collect::<Result<Vec<_>, _>>();
        match &outcome {
            Ok(repaired) => tracing::info!(node_id, repaired = repaired.len(), "scrubbed the data directory"),
            Err(reason) => tracing::error!(node_id, reason, "the scrub failed"),
        }
        match self.data.unblock(PastRepairs::read).await {
            Ok(repairs) => guard.state().repairs = repairs,
            Err(error) => tracing::warn!(node_id, %error, "cannot list earlier repairs"),
        }
        guard.state().damage = outcome.clone().err();
        outcome
    }

    async fn scrub_part(&self, part: Part) -> Result<Option<String>, String> {
        let reason = match self.verify(part).await {
            Ok(()) => return Ok(None),
            Err(error) if error.is_damage() => io::Error::from(error).to_string(),
            Err(error) => return Err(format!("cannot check the files: {}", io::Error::from(error))),
        };
        tracing::error!(node_id = self.node.node_id, reason, "rewriting damaged files");
        self.guard.state().damage = Some(format!("{reason}; rewriting it"));
        match self.rewrite(part, reason.clone()).await {
            Ok(()) => Ok(Some(reason)),
            Err(error) => Err(format!("{reason}; not repaired: {error}")),
        }
    }

    async fn verify(&self, part: Part) -> Result<(), OpenError> {
        let (data, snapshots) = (&self.data, Arc::clone(&self.snapshots));
        if let Part::Snapshot = part {
            read_from_device(&data.child(SNAPSHOTS)).await?;
            let format = self.format;
            return Ok(self.snapshots.off_the_runtime(move || snapshots.verify(format)).await?);
        }
        if !data.unblock(Directory::has_space).await? {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        read_from_device(&data.child(LOG)).await?;
        let mirror = |data: &Directory| {
            data.remove(SCRATCH)?;
            data.child(SCRATCH).ensure()?;
            checkpoint::Mirror::new(data.child(LOG), data.child(SCRATCH))
        };
        let verified = async {
            let checkpoint = self.guard.store.checkpoint(data.unblock(mirror).await?).await?;
            data.unblock(|_| checkpoint.verify()).await
        };
        let verified = verified.await;
        data.unblock(|data| data.remove(SCRATCH)).await?;
        verified
    }

    async fn rewrite(&self, part: Part, reason: String) -> io::Result<()> {
        self.controls.allows_repair().map_err(io::Error::other)?;
        let recorded = reason.clone();
        let (data, now) = (&self.data, self.clock.now_micros());
        let record = move |data: &Directory| match PastRepairs::read(data)?.limit(data, now) {
            Some(limit) => Err(io::Error::other(limit)),
            None => staging::record(data, now, &recorded).and_then(|()| data.child(SNAPSHOTS).ensure()),
        };
        data.unblock(record).await?;
        self.controls
            .record_action(self.clock.now_micros(), "rewrite its damaged files", &reason);
        match part {
            Part::Log => self.guard.store.rewrite(data.clone(), self.node.clone()).await?,
            Part::Snapshot => timeout(SNAPSHOT_TIMEOUT, self.new_snapshot()).await??,
        }
        Ok(self.verify(part).await?)
    }

    async fn new_snapshot(&self) -> io::Result<()> {
        let built = || self.guard.store.counters().get(Event::SnapshotsBuilt);
        let before = built();
        while built() == before {
            // openraft ignores this while it writes one.
            self.raft.trigger().snapshot().await.map_err(io::Error::other)?;
            sleep(SNAPSHOT_POLL).await;
        }
        Ok(())
    }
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
