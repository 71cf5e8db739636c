//! Finishes a change of the voters whose leader died between its two steps.
//!
//! Releases up to 0.4.0 change voters by joint consensus: first both the old and the new voters are asked, then only the new
//! ones. A leader that dies after the first step leaves a cluster that needs a quorum of the old voters for ever, among them
//! perhaps the very one that was to be replaced. The next leader takes the second step.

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

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use openraft::EntryPayload;

    use super::*;
    use crate::fixture;
    use crate::type_config::{Membership, Node};

    #[tokio::test(start_paused = true)]
    async fn a_removal_that_an_earlier_release_began_is_completed() {
        let (raft, _) = fixture::replica(&Default::default()).await;
        let nodes = BTreeMap::from([1, 2, 3].map(|id| (id, Node::new(id.to_string()))));
        let joint = Membership::new(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3])], nodes).unwrap();
        let entries = vec![fixture::members(), fixture::entry(1, EntryPayload::Membership(joint))];
        raft.append_entries(fixture::append(entries, None))
            .await
            .unwrap()
            .unwrap();
        raft.trigger().elect(false).await.unwrap();
        let wait = raft.wait(Some(Duration::from_secs(30)));
        wait.applied_index(Some(2), "it leads").await.unwrap();

        assert!(finish_change(&raft).await.unwrap());
        let metrics = wait.voter_ids([2, 3], "the new voters remain").await.unwrap();
        assert!(metrics.membership_config.membership().get_node(&1).is_none());
        assert!(!finish_change(&raft).await.unwrap());
    }
}
