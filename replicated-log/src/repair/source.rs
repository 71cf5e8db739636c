//! Serves the repairs of other members.

use std::collections::BTreeSet;
use std::io;

use futures_util::stream::{self, BoxStream, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use planted::RepairBug;
use seams::Peek;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::Repair;
use crate::NodeId;
use crate::autopilot::controls::ControlStore;
use crate::integrity::incarnation::{self, duplicate};
use crate::network::proto::{self, repair_server};
use crate::network::server::Context;
use crate::network::{unavailable, wire};
use crate::storage::directory::Directory;
use crate::storage::fragments::Fragments;
use crate::storage::log_store::NodeRecord;
use crate::storage::snapshot::{FRAME_BYTES, Image};
use crate::types::Incarnation;
use crate::types::codec::encode_entry;
use crate::types::history::History;
use crate::types::removed;
use crate::types::type_config::{Entry, LogId};

/// Addresses that a damaged replica remembers.
const ADDRESSES_MAX: usize = 64;

/// A replica that is being repaired. Clones share their state.
#[derive(Clone)]
pub(crate) struct Damaged {
    pub(super) node: NodeRecord,
    pub(super) run: u64,
    pub(super) data: Directory,
    pub(super) repair: Repair,
    pub(super) controls: ControlStore,
    pub(super) history: History,
    pub(super) log: watch::Sender<Fragments>,
    /// Where other members may be.
    pub(super) addresses: watch::Sender<BTreeSet<String>>,
}

impl Damaged {
    /// The reply to every Raft request. Its callers may be the only members that this replica learns of.
    pub(crate) fn reject(&self, caller: Option<&str>) -> Status {
        if let Some(caller) = caller {
            self.addresses
                .send_if_modified(|known| known.len() < ADDRESSES_MAX && known.insert(caller.to_owned()));
        }
        Status::unavailable(
            self.repair
                .progress()
                .unwrap_or_else(|| "this replica is starting".into()),
        )
    }
}

pub(crate) enum Source {
    Running(Box<Context>),
    Damaged(Damaged),
}

impl Source {
    fn controls(&self) -> &ControlStore {
        match self {
            Source::Running(it) => it.peers.controls(),
            Source::Damaged(it) => &it.controls,
        }
    }

    fn description(&self) -> proto::DescribeReply {
        let (node, cluster, run, leads) = match self {
            Source::Running(it) => (
                it.config.node(),
                it.store.cluster(),
                it.peers.run(),
                it.status.peek().is_leader(),
            ),
            Source::Damaged(it) => (it.node.clone(), it.log.peek().cluster.clone(), it.run, false),
        };
        let (history, restore) = match self {
            Source::Running(it) => (
                it.peers.history_since(0),
                it.peers.guard().origin().to_wire(&it.status.peek()),
            ),
            Source::Damaged(it) => (it.history.clone(), None),
        };
        proto::DescribeReply {
            restore,
            history: Some(history.into()),
            controls: Some(self.controls().get()),
            node_id: node.node_id,
            cluster_name: node.cluster_name,
            cluster_id: cluster.map(|cluster| cluster.id.to_string()),
            run,
            leads,
        }
    }
}

#[tonic::async_trait]
impl repair_server::Repair for Source {
    async fn describe(&self, _: Request<proto::DescribeRequest>) -> Result<Response<proto::DescribeReply>, Status> {
        Ok(Response::new(self.description()))
    }

    async fn control(&self, request: Request<proto::ControlRequest>) -> Result<Response<proto::ControlReply>, Status> {
        if let changed @ Some(_) = request.into_inner().controls {
            self.controls().merge(changed);
            self.controls().flush().await.map_err(unavailable)?;
        }
        let proto::DescribeReply {
            node_id,
            cluster_id,
            controls,
            leads,
            ..
        } = self.description();
        let (addresses, plan) = match self {
            Source::Running(it) => {
                let addresses = it
                    .peers
                    .status()
                    .members()
                    .map(|(_, address)| address.to_owned())
                    .collect();
                (addresses, it.peers.autopilot().plan())
            }
            Source::Damaged(it) => {
                let plan = it
                    .repair
                    .progress()
                    .map(|progress| format!("node {node_id} {progress}"));
                (Vec::from_iter(it.addresses.peek().clone()), Vec::from_iter(plan))
            }
        };
        Ok(Response::new(proto::ControlReply {
            node_id,
            cluster_id,
            controls,
            addresses,
            plan,
            leads,
        }))
    }

    type FetchStream = BoxStream<'static, Result<proto::FetchReply, Status>>;

    async fn fetch(&self, request: Request<proto::FetchRequest>) -> Result<Response<Self::FetchStream>, Status> {
        let request = request.into_inner();
        if self.description().cluster_id.as_ref() != Some(&request.cluster_id) {
            return Err(Status::unavailable("this replica belongs to another cluster"));
        }
        let ((log, incarnation), data) = match (self, &request.gaps) {
            (Source::Running(context), _) => (select(context, &request).await?, context.peers.guard().data()),
            (Source::Damaged(damaged), Some(gaps)) => {
                let mut log = damaged.log.peek().clone();
                log.restrict_to(gaps);
                ((log, None), &damaged.data)
            }
            (Source::Damaged(damaged), None) => return Err(damaged.reject(None)),
        };
        Ok(Response::new(replies(log, incarnation, data.clone())))
    }
}

/// What a running replica sends.
async fn select(context: &Context, request: &proto::FetchRequest) -> Result<(Fragments, Option<Incarnation>), Status> {
    let guard = context.peers.guard();
    guard.vouch(&context.status.peek()).map_err(unavailable)?;
    let contents = || {
        // In this order, entries that conflict with the snapshot are already truncated.
        let snapshot = context.snapshots.current();
        let mut log = Fragments::from(context.store.contents());
        log.set_snapshot(snapshot);
        log
    };
    let (mut log, incarnation);
    if let Some(gaps) = &request.gaps {
        (log, incarnation) = (contents(), None);
        log.restrict_to(gaps);
    } else {
        let (issued, fence) = fence(context, request).await?;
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
        let verify = context.format.verify;
        let verified = context.snapshots.off_the_runtime(move || image.read_view(verify)).await;
        verified
            .inspect_err(|_| guard.suspect_snapshot())
            .map_err(unavailable)?;
    }
    Ok((log, incarnation))
}

/// Commits a new incarnation without the requesting member, after which nothing that it has forgotten matters.
async fn fence(context: &Context, request: &proto::FetchRequest) -> Result<(Incarnation, LogId), Status> {
    let member = request.node_id;
    if RepairBug::NoFence.is_injected() {
        let committed = context.store.contents().committed;
        return Ok((
            Incarnation::default(),
            committed.ok_or_else(|| unavailable("nothing is committed"))?,
        ));
    }
    // A deposed leader must not say who is a member.
    let term = context.read_index.get().await.map_err(unavailable)?.leader_id.term;
    let address = address_of(context, member)?;
    match incarnation::run_at(context, member, &address).await {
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
    let issued = context.admissions.of(member, Some(request.run), term);
    let incarnation = *issued.get_or_try_init(|| incarnation::issue(context, member)).await?;
    let fence = incarnation::confirm(context, incarnation).await?;
    // If a DNS name has moved, the former process may still acknowledge on an old connection.
    let wait = context.raft.wait(Some(context.config.propose_timeout));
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

fn address_of(context: &Context, member: NodeId) -> Result<String, Status> {
    let membership = context.raft.metrics().borrow_watched().membership_config.clone();
    if removed::removed_ids(membership.membership()).contains(&member) {
        return Err(Status::failed_precondition(removed::refusal(member)));
    }
    let node = membership.membership().get_node(&member);
    node.map(|node| node.addr.clone())
        .ok_or_else(|| Status::not_found(format!("node {member} is not a member")))
}

fn replies(
    log: Fragments,
    incarnation: Option<Incarnation>,
    data: Directory,
) -> BoxStream<'static, Result<proto::FetchReply, Status>> {
    let head = proto::FetchReply {
        vote: log.vote.as_ref().map(wire::vote),
        last_log_id: log.last.as_ref().map(wire::log_id),
        format: log.format as u32,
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
