//! The requests of a replica that is being repaired.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

use super::{Failure, Recovery};
use crate::NodeId;
use crate::membership::incarnation::DESCRIBE_TIMEOUT;
use crate::storage::fragments::Fragments;
use crate::storage::log_store::{ClusterId, ClusterRecord};
use crate::storage::snapshot::SnapshotStore;
use crate::transport::{Lane, parse_log_id, proto, unavailable, wire};
use crate::types::codec::decode_entry;
use crate::types::history::History;

/// Time for the next message: the largest entry on the slowest link. A peer that is gone is noticed much sooner.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(300);
/// How often the peer is checked during a transfer.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Checks that may fail in a row.
const MISSES_MAX: u32 = 2;

/// Another member that responds.
pub(super) struct Peer {
    address: String,
    run: u64,
    pub(super) node_id: NodeId,
    pub(super) cluster_id: ClusterId,
    pub(super) leads: bool,
    pub(super) history: History,
    pub(super) controls: Option<proto::Controls>,
    pub(super) restore: Option<proto::Restore>,
}

async fn next(replies: &mut Streaming<proto::FetchReply>) -> Result<Option<proto::FetchReply>, Status> {
    timeout(MESSAGE_TIMEOUT, replies.message()).await.map_err(unavailable)?
}

impl Recovery<'_> {
    pub(super) async fn describe(&self, address: &str) -> Option<Peer> {
        let call = async {
            self.connections
                .repair_client(address, Lane::Control)?
                .describe(proto::DescribeRequest {})
                .await
        };
        let reply = timeout(DESCRIBE_TIMEOUT, call).await.map_err(unavailable).flatten();
        let reply = reply
            .inspect_err(|error| tracing::debug!(address, %error, "no source for a repair"))
            .ok()?
            .into_inner();
        let peer = Peer {
            address: address.to_owned(),
            run: reply.run,
            node_id: reply.node_id,
            cluster_id: reply.cluster_id?.parse().ok()?,
            leads: reply.leads,
            history: reply.history.as_ref().map(History::from).unwrap_or_default(),
            controls: reply.controls,
            restore: reply.restore,
        };
        (reply.cluster_name == self.config.cluster_name && reply.run != self.own.run).then_some(peer)
    }

    /// What a peer has of the gaps, or without them a leader's whole log.
    pub(super) async fn fetch(
        &self,
        peer: &Peer,
        gaps: Option<proto::Gaps>,
        snapshots: &Arc<SnapshotStore>,
    ) -> Result<Fragments, Failure> {
        let request = proto::FetchRequest {
            cluster_id: peer.cluster_id.to_string(),
            node_id: self.config.node_id,
            run: self.own.run,
            gaps,
        };
        let gone = async {
            let mut misses = 0;
            while misses < MISSES_MAX {
                sleep(CHECK_INTERVAL).await;
                let responds = self
                    .describe(&peer.address)
                    .await
                    .is_some_and(|now| now.run == peer.run);
                misses = if responds { 0 } else { misses + 1 };
            }
        };
        let received = tokio::select! {
            biased;
            received = self.receive(peer, request, snapshots) => received,
            () = gone => Err(Status::unavailable(format!("node {} no longer responds", peer.node_id)).into()),
        };
        self.connections.close(&peer.address, Lane::Snapshots);
        received
    }

    async fn receive(
        &self,
        peer: &Peer,
        request: proto::FetchRequest,
        snapshots: &Arc<SnapshotStore>,
    ) -> Result<Fragments, Failure> {
        let mut client = self.connections.repair_client(&peer.address, Lane::Snapshots)?;
        let mut replies = timeout(MESSAGE_TIMEOUT, client.fetch(request))
            .await
            .map_err(unavailable)??
            .into_inner();
        let head = next(&mut replies)
            .await?
            .ok_or_else(|| unavailable("the response is empty"))?;
        let mut log = Fragments::default();
        log.cluster = Some(ClusterRecord {
            joining: !self.config.join.is_empty(),
            incarnation: wire::parse_incarnation(head.incarnation),
            ..ClusterRecord::adopted(peer.cluster_id)
        });
        log.vote = Some(wire::parse_vote(head.vote)?);
        log.last = head.last_log_id.map(parse_log_id);
        let (store, mut received) = (Arc::clone(snapshots), 0);
        let mut writer = snapshots.off_the_runtime(move || store.create()).await?;
        while let Some(reply) = next(&mut replies).await? {
            for entry in reply.entries {
                let entry = decode_entry(entry).map_err(unavailable)?;
                log.entries.insert(entry.log_id.index, entry);
            }
            received += reply.snapshot.len() as u64;
            let (entries, percent) = (log.entries.len(), 100 * received / reply.snapshot_bytes.max(1));
            self.show(&format!(
                "received {entries} entries and {percent}% of a snapshot from node {}",
                peer.node_id
            ));
            writer = snapshots
                .off_the_runtime(move || writer.write_all(&reply.snapshot).map(|()| writer))
                .await?;
        }
        if received > 0 {
            let verify = self.format.verify;
            let finish = move || {
                writer
                    .finish()
                    .and_then(|image| io::Result::Ok((image.read_view(verify)?.0, image)))
            };
            log.snapshot = Some(snapshots.off_the_runtime(finish).await?);
        }
        Ok(log)
    }
}
