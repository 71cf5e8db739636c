//! A leader that was replaced without noticing must not let anybody read, however its old messages and their replies are
//! delayed.

use std::time::Duration;

use crate::support::gated::{Gated, Way};
use crate::support::{Cluster, command, configs, wait_for};
use replicated_log::{ReadError, Timers};
use seams::Peek;

/// Time for everything to happen that can happen at once; costs nothing with a paused clock.
const MOMENT: Duration = Duration::from_millis(2);

async fn settled_cluster(network: &Gated) -> Cluster {
    let mut configs = configs(3, None);
    for config in &mut configs {
        config.timers = Timers::LAN;
    }
    let cluster = Cluster::on(network, configs).await;
    cluster.propose("before").await;
    cluster.settled().await;
    cluster
}

/// The reply to a request with entries comes late, after a later request without entries has been sent, and been lost.
/// Both end at the same entry; openraft takes the reply for one to both, and the leader for confirmed after the read
/// began. See `src/reads.rs`.
#[tokio::test(start_paused = true)]
async fn late_replies_confirm_no_leader_that_was_replaced() {
    let network = Gated::default();
    let cluster = settled_cluster(&network).await;
    let old = cluster.leader().await;
    let log = cluster.replica(old).log().clone();
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();

    // The others store an entry; their replies are on their way for long.
    for other in &others {
        network.hold(Way::Replies(*other, old), true);
    }
    let entry = log.status().peek().last_log.unwrap() + 1;
    log.propose_with(command("late"), |_| {}).unwrap();
    for other in &others {
        wait_for(cluster.replica(*other).log(), "it has the entry", |status| {
            status.last_log == Some(entry)
        })
        .await;
    }
    // Nothing else gets through; so one of them replaces the leader, and a write is acknowledged.
    for other in &others {
        network.hold(Way::Requests(old, *other), true);
        network.hold(Way::Requests(*other, old), true);
    }
    let elected = |status: &replicated_log::Status| status.leader.is_some_and(|leader| leader != old);
    let new = wait_for(cluster.replica(others[0]).log(), "another leads", elected).await;
    let new = new.leader.unwrap();
    let applied = cluster.replica(new).log().propose(command("newer")).await.unwrap();

    let read = tokio::spawn(async move { log.read_barrier().await });
    tokio::time::sleep(MOMENT).await;
    assert!(
        cluster.replica(old).log().status().peek().is_leader(),
        "it believes that it leads"
    );
    // The first reply commits the entry. That is told to the other follower, by a request without entries, which is lost.
    // Then that follower's reply to the entry itself comes.
    let last = others.iter().find(|other| **other != new).unwrap();
    for follower in [new, *last] {
        network.hold(Way::Replies(follower, old), false);
        tokio::time::sleep(MOMENT).await;
    }
    assert_eq!(
        cluster.replica(old).machine.commands(),
        ["before", "late"],
        "the old leader has the late replies"
    );
    assert!(
        !read.is_finished(),
        "read {:?} after {} was acknowledged",
        read.await,
        applied.position
    );

    // Once it hears of the new leader, reads go there.
    for other in &others {
        network.hold(Way::Requests(old, *other), false);
        network.hold(Way::Requests(*other, old), false);
    }
    if let Ok(position) = read.await.unwrap() {
        assert!(
            position >= applied.position,
            "read up to {position} after {} was acknowledged",
            applied.position
        );
    }
    assert!(crate::support::read(cluster.replica(old).log()).await >= applied.position);
    assert_eq!(cluster.settled().await, ["before", "late", "newer"]);
}

/// As in a hand-over. "Unavailable" would have the reader give up, while the next leader is ready.
#[tokio::test(start_paused = true)]
async fn a_read_that_meets_a_later_term_is_sent_on() {
    let network = Gated::default();
    let cluster = settled_cluster(&network).await;
    let old = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    for other in &others {
        network.hold(Way::Requests(old, *other), true);
        network.hold(Way::Requests(*other, old), true);
    }
    for other in &others {
        let elected = |status: &replicated_log::Status| status.leader.is_some_and(|leader| leader != old);
        wait_for(cluster.replica(*other).log(), "another leads", elected).await;
    }
    let log = cluster.replica(old).log().clone();
    let read = tokio::spawn(async move { log.read_barrier().await });
    tokio::time::sleep(MOMENT).await;
    assert!(!read.is_finished(), "it believes that it leads, and asks");
    for other in &others {
        network.hold(Way::Requests(old, *other), false);
    }
    assert_eq!(read.await.unwrap(), Err(ReadError::NotLeader { leader: None }));
}
