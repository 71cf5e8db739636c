//! Serves the repairs of other members.

use std::io;
use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use planted::Bug;
use seams::Peek;
use tokio::sync::watch;
use tonic::Status;

use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::controls::ControlStore;
use crate::integrity::Guard;
use crate::membership::incarnation::{Incarnations, duplicate};
use crate::membership::restore::Origin;
use crate::raft::Raft;
use crate::reads::ReadIndex;
use crate::storage::directory::Directory;
use crate::storage::fragments::Fragments;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::{FRAME_BYTES, Image, SnapshotStore};
use crate::transport::{Replies, proto, unavailable, wire};
use crate::types::codec::encode_entry;
use crate::types::erased::ViewFormat;
use crate::types::type_config::{Entry, LogId};
use crate::types::{Incarnation, removed};

/// A running replica, as the source of a repair.
pub(crate) struct Source {
    pub(crate) config: Arc<ReplicaConfig>,
    pub(crate) run: u64,
    pub(crate) data: Directory,
    pub(crate) store: LogStore,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) format: ViewFormat,
    pub(crate) raft: Raft,
    pub(crate) controls: ControlStore,
    pub(crate) guard: Arc<Guard>,
    pub(crate) read_index: ReadIndex,
    pub(crate) origin: Origin,
    pub(crate) incarnations: Arc<Incarnations>,
    pub(crate) status: watch::Receiver<crate::status::Status>,
}

impl Source {
    pub(crate) fn description(&self) -> proto::DescribeReply {
        let (leads, restore) = {
            let status = self.status.peek();
            (status.is_leader(), self.origin.to_wire(&status))
        };
        proto::DescribeReply {
            restore,
            history: Some(self.guard.history_since(0).into()),
            controls: Some(self.controls.get()),
            node_id: self.config.node_id,
            cluster_name: self.config.cluster_name.clone(),
            cluster_id: self.store.cluster().map(|cluster| cluster.id.to_string()),
            run: self.run,
            leads,
        }
    }

    pub(crate) async fn fetch(&self, request: proto::FetchRequest) -> Result<Replies<proto::FetchReply>, Status> {
        self.description().check_cluster(&request)?;
        let (log, incarnation) = self.select(&request).await?;
        Ok(replies(log, incarnation, self.data.clone()))
    }

    /// What it sends.
    async fn select(&self, request: &proto::FetchRequest) -> Result<(Fragments, Option<Incarnation>), Status> {
        let guard = &self.guard;
        guard.vouch(&self.status.peek()).map_err(unavailable)?;
        let contents = || {
            // In this order, entries that conflict with the snapshot are already truncated.
            let snapshot = self.snapshots.current();
            let mut log = Fragments::from(self.store.contents());
            log.set_snapshot(snapshot);
            log
        };
        let (mut log, incarnation);
        if let Some(gaps) = &request.gaps {
            (log, incarnation) = (contents(), None);
            log.restrict_to(gaps);
        } else {
            let (issued, fence) = self.fence(request).await?;
            (log, incarnation) = (contents(), Some(issued));
            if log.vote.is_none_or(|vote| vote.leader_id.term != fence.leader_id.term) {
                return Err(Status::unavailable("the leader has changed"));
            }
            let covered = log.covered();
            log.last = covered.max(Some(fence));
            log.entries
                .retain(|_, entry| Some(entry.log_id) > covered && entry.log_id <= fence);
        }
        if let Some((_, image)) = log.snapshot.clone() {
            let verify = self.format.verify;
            let verified = self.snapshots.off_the_runtime(move || image.read_view(verify)).await;
            verified
                .inspect_err(|_| guard.suspect_snapshot())
                .map_err(unavailable)?;
        }
        Ok((log, incarnation))
    }

    /// Commits a new incarnation without the requesting member, after which nothing that it has forgotten matters.
    async fn fence(&self, request: &proto::FetchRequest) -> Result<(Incarnation, LogId), Status> {
        let member = request.node_id;
        if Bug::RepairNoFence.is_injected() {
            let committed = self.store.contents().committed;
            return Ok((
                Incarnation::default(),
                committed.ok_or_else(|| unavailable("nothing is committed"))?,
            ));
        }
        // A deposed leader must not say who is a member.
        let term = self.read_index.get().await.map_err(unavailable)?.leader_id.term;
        let address = self.address_of(member)?;
        match self.incarnations.run_at(member, &address).await {
            Some(run) if run == request.run => {}
            Some(_) => return Err(duplicate(member, &address)),
            None => {
                return Err(Status::unavailable(format!(
                    "the leader does not reach this process at {address}, the address of node {member}; at another address it \
                 must join under a new id"
                )));
            }
        }
        // A run that is being repaired neither votes nor acknowledges, so each of its requests may get the same one.
        let issued = self.incarnations.of(member, Some(request.run), term);
        let incarnation = *issued.get_or_try_init(|| self.incarnations.issue(member)).await?;
        let fence = self.incarnations.confirm(incarnation).await?;
        // If a DNS name has moved, the former process may still acknowledge on an old connection.
        let wait = self.raft.wait(Some(self.config.propose_timeout));
        let metrics = wait
            .applied_index_at_least(Some(fence.index), "fence")
            .await
            .map_err(unavailable)?;
        let matched = metrics.replication.and_then(|matched| *matched.get(&member)?);
        if matched.is_some_and(|matched| matched.index >= incarnation.index) {
            Err(duplicate(member, &address))
        } else {
            Ok((incarnation, fence))
        }
    }

    fn address_of(&self, member: NodeId) -> Result<String, Status> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        if removed::removed_ids(membership.membership()).contains(&member) {
            return Err(Status::failed_precondition(removed::refusal(member)));
        }
        let node = membership.membership().get_node(&member);
        node.map(|node| node.addr.clone())
            .ok_or_else(|| Status::not_found(format!("node {member} is not a member")))
    }
}

impl proto::DescribeReply {
    /// Rejects a request for the log of another cluster.
    pub(super) fn check_cluster(&self, request: &proto::FetchRequest) -> Result<(), Status> {
        match self.cluster_id.as_ref() == Some(&request.cluster_id) {
            true => Ok(()),
            false => Err(Status::unavailable("this replica belongs to another cluster")),
        }
    }

    /// The reply to an operator, who also learns where the other members are.
    pub(crate) fn into_control_reply(self, addresses: Vec<String>, plan: Vec<String>) -> proto::ControlReply {
        proto::ControlReply {
            node_id: self.node_id,
            cluster_id: self.cluster_id,
            controls: self.controls,
            addresses,
            plan,
            leads: self.leads,
        }
    }
}

pub(super) fn replies(
    log: Fragments,
    incarnation: Option<Incarnation>,
    data: Directory,
) -> BoxStream<'static, Result<proto::FetchReply, Status>> {
    let head = proto::FetchReply {
        vote: log.vote.as_ref().map(wire::vote),
        last_log_id: log.last.as_ref().map(wire::log_id),
        format: crate::storage::log_store::CURRENT_FORMAT.into(),
        incarnation: incarnation.map(wire::incarnation),
        ..Default::default()
    };
    let mut entries = log.entries.into_values();
    let batches = std::iter::from_fn(move || next_batch(&mut entries).transpose());
    let snapshot = stream::iter(log.snapshot).flat_map(move |(_, image)| chunks(image, data.clone()));
    let all = stream::iter(std::iter::once(Ok(head)).chain(batches)).chain(snapshot);
    all.map(|reply| reply.map_err(unavailable)).boxed()
}

fn next_batch(entries: &mut impl Iterator<Item = Entry>) -> io::Result<Option<proto::FetchReply>> {
    let (mut reply, mut bytes) = (proto::FetchReply::default(), 0);
    while bytes < FRAME_BYTES
        && let Some(entry) = entries.next()
    {
        let mut encoded = Vec::new();
        encode_entry(&entry, &mut encoded).map_err(io::Error::other)?;
        bytes += encoded.len();
        reply.entries.push(encoded.into());
    }
    Ok((bytes > 0).then_some(reply))
}

fn chunks(image: Image, data: Directory) -> BoxStream<'static, io::Result<proto::FetchReply>> {
    let next = move |offset: u64| {
        let (image, data) = (image.clone(), data.clone());
        async move {
            let read = move |_: &Directory| io::Result::Ok((image.chunk(offset, FRAME_BYTES)?, image.len()?));
            let (snapshot, snapshot_bytes) = data.unblock(read).await?;
            let end = offset + snapshot.len() as u64;
            Ok((end > offset).then(|| {
                (
                    proto::FetchReply {
                        snapshot,
                        snapshot_bytes,
                        ..Default::default()
                    },
                    end,
                )
            }))
        }
    };
    stream::try_unfold(0, next).boxed()
}
