//! Keeps a data directory with an earlier format as it is while members of an earlier release run. Its upgrade cannot be undone,
//! and this release could not work with them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use seams::Seams;
use tokio_util::sync::CancellationToken;

use crate::config::ReplicaConfig;
use crate::error::StartError;
use crate::transport::proto::IdentifyRequest;
use crate::transport::proto::peer_client::PeerClient;
use crate::transport::{Connections, Lane, checksummed};
use crate::types::removed;
use crate::types::type_config::Membership;

const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// Errors: one of the members responds, and supports less than this replica.
pub(super) async fn check(
    config: &ReplicaConfig,
    seams: &Seams,
    membership: Option<Membership>,
) -> Result<(), StartError> {
    let configured = config
        .initial_members
        .iter()
        .map(|(id, address)| (*id, address.as_str()));
    let members = membership.iter().flat_map(removed::members).chain(configured);
    let others = members
        .filter(|(id, _)| *id != config.node_id)
        .map(|(_, address)| address.to_owned());
    let addresses = BTreeSet::from_iter(others.chain(config.join_endpoints(seams).await));
    let stop = CancellationToken::new();
    let (connections, _closes) = (
        &Connections::new(Arc::clone(&seams.network), stop.clone()),
        stop.drop_guard(),
    );
    let if_earlier = async |address: String| {
        let request = IdentifyRequest {
            node_id: config.node_id,
            ..Default::default()
        };
        let asking = async {
            PeerClient::new(connections.channel(&address, Lane::Control)?)
                .identify(request)
                .await
        };
        let is_earlier = match tokio::time::timeout(ASK_TIMEOUT, asking)
            .await
            .ok()?
            .map(tonic::Response::into_inner)
        {
            Ok(reply) => reply.cluster_name == config.cluster_name && reply.supported_version < config.support.version,
            Err(status) => status.message() == checksummed::MISSING,
        };
        is_earlier.then_some(address)
    };
    let members = Vec::from_iter(
        join_all(addresses.into_iter().map(if_earlier))
            .await
            .into_iter()
            .flatten(),
    );
    match members.is_empty() {
        true => Ok(()),
        false => Err(StartError::EarlierRelease {
            members: members.join(", "),
        }),
    }
}
