//! Replaces a voter that stays dead by a spare.
//!
//! The first entry promotes the spare and marks the dead voter as a spare, and the second demotes the marked voter. The number of
//! voters thus never shrinks, and any leader can take the second step.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::membership;
use crate::NodeId;
use crate::error::MembershipError;
use crate::network::server::Context;
use crate::removed::Annotations;
use crate::status::Status;

const INTERVAL: Duration = Duration::from_secs(1);
/// After a long outage of the network, a voter may reconnect this much later than a spare.
const RECONNECT_TIME: Duration = Duration::from_secs(4);

/// Former voters that were replaced, or are being replaced.
pub(crate) fn replaced(context: &Context) -> BTreeSet<NodeId> {
    Annotations::of(context.raft.metrics().borrow_watched().membership_config.membership()).spares
}

/// The learners that may replace a voter.
pub(crate) fn spares(context: &Context, status: &Status) -> Vec<NodeId> {
    let replaced = replaced(context);
    let is_spare =
        |id: &NodeId| replaced.contains(id) || context.peers.guard().summary_of(*id).is_some_and(|it| it.is_spare);
    status.learners.keys().copied().filter(is_spare).collect()
}

/// Runs on every replica; acts while it leads.
pub(super) async fn run(context: Context) {
    let mut statuses = context.status.clone();
    while let Ok(status) = statuses.wait_for(Status::is_leader).await.map(|status| status.clone()) {
        match step(&context, &status).await {
            Ok(true) => continue,
            Ok(false) => {}
            Err(error) => tracing::warn!(node_id = status.node_id, %error, "cannot replace a voter yet"),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns whether another step follows.
async fn step(context: &Context, status: &Status) -> Result<bool, MembershipError> {
    let Context { raft, peers, pause, .. } = context;
    let now = membership::current(raft).await?;
    let (voters, replaced) = (
        Vec::from_iter(now.membership().voter_ids()),
        Annotations::of(now.membership()).spares,
    );
    match voters.iter().find(|voter| replaced.contains(voter)) {
        Some(voter) if *voter == status.node_id => {
            membership::transfer_leadership(raft, pause, peers, status, None).await?
        }
        Some(voter) => membership::demote(raft, peers, *voter).await?,
        None => {
            let Some((voter, spare)) = choose(context, status, &voters) else {
                return Ok(false);
            };
            tokio::time::sleep(RECONNECT_TIME).await;
            if choose(context, status, &voters) == Some((voter, spare)) {
                tracing::warn!(
                    node_id = status.node_id,
                    voter,
                    spare,
                    "replacing a dead voter by a spare"
                );
                membership::promote_in_place_of(raft, peers, spare, Some(voter)).await?;
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// A voter that no member reaches, and the best spare for it.
fn choose(context: &Context, status: &Status, voters: &[NodeId]) -> Option<(NodeId, NodeId)> {
    let (peers, reports) = (&context.peers, context.peers.links().reports());
    let is_reached = |voter| {
        reports
            .values()
            .flatten()
            .any(|report| report.round_trips.contains_key(&voter))
    };
    let is_dead =
        |voter: &NodeId| peers.links().silence(*voter) > context.config.replace_voter_after && !is_reached(*voter);
    let dead = voters.iter().copied().find(is_dead)?;
    let zone = |id| match id == status.node_id {
        true => Some(context.config.zone.clone()),
        false => peers.guard().summary_of(id).map(|summary| summary.zone),
    };
    let mut ready = spares(context, status);
    ready.retain(|spare| reports.contains_key(spare) && membership::can_vote(&context.raft, peers, *spare).is_ok());
    // A leader that started after the voter's death does not know its zone, and spreads the voters instead.
    let rank = |spare: &NodeId| {
        (
            zone(*spare) != zone(dead),
            voters.iter().filter(|id| zone(**id) == zone(*spare)).count(),
        )
    };
    Some((dead, ready.into_iter().min_by_key(rank)?))
}
