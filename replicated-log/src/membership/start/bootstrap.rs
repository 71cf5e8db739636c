//! How a cluster comes to be exactly once.
//!
//! 1. Every member of `initial_members` asks the others, and its callers, who they are (`decision`).
//! 2. The member with the lowest id founds. It needs an answer from *all* others, each saying that it is new; a
//!    majority would not do, since a founder whose disk was replaced must not overlook the cluster it belongs to.
//! 3. The founder mints the cluster's id, stores it, and makes every other member store it. Until a replica has stored
//!    the id, it takes part in no vote.
//! 4. Only when all have stored it does the founder write the first entry and campaign. So whoever is without an id
//!    while a peer has voted or stored entries has lost its data; there is no third case.
//!
//! The cluster exists once that entry is on a majority. A founder that dies in the milliseconds before must come back,
//! since only it knows the members for certain; nothing can have been acknowledged yet. The others say that they wait.
//!
//! Each step may be repeated after a crash of anybody: the founder remembers that it founds, an id already stored by
//! others is taken over, storing the same id again changes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tonic::Status;

use super::{DECIDE_TIMEOUT, ROUND_PAUSE, Start};
use crate::NodeId;
use crate::config::ReplicaConfig;
use crate::error::StartError;
use crate::status::counters::{Cause, Event};
use crate::storage::log_store::{ClusterId, ClusterRecord, LogStore};
use crate::transport::{Lane, bounded, proto, unavailable};
use crate::types::type_config::Node;

/// Time between two lines in the log about a founder that has not begun.
const FIRST_ENTRY_PATIENCE: Duration = Duration::from_secs(5);
/// Rounds between two lines in the log about members that have not stored the cluster's id.
const ROUNDS_PER_LINE: u32 = 50;

/// Makes all others remember the id, then starts the log.
pub(super) async fn found(start: &Start, id: ClusterId) -> Result<(), StartError> {
    let node_id = start.config.node_id;
    let mut waiting: BTreeMap<NodeId, String> = start.config.initial_members.clone();
    waiting.remove(&node_id);
    let mut round = 0;
    while !waiting.is_empty() {
        let attempts = waiting.iter().map(|(peer, address)| async move {
            let request = proto::AdoptRequest {
                cluster_name: start.config.cluster_name.clone(),
                to_node: *peer,
                cluster_id: id.to_string(),
                initial_members: start.config.initial_members.clone(),
                founding_terms: start.config.founding_terms.clone(),
            };
            let call = async { start.transport.client(address, Lane::Control)?.adopt(request).await };
            match bounded(address, DECIDE_TIMEOUT, call).await {
                Ok(proto::AdoptReply {}) => Some(*peer),
                Err(error) if round % ROUNDS_PER_LINE == 0 => {
                    tracing::info!(node_id, peer, %error, "a member has not stored the new cluster's id yet");
                    None
                }
                Err(_) => None,
            }
        });
        for peer in join_all(attempts).await.into_iter().flatten() {
            waiting.remove(&peer);
        }
        round += 1;
        if !waiting.is_empty() {
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }
    let members: BTreeMap<NodeId, Node> = start
        .config
        .initial_members
        .iter()
        .map(|(id, address)| (*id, Node::new(address)))
        .collect();
    let counters = start.store.counters();
    counters.expect_campaign(0, Some(Cause::Founding));
    match start.raft.initialize(members).await {
        Ok(()) => {
            counters.count(Event::ClustersFounded);
            tracing::info!(node_id, cluster_id = %id, "bootstrapped the cluster");
        }
        // Done by an earlier run.
        Err(openraft::errors::RaftError::APIError(openraft::errors::InitializeError::NotAllowed(_))) => {}
        Err(error) => return Err(StartError::Core(error.to_string())),
    }
    Ok(())
}

/// Step 3 at the other members.
pub(crate) async fn adopt(
    config: &ReplicaConfig,
    store: &LogStore,
    request: proto::AdoptRequest,
) -> Result<proto::AdoptReply, Status> {
    if request.cluster_name != config.cluster_name || request.to_node != config.node_id {
        return Err(Status::failed_precondition(format!(
            "the request is for node {} of cluster '{}', this is node {} of cluster '{}'",
            request.to_node, request.cluster_name, config.node_id, config.cluster_name
        )));
    }
    let id: ClusterId = request
        .cluster_id
        .parse()
        .map_err(|error| Status::invalid_argument(format!("cluster id '{}': {error}", request.cluster_id)))?;
    // The founder has compared these in step 2, but this replica may have been installed again since.
    let agrees = request.initial_members.is_empty()
        || (request.initial_members == config.initial_members && request.founding_terms == config.founding_terms);
    match store.cluster() {
        Some(cluster) if cluster.id == id => {}
        Some(cluster) => {
            let text = format!("this replica belongs to cluster {}, not {id}", cluster.id);
            return Err(Status::failed_precondition(text));
        }
        None if !config.join.is_empty() || !store.is_pristine() => {
            return Err(Status::failed_precondition("this replica is not waiting for bootstrap"));
        }
        None if !agrees => {
            let text = "this replica is configured with other initial members, or another initial state";
            return Err(Status::failed_precondition(text));
        }
        // Durable before the answer: the founder lets nobody vote before all have answered.
        None => {
            store
                .save_cluster(ClusterRecord::adopted(id))
                .await
                .map_err(unavailable)?;
            store.counters().count(Event::ClustersAdopted);
            tracing::info!(node_id = config.node_id, cluster_id = %id, "became a member of a new cluster");
        }
    }
    Ok(proto::AdoptReply {})
}

/// Says who is missing for as long as the founder's first entry has not come.
pub(super) async fn await_first_entry(start: &Start) {
    let mut status = start.status.clone();
    let node_id = start.config.node_id;
    let founder = start.config.initial_members.keys().next();
    loop {
        let arrived = status.wait_for(|status| !status.voters.is_empty());
        // An error means that the replica has stopped.
        if tokio::time::timeout(FIRST_ENTRY_PATIENCE, arrived).await.is_ok() {
            return;
        }
        tracing::warn!(
            node_id,
            ?founder,
            "waiting for the first log entry: the bootstrapping member must run until the others have it"
        );
    }
}
