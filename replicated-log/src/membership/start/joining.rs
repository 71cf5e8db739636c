//! Joining a cluster that exists: learn its id, become a learner, catch up, become a voter. A replica that is removed
//! later does not come back by itself: the record that it joins is cleared once it has joined.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use seams::Peek;
use tokio::time::Instant;

use super::decision::join_error;
use super::{ASK_TIMEOUT, DECIDE_TIMEOUT, REPORT_DELAY, ROUND_PAUSE, Start};
use crate::config::ReplicaConfig;
use crate::error::StartError;
use crate::status::counters::Event;
use crate::status::notices::Matter;
use crate::storage::log_store::ClusterRecord;
use crate::transport::{Lane, PeerError, bounded, proto, wire};

/// For how long a change of the membership may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How many entries behind the leader a learner may be when it becomes a voter.
pub(crate) const LAG_MAX: u64 = 1000;

/// Asks the leader whether this replica votes already.
pub(super) async fn ask_to_be_admitted(start: &Start, leader: &str) -> Result<proto::AdmitReply, PeerError> {
    let own = start.versions.own();
    let request = proto::AdmitRequest {
        node_id: start.config.node_id,
        supported_version: own.version,
        run: Some(start.transport.run()),
        program: own.program,
        settings: own.settings,
    };
    let call = async { start.transport.client(leader, Lane::Control)?.admit(request).await };
    bounded(leader, DECIDE_TIMEOUT, call).await
}

/// What a replica stores when the leader has confirmed that it is no voter yet. From then on it votes when it is asked to.
pub(super) fn admitted(config: &ReplicaConfig, reply: &proto::AdmitReply) -> Result<ClusterRecord, StartError> {
    let invalid = |error| join_error(config, format!("cluster id '{}': {error}", reply.cluster_id));
    Ok(ClusterRecord {
        joining: true,
        incarnation: wire::parse_incarnation(reply.incarnation),
        ..ClusterRecord::adopted(reply.cluster_id.parse().map_err(invalid)?)
    })
}

fn stays_learner(start: &Start) -> bool {
    start.config.is_learner || start.config.is_spare || start.core.annotations().spares.contains(&start.config.node_id)
}

/// The next leader may discard a membership that is not committed, and nobody else would ask for it again.
fn has_joined(start: &Start) -> bool {
    let (metrics, node_id) = (start.raft.metrics(), start.config.node_id);
    let (stored, committed) = {
        let metrics = metrics.borrow_watched();
        (metrics.membership_config.clone(), metrics.local_committed)
    };
    let has_role = match stays_learner(start) {
        true => stored.membership().get_node(&node_id).is_some(),
        false => stored.membership().voter_ids().any(|voter| voter == node_id),
    };
    has_role && *stored.log_id() <= committed
}

/// Becomes a learner, then a voter unless it is to stay a learner.
pub(super) async fn run(start: &Start) {
    let (node_id, notices, began) = (start.config.node_id, &start.notices, Instant::now());
    while !has_joined(start) {
        match step(start).await {
            Ok(()) => notices.settle(Matter::Joining),
            Err(error) if began.elapsed() < REPORT_DELAY => tracing::info!(node_id, %error, "not joined yet; retrying"),
            Err(error) => {
                let text = format!("node {node_id} waits to complete its join: {error}");
                notices.say(node_id, Matter::Joining, text);
            }
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
    notices.settle(Matter::Joining);
    start.store.counters().count(Event::ClustersJoined);
    let role = if stays_learner(start) { "learner" } else { "voter" };
    tracing::info!(node_id, "joined the cluster as a {role}");
    if let Some(cluster) = start.store.cluster()
        && let Err(error) = start
            .store
            .save_cluster(ClusterRecord {
                joining: false,
                ..cluster
            })
            .await
    {
        tracing::error!(node_id, %error, "cannot persist that this replica has joined");
    }
}

/// What the first of these that knows a leader says of itself. The flags may also name members of another cluster.
async fn identify_any(start: &Start, contacts: &[String]) -> Result<Option<proto::IdentifyReply>, PeerError> {
    let (own, mut failed) = (start.store.cluster().map(|it| it.id.to_string()), None);
    for contact in contacts {
        match start.transport.identify(contact, ASK_TIMEOUT).await {
            Ok(reply) if reply.leader.is_some() && reply.cluster_id == own => return Ok(Some(reply)),
            Ok(_) => {}
            Err(error) => failed = Some(error),
        }
    }
    failed.map_or(Ok(None), Err)
}

/// Asks for what is next.
async fn step(start: &Start) -> Result<(), PeerError> {
    let config = &start.config;
    let status = start.status.peek().clone();
    // Once the leader is known by its messages, the members first contacted may go.
    let leader = status.leader.and_then(|leader| start.transport.address_of(leader));
    let contacts = match leader {
        Some(leader) => vec![leader],
        None => config.join_endpoints(&start.seams).await,
    };
    let Some(reply) = identify_any(start, &contacts).await? else {
        return Ok(());
    };
    let Some(leader) = reply.leader.and_then(|leader| reply.voters.get(&leader)) else {
        return Ok(());
    };
    if !reply.learners.contains_key(&config.node_id) && !reply.voters.contains_key(&config.node_id) {
        let request = proto::AddLearnerRequest {
            node_id: config.node_id,
            address: config.advertise.clone(),
        };
        let call = async { start.transport.admin_client(leader)?.add_learner(request).await };
        return bounded(leader, CHANGE_TIMEOUT, call).await.map(drop);
    }
    let ours = start.store.last_log_id().map_or(0, |last| last.index);
    let theirs = reply.last_log_id.map_or(0, |last| last.index);
    if !stays_learner(start) && status.learners.contains_key(&config.node_id) && ours + LAG_MAX >= theirs {
        let request = proto::PromoteRequest {
            node_id: config.node_id,
        };
        let call = async { start.transport.admin_client(leader)?.promote(request).await };
        return bounded(leader, CHANGE_TIMEOUT, call).await.map(drop);
    }
    Ok(())
}
