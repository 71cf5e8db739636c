//! Finishes a change of the voters whose leader died between its two steps.
//!
//! Voters change by joint consensus: first both the old and the new voters are asked, then only the new ones. A leader
//! that dies after the first step leaves a cluster that needs a quorum of the old voters for ever, among them perhaps
//! the very one that was to be replaced. Whoever leads next takes the second step.

use std::time::Duration;

use seams::Peek;
use tokio::sync::watch;

use super::Raft;
use super::membership::finish_change;
use crate::counters::{Counters, Event};
use crate::status::Status;

/// For how long a change may be between its steps before it counts as left behind: the leader that began it takes the
/// second step itself, one entry later. Asking twice would do no harm.
const GRACE: Duration = Duration::from_millis(500);

/// Runs on every replica; acts while it leads. Ends with the replica.
pub(super) async fn finish_changes(raft: Raft, mut status: watch::Receiver<Status>, counters: Counters) {
    let is_left = |status: &Status| status.is_leader() && status.is_joint;
    while status.wait_for(is_left).await.is_ok() {
        tokio::time::sleep(GRACE).await;
        let now = status.peek().clone();
        if !is_left(&now) {
            continue;
        }
        match finish_change(&raft).await {
            // Whoever began it was only slow.
            Ok(false) => {}
            Ok(true) => {
                counters.count(Event::MembershipChangesFinished);
                tracing::info!(
                    node_id = now.node_id,
                    term = now.term,
                    "completed an interrupted membership change"
                );
            }
            Err(error) => {
                tracing::info!(node_id = now.node_id, %error, "a membership change is not complete yet")
            }
        }
    }
}
