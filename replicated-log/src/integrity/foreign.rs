//! Stops a replica that runs on the directory of another cluster of the same name. It could otherwise serve that cluster's state.

use std::time::Duration;

use futures_util::future::join_all;
use seams::Peek;
use tokio::time::sleep;

use crate::error::StartError;
use crate::network::server::Context;

const INTERVAL: Duration = Duration::from_secs(2);

/// Asks the configured members until one confirms the cluster, or a leader claims this replica's id and address for another.
pub(crate) async fn run(context: Context) {
    let config = &context.config;
    let members = config.initial_members.iter().filter(|(id, _)| **id != config.node_id);
    let addresses = Vec::from_iter(members.map(|(_, address)| address).chain(&config.join));
    let Some(own) = context
        .status
        .peek()
        .cluster_id
        .clone()
        .filter(|_| !addresses.is_empty())
    else {
        return;
    };
    loop {
        let replies = join_all(
            addresses
                .iter()
                .map(|address| context.peers.identify(address, INTERVAL)),
        )
        .await;
        let replies = Vec::from_iter(replies.into_iter().flatten().filter(|it| it.node_id != config.node_id));
        if replies.iter().any(|reply| reply.cluster_id.as_ref() == Some(&own)) {
            return;
        }
        for reply in replies.into_iter().filter(|it| it.leader == Some(it.node_id)) {
            let listed = reply
                .voters
                .get(&config.node_id)
                .or(reply.learners.get(&config.node_id));
            if listed == Some(&config.advertise) {
                let error = StartError::ForeignDirectory {
                    directory: context.peers.guard().data().to_string(),
                    what: "cluster id",
                    found: own,
                    configured: reply.cluster_id.unwrap_or_default(),
                };
                return context.store.fail(error.to_string());
            }
        }
        sleep(INTERVAL).await;
    }
}
