//! Who may talk to whom: every call between replicas names the caller's cluster and the node that is meant.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Status};

use crate::NodeId;
use crate::storage::log_store::ClusterId;
use crate::storage::log_store::codec::{decode_value, encode_value};

pub(super) const CLUSTER_ID: &str = "cluster-id";
pub(super) const FROM_NODE: &str = "from-node";
pub(crate) const FROM_ADDRESS: &str = "from-address";
pub(super) const TO_NODE: &str = "to-node";

/// Puts the caller's identity into a request; fails while this replica belongs to no cluster.
pub(super) fn sign<T>(
    message: T,
    cluster: Option<ClusterId>,
    (from, address): (NodeId, &str),
    to: NodeId,
) -> Result<Request<T>, Status> {
    let cluster = cluster.ok_or_else(|| Status::failed_precondition("this replica is not in a cluster yet"))?;
    let mut request = Request::new(message);
    for (key, value) in [
        (CLUSTER_ID, cluster.to_string()),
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

pub(crate) fn attach(metadata: &mut MetadataMap, key: &'static str, value: &impl Serialize) -> Result<(), Status> {
    let bytes = encode_value(value).map_err(|error| Status::internal(error.to_string()))?;
    metadata.insert_bin(key, MetadataValue::from_bytes(&bytes));
    Ok(())
}

pub(crate) fn attached<T: DeserializeOwned>(metadata: &MetadataMap, key: &'static str) -> Option<T> {
    decode_value(&metadata.get_bin(key)?.to_bytes().ok()?).ok()
}

/// Who calls and where it listens, as it says.
pub(crate) fn caller(metadata: &MetadataMap) -> Option<(NodeId, &str)> {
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
pub(super) fn check_cluster(metadata: &MetadataMap, cluster: Option<ClusterId>) -> Result<(), Status> {
    let named = cluster_of(metadata)?;
    match cluster {
        Some(cluster) if cluster == named => Ok(()),
        Some(cluster) => Err(Status::failed_precondition(format!(
            "the caller's cluster id {named} does not match this replica's {cluster}"
        ))),
        None => Err(Status::failed_precondition("this replica is not in a cluster yet")),
    }
}

pub(super) fn check_node(metadata: &MetadataMap, node_id: NodeId) -> Result<(), Status> {
    let meant = text(metadata, TO_NODE)?;
    if meant.parse() == Ok(node_id) {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "the request is for node {meant}, this is node {node_id}"
    )))
}
