//! Who may talk to whom: every call between replicas names the caller's cluster and the node that is meant.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use recurring::RecurringBy;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use crate::NodeId;
use crate::storage::log_store::codec::{decode_value, encode_value};
use crate::storage::log_store::{ClusterId, LogStore};

pub(super) const CLUSTER_ID: &str = "cluster-id";
pub(super) const FROM_NODE: &str = "from-node";
pub(super) const FROM_ADDRESS: &str = "from-address";
pub(super) const TO_NODE: &str = "to-node";
/// What the callee had reported to the caller.
pub(super) const PROGRESS: &str = "progress-bin";
/// The callee's, according to the caller's log.
pub(super) const INCARNATION: &str = "incarnation-bin";

/// How many calls were refused. Clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refusals {
    count: Arc<AtomicU64>,
    /// By reason. A cluster that a restore has replaced calls many times a second, for as long as it runs.
    logged: Arc<Mutex<RecurringBy<String>>>,
}

impl Refusals {
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    fn is_due(&self, reason: &str) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        logged.is_due_at_once(&reason.to_owned())
    }
}

/// Puts the caller's identity into a request; fails while this replica belongs to no cluster.
pub(super) fn sign<T>(
    message: T,
    store: &LogStore,
    (from, address): (NodeId, &str),
    to: NodeId,
) -> Result<Request<T>, Status> {
    let cluster = store
        .cluster()
        .ok_or_else(|| Status::failed_precondition("this replica is not in a cluster yet"))?;
    let mut request = Request::new(message);
    for (key, value) in [
        (CLUSTER_ID, cluster.id.to_string()),
        (FROM_NODE, from.to_string()),
        (FROM_ADDRESS, address.to_owned()),
        (TO_NODE, to.to_string()),
    ] {
        let value = value
            .parse()
            .map_err(|_| Status::internal(format!("{key} is not a valid header")))?;
        request.metadata_mut().insert(key, value);
    }
    Ok(request)
}

pub(super) fn attach(metadata: &mut MetadataMap, key: &'static str, value: &impl Serialize) -> Result<(), Status> {
    let bytes = encode_value(value).map_err(|error| Status::internal(error.to_string()))?;
    metadata.insert_bin(key, MetadataValue::from_bytes(&bytes));
    Ok(())
}

pub(super) fn attached<T: DeserializeOwned>(metadata: &MetadataMap, key: &'static str) -> Option<T> {
    decode_value(&metadata.get_bin(key)?.to_bytes().ok()?).ok()
}

/// Checks a call; refused calls are counted.
pub(super) fn check(
    metadata: &MetadataMap,
    store: &LogStore,
    node_id: NodeId,
    refusals: &Refusals,
) -> Result<(), Status> {
    let checked = check_cluster(metadata, store).and_then(|()| check_node(metadata, node_id));
    if let Err(status) = &checked {
        refusals.add();
        let from = metadata
            .get(FROM_NODE)
            .and_then(|from| from.to_str().ok())
            .unwrap_or("?");
        if refusals.is_due(status.message()) {
            tracing::info!(node_id, from, reason = status.message(), "rejected a request");
        }
    }
    checked
}

/// Who calls and where it listens, as it says.
pub(super) fn caller(metadata: &MetadataMap) -> Option<(NodeId, &str)> {
    let node_id = metadata.get(FROM_NODE)?.to_str().ok()?.parse().ok()?;
    Some((node_id, metadata.get(FROM_ADDRESS)?.to_str().ok()?))
}

fn text<'a>(metadata: &'a MetadataMap, key: &str) -> Result<&'a str, Status> {
    let value = metadata.get(key).and_then(|value| value.to_str().ok());
    value.ok_or_else(|| Status::unauthenticated(format!("the request has no {key}")))
}

/// The caller's.
pub(super) fn cluster_of(metadata: &MetadataMap) -> Result<ClusterId, Status> {
    text(metadata, CLUSTER_ID)?
        .parse()
        .map_err(|_| Status::unauthenticated(format!("invalid {CLUSTER_ID}")))
}

/// Checks that the call names this replica's cluster.
pub(super) fn check_cluster(metadata: &MetadataMap, store: &LogStore) -> Result<(), Status> {
    let named = cluster_of(metadata)?;
    match store.cluster() {
        Some(cluster) if cluster.id == named => Ok(()),
        Some(cluster) => Err(Status::failed_precondition(format!(
            "the caller's cluster id {named} does not match this replica's {}",
            cluster.id
        ))),
        None => Err(Status::failed_precondition("this replica is not in a cluster yet")),
    }
}

fn check_node(metadata: &MetadataMap, node_id: NodeId) -> Result<(), Status> {
    let meant = text(metadata, TO_NODE)?;
    if meant.parse() == Ok(node_id) {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the request is for node {meant}, this is node {node_id}"
    )))
}

/// Checks an operator's call, which may leave the cluster out.
pub(super) fn check_admin(metadata: &MetadataMap, store: &LogStore, refusals: &Refusals) -> Result<(), Status> {
    if metadata.get(CLUSTER_ID).is_none() {
        return Ok(());
    }
    check_cluster(metadata, store).inspect_err(|_| refusals.add())
}
