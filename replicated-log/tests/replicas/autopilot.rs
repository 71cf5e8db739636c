//! The autopilot's steps on real replicas. The planner has its own tests.

use std::time::Duration;

use replicated_log::{Certainty, Control, Defect, NodeId};

use crate::support::supervised::Supervised;

/// A voter in each of three zones, and the spare 4 beside node 1, but far away.
async fn with_spare() -> Supervised {
    let mut cluster = Supervised::new(3, |config| {
        (config.zone, config.replace_voter_after) = (config.node_id.to_string(), Duration::from_secs(5));
    })
    .await;
    cluster.join(4, |config| config.is_spare = true).await;
    cluster.network.set_delay(1, 2, Duration::from_millis(10));
    cluster.network.set_delay(1, 4, Duration::from_millis(50));
    cluster
}

async fn voters_become(cluster: &Supervised, voters: [NodeId; 3]) {
    cluster
        .until(&format!("the voters are {voters:?}"), || {
            cluster.status(2).voters.keys().eq(&voters)
        })
        .await;
}

async fn plans(cluster: &Supervised, text: &str) {
    let has = || {
        cluster
            .run(2)
            .log
            .is_some_and(|log| log.autopilot().plan.iter().any(|note| note.contains(text)))
    };
    cluster.until(text, has).await;
}

#[tokio::test(start_paused = true)]
async fn a_spare_that_dies_during_its_promotion_costs_nothing_even_if_the_leader_restarts() {
    for victims in [&[4][..], &[4, 1]] {
        let mut cluster = with_spare().await;
        cluster.kill(&[3]).await;
        cluster.until("the swap has begun", || cluster.status(1).is_joint).await;
        cluster.kill(victims).await;
        victims[1..].iter().for_each(|leader| cluster.start(*leader));
        cluster.write("during").await;
        voters_become(&cluster, [1, 2, 4]).await;
        cluster.start(3);
        voters_become(&cluster, [1, 2, 3]).await;
        cluster.all_have(&["before", "during"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_voters_are_spread_again_when_their_zone_returns() {
    let mut cluster = with_spare().await;
    cluster.kill(&[3]).await;
    voters_become(&cluster, [1, 2, 4]).await;
    cluster.start(3);
    plans(
        &cluster,
        "replace voter 4 by node 3 if this lasts: zone 1 holds 2 of 3 voters",
    )
    .await;
    voters_become(&cluster, [1, 2, 3]).await;
    cluster.kill(&[1, 4]).await;
    cluster.write("without the first zone").await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_survives_restarts_and_holds_back_swaps_and_repairs() {
    let mut cluster = with_spare().await;
    cluster.kill(&[2]).await;
    assert_eq!(cluster.admin().control(Control::Pause).await.unwrap().len(), 1);
    cluster.kill(&[1, 3, 4]).await;
    cluster.disk(3).wipe();
    (1..=4).for_each(|node_id| cluster.start(node_id));
    cluster.reports(3, &["the autopilot is paused"]).await;
    plans(&cluster, "replace voter 3 by node 4 when resumed").await;

    // Resuming needs no leader.
    cluster.kill(&[1]).await;
    cluster.admin().control(Control::Resume).await.unwrap();
    cluster.start(1);
    cluster.all_have(&["before"]).await;
    let (status, failures) = cluster.admin().autopilot().await.unwrap();
    assert!(!status.paused && failures.is_empty());
    assert!(
        status
            .events
            .iter()
            .any(|it| it.node_id == Some(3) && it.action.starts_with("repair"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_made_things_worse_is_reversed_but_an_operators_stands() {
    let cluster = Supervised::new(3, |_| ()).await;
    let set_ranks = |ranks: &[(NodeId, u8)]| {
        let defects = ranks
            .iter()
            .map(|(id, rank)| (*id, vec![Defect::new(*rank, Certainty::Confirmed, "it is broken")]));
        (1..=3).for_each(|id| cluster.run(id).log.unwrap().set_defects(defects.clone().collect()));
    };
    set_ranks(&[(1, 10), (3, 30)]);
    cluster.until("it hands over", || cluster.leader() == Some(2)).await;
    set_ranks(&[(1, 10), (2, 30), (3, 30)]);
    plans(
        &cluster,
        "node 1 keeps the leadership although it is broken: no other voter",
    )
    .await;
    assert_eq!(cluster.admin().transfer_leadership(Some(3)).await, Ok(3));
    plans(
        &cluster,
        "node 3 keeps the leadership although it is broken: an operator chose it",
    )
    .await;
    let events = cluster.admin().autopilot().await.unwrap().0.events;
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| it.node_id)),
        [Some(1), Some(2), None]
    );
}

#[tokio::test(start_paused = true)]
async fn a_joiner_beside_a_dead_voter_costs_no_quorum_and_votes_once_that_voter_is_back_or_removed() {
    for returns in [true, false] {
        let mut cluster = Supervised::new(3, |_| ()).await;
        cluster.kill(&[3]).await;
        cluster.begin_join(4, |_| ());
        let reason = "would raise the quorum from 2 to 3 while voters [3] do not respond";
        let waits = || cluster.status(4).notices.iter().any(|it| it.contains(reason));
        cluster.until("it says why it waits", waits).await;
        let error = cluster.admin().promote(4).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        cluster.kill(&[4]).await;
        cluster.write("without both").await;

        cluster.start(4);
        match returns {
            true => cluster.start(3),
            false => cluster.admin().remove(3).await.unwrap(),
        }
        let votes = || cluster.status(4).voters.contains_key(&4) && cluster.status(4).notices.is_empty();
        cluster.until("it votes", votes).await;
        cluster.all_have(&["before", "without both"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_voter_that_cannot_lead_is_rejected_without_an_election() {
    let mut cluster = Supervised::new(5, |_| ()).await;
    let term = cluster.status(1).term;
    cluster.disk(4).set_full(true);
    cluster.write("full").await;
    cluster.kill(&[5]).await;
    for (to, reason) in [(5, "node 5 does not respond"), (4, "node 4 has a full or hung disk")] {
        let error = cluster.admin().transfer_leadership(Some(to)).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    cluster.write("after").await;
    assert_eq!((cluster.leader(), cluster.status(1).term), (Some(1), term));
    assert_eq!(cluster.admin().autopilot().await.unwrap().0.events, []);
    assert_eq!(cluster.admin().transfer_leadership(None).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_transfer_whose_successor_dies_costs_one_election() {
    let mut cluster = Supervised::new(3, |_| ()).await;
    cluster.network.set_delay(1, 3, Duration::from_millis(50));
    let (admin, term) = (cluster.admin(), cluster.status(1).term);
    let dies = async {
        let has_begun = || !cluster.run(1).log.unwrap().autopilot().events.is_empty();
        cluster.until("the transfer has begun", has_begun).await;
        cluster.kill(&[3]).await;
    };
    let (transferred, ()) = tokio::join!(admin.transfer_leadership(Some(3)), dies);
    let error = transferred.unwrap_err().to_string();
    assert!(error.contains("was elected instead"), "{error}");
    cluster.write("after").await;
    assert_eq!(cluster.status(1).term, term + 1);
}
