//! Receives snapshots from the leader.

use std::io::Write;
use std::sync::Arc;

use tokio::sync::{Mutex, watch};
use tonic::{Status, Streaming};

use super::follower::Follower;
use crate::status::counters::Event;
use crate::storage::snapshot::{Image, ImageWriter, SnapshotData, SnapshotStore};
use crate::transport::proto::snapshot_chunk::Part;
use crate::transport::{proto, unavailable, wire};
use crate::types::erased::ViewFormat;
use crate::types::type_config::Vote;

pub(crate) struct SnapshotReceiver {
    follower: Arc<Follower>,
    snapshots: Arc<SnapshotStore>,
    format: ViewFormat,
    /// One snapshot is received at a time.
    receiving: Mutex<()>,
    /// Changes with each snapshot that begins, which ends the one before: that may be on a connection that is dead.
    transfers: watch::Sender<()>,
}

async fn next_chunk(
    chunks: &mut Streaming<proto::SnapshotChunk>,
    next_transfer: &mut watch::Receiver<()>,
) -> Result<Option<proto::SnapshotChunk>, Status> {
    tokio::select! {
        biased;
        _ = next_transfer.changed() => Err(Status::unavailable("this replica is already receiving another snapshot")),
        chunk = chunks.message() => chunk,
    }
}

impl SnapshotReceiver {
    pub(crate) fn new(follower: Arc<Follower>, snapshots: Arc<SnapshotStore>, format: ViewFormat) -> Self {
        SnapshotReceiver {
            follower,
            snapshots,
            format,
            receiving: Mutex::default(),
            transfers: watch::Sender::default(),
        }
    }

    /// Receives a snapshot and installs it.
    pub(crate) async fn take(&self, chunks: Streaming<proto::SnapshotChunk>) -> Result<proto::SnapshotReply, Status> {
        self.transfers.send_replace(());
        let next_transfer = self.transfers.subscribe();
        let _alone = self.receiving.lock().await;
        let (vote, image) = self
            .receive(chunks, next_transfer)
            .await
            .inspect_err(|_| self.follower.counters.count(Event::SnapshotsRefused))?;
        let received = image.clone();
        let installed = self.install(vote, image).await;
        // If it was not taken over, its file is in nobody's use.
        if let Err(error) = received.discard_if_partial() {
            tracing::warn!(node_id = *self.follower.raft.node_id(), %error, "cannot remove an unused snapshot");
        }
        if installed.is_err() {
            self.follower.counters.count(Event::SnapshotsRefused);
        }
        installed
    }

    /// Receives an image into a file of its own.
    async fn receive(
        &self,
        mut chunks: Streaming<proto::SnapshotChunk>,
        mut next_transfer: watch::Receiver<()>,
    ) -> Result<(Vote, Image), Status> {
        let header = match next_chunk(&mut chunks, &mut next_transfer)
            .await?
            .and_then(|chunk| chunk.part)
        {
            Some(Part::Header(header)) => header,
            _ => return Err(Status::invalid_argument("the snapshot does not start with its header")),
        };
        let vote = wire::parse_vote(header.vote)?;
        let mut writer: ImageWriter = self.snapshots.create().map_err(unavailable)?;
        while let Some(chunk) = next_chunk(&mut chunks, &mut next_transfer).await? {
            self.follower.monitor.contact().heard();
            let Some(Part::Bytes(bytes)) = chunk.part else {
                return Err(Status::invalid_argument("a snapshot chunk is empty"));
            };
            let written = self.snapshots.off_the_runtime(move || {
                writer.write_all(&bytes)?;
                Ok(writer)
            });
            writer = written.await.map_err(unavailable)?;
        }
        let image = self
            .snapshots
            .off_the_runtime(move || writer.finish())
            .await
            .map_err(unavailable)?;
        let received = image.len().map_err(unavailable)?;
        if received != header.image_bytes {
            image.discard_if_partial().map_err(unavailable)?;
            let text = format!(
                "received {received} bytes of the snapshot, expected {}",
                header.image_bytes
            );
            return Err(Status::data_loss(text));
        }
        Ok((vote, image))
    }

    /// Checks and decodes the image, then lets openraft take it over.
    async fn install(&self, vote: Vote, image: Image) -> Result<proto::SnapshotReply, Status> {
        let (read, format) = (image.clone(), self.format);
        let read = self
            .snapshots
            .off_the_runtime(move || Ok((read.read_view(format.read)?, read.read_history()?)))
            .await;
        let ((meta, view), history) = read.map_err(|error| Status::data_loss(format!("the snapshot: {error}")))?;
        let yields_to = |sender| self.follower.yields_to(sender);
        self.follower
            .screening
            .leader(vote, Some(history), meta.last_log_id.into_iter(), yields_to)?;
        let snapshot = openraft::Snapshot {
            meta,
            snapshot: SnapshotData {
                image,
                view: Some(view),
            },
        };
        let response = self
            .follower
            .raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(unavailable)?;
        Ok(proto::SnapshotReply {
            vote: Some(wire::vote(&response.vote)),
        })
    }
}
