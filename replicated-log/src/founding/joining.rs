//! Joining a cluster that exists: learn its id, become a learner, catch up, become a voter. A replica that is removed
//! later does not come back by itself: the record that it joins is cleared once it has joined.

use std::time::Duration;

use seams::Peek;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{ASK_TIMEOUT, DECIDE_TIMEOUT, ROUND_PAUSE, storage_error};
use crate::NodeId;
use crate::counters::Event;
use crate::error::StartError;
use crate::log::spares;
use crate::log_store::{ClusterId, ClusterRecord};
use crate::network::server::Context;
use crate::network::{PeerError, proto};

/// For how long the member to join at may be away.
const CONTACT_PATIENCE: Duration = Duration::from_secs(10);
/// For how long a change of the membership may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How many entries behind the leader a learner may be when it becomes a voter.
pub(crate) const LAG_MAX: u64 = 1000;

/// Learns and stores which cluster is joined.
///
/// From then on this replica votes when it is asked to. So the leader has to say first, confirmed by a quorum, that it is
/// no voter yet: the replica to join at may have been removed long ago, and know nothing of a member that came later
/// and has lost its directory since.
pub(super) async fn adopt_cluster(context: &Context) -> Result<(), StartError> {
    let config = &context.config;
    let failed = |reason: String| StartError::Join {
        addresses: config.join.join(", "),
        reason,
    };
    let mut last = "no response".to_owned();
    let asked = tokio::time::timeout(CONTACT_PATIENCE, async {
        loop {
            for address in &config.join {
                match ask_to_be_admitted(context, address).await {
                    Ok(answer) => return Ok(answer),
                    Err(Refusal::Never(reason)) => return Err(reason),
                    Err(Refusal::NotYet(reason)) => {
                        tracing::info!(
                            node_id = config.node_id,
                            address,
                            reason,
                            "the cluster cannot be joined yet"
                        );
                        last = reason;
                    }
                }
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    });
    let answer = match asked.await {
        Ok(Ok(answer)) => answer,
        Ok(Err(reason)) => return Err(failed(reason)),
        Err(_) => return Err(failed(format!("{last}, tried for {CONTACT_PATIENCE:?}"))),
    };
    let (peer, proto::AdmitReply { cluster_id, is_voter }) = answer;
    if is_voter {
        return Err(StartError::LostDirectory {
            node_id: config.node_id,
            peer,
            cluster_id,
        });
    }
    let id: ClusterId = cluster_id
        .parse()
        .map_err(|error| failed(format!("cluster id '{cluster_id}': {error}")))?;
    let saved = context.store.save_cluster(ClusterRecord::joining(id)).await;
    saved.map_err(|error| storage_error(context, error))
}

/// Why a replica cannot join.
enum Refusal {
    /// It is another cluster, or one that does not take this program or this replica any more.
    Never(String),
    /// Perhaps later.
    NotYet(String),
}

/// Finds the leader through any member and asks it; returns who it is, too.
async fn ask_to_be_admitted(context: &Context, contact: &str) -> Result<(NodeId, proto::AdmitReply), Refusal> {
    let not_yet = |error: PeerError| Refusal::NotYet(error.to_string());
    let reply = context.peers.identify(contact, ASK_TIMEOUT).await.map_err(not_yet)?;
    if reply.cluster_name != context.config.cluster_name {
        let (found, wanted) = (reply.cluster_name, &context.config.cluster_name);
        return Err(Refusal::Never(format!("it is cluster '{found}', not '{wanted}'")));
    }
    let leader = reply
        .leader
        .and_then(|leader| Some((leader, reply.voters.get(&leader)?)));
    let Some((leader, address)) = leader else {
        return Err(Refusal::NotYet(format!("{contact} reports no leader")));
    };
    let answer = context.peers.ask_to_be_admitted(address, DECIDE_TIMEOUT).await;
    match answer {
        Ok(answer) => Ok((leader, answer)),
        Err(error) if error.is_refusal => Err(Refusal::Never(error.to_string())),
        Err(error) => Err(not_yet(error)),
    }
}

fn stays_learner(context: &Context) -> bool {
    context.config.is_learner || context.config.is_spare || spares::replaced(context).contains(&context.config.node_id)
}

fn has_joined(context: &Context) -> bool {
    let (status, node_id) = (context.status.peek(), &context.config.node_id);
    status.voters.contains_key(node_id) || (stays_learner(context) && status.learners.contains_key(node_id))
}

/// Becomes a learner, then a voter unless it is to stay a learner.
pub(super) fn in_background(context: &Context, running: &TaskTracker, stop: &CancellationToken) {
    let context = context.clone();
    running.spawn(stop.clone().run_until_cancelled_owned(async move {
        let node_id = context.config.node_id;
        while !has_joined(&context) {
            if let Err(error) = step(&context).await {
                tracing::info!(node_id, %error, "not joined yet; retrying");
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
        context.store.counters().count(Event::ClustersJoined);
        let role = if stays_learner(&context) { "learner" } else { "voter" };
        tracing::info!(node_id, "joined the cluster as a {role}");
        if let Some(cluster) = context.store.cluster()
            && let Err(error) = context.store.save_cluster(ClusterRecord::adopted(cluster.id)).await
        {
            tracing::error!(node_id, %error, "cannot persist that this replica has joined");
        }
    }));
}

/// What the first of these that answers says of itself.
async fn identify_any(context: &Context, contacts: &[String]) -> Result<Option<proto::IdentifyReply>, PeerError> {
    let mut failed = None;
    for contact in contacts {
        match context.peers.identify(contact, ASK_TIMEOUT).await {
            Ok(reply) => return Ok(Some(reply)),
            Err(error) => failed = Some(error),
        }
    }
    failed.map_or(Ok(None), Err)
}

/// Asks for what is next.
async fn step(context: &Context) -> Result<(), PeerError> {
    let config = &context.config;
    let status = context.status.peek().clone();
    // Once the leader is known by its messages, the members first contacted may go.
    let leader = status.leader.and_then(|leader| context.peers.address_of(leader));
    let contacts = leader.as_ref().map_or(config.join.as_slice(), std::slice::from_ref);
    let Some(reply) = identify_any(context, contacts).await? else {
        return Ok(());
    };
    let Some(leader) = reply.leader.and_then(|leader| reply.voters.get(&leader)) else {
        return Ok(());
    };
    if !reply.learners.contains_key(&config.node_id) && !reply.voters.contains_key(&config.node_id) {
        return context
            .peers
            .ask_to_add_learner(leader, config.node_id, &config.advertise, CHANGE_TIMEOUT)
            .await;
    }
    let ours = context.store.last_log_id().map_or(0, |last| last.index);
    let theirs = reply.last_log_id.map_or(0, |last| last.index);
    if !stays_learner(context) && status.learners.contains_key(&config.node_id) && ours + LAG_MAX >= theirs {
        return context
            .peers
            .ask_to_promote(leader, config.node_id, CHANGE_TIMEOUT)
            .await;
    }
    Ok(())
}
