//! Members that come back at other addresses, and ids that do not come back.

use std::collections::BTreeMap;

use crate::support::{CALM, Cluster, Recorder, Replica, configs, free_address, wait_for};
use replicated_log::{Admin, AdminError, MemoryStore, ReplicaConfig, ReplicatedLog, StartError, Status};
use seams::Seams;

/// Gives a stopped replica another address; the rest of its configuration stays.
fn move_to_new_address(config: &mut ReplicaConfig) -> String {
    config.listen = free_address();
    config.advertise = config.listen.to_string();
    config.initial_members.insert(config.node_id, config.advertise.clone());
    config.advertise.clone()
}

fn has_voter_at(node_id: u64, address: &str) -> impl Fn(&Status) -> bool + use<'_> {
    move |status| status.voters.get(&node_id).is_some_and(|voter| voter == address)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_have_all_moved_find_each_other_and_lead_on() {
    let mut cluster = Cluster::new(3, None).await;
    cluster.propose("before").await;
    for node_id in 1..=3 {
        cluster.replica_mut(node_id).kill().await;
    }
    let mut members = BTreeMap::new();
    for replica in &mut cluster.replicas {
        members.insert(replica.config.node_id, move_to_new_address(&mut replica.config));
    }
    for replica in &mut cluster.replicas {
        replica.config.initial_members.clone_from(&members);
        replica.start().await;
    }
    cluster.leader().await;
    for replica in cluster.running() {
        let status = wait_for(replica.log(), "the new addresses are written down", |status| {
            status.voters == members
        })
        .await;
        assert!(status.learners.is_empty() && status.removed.is_empty(), "{status:#?}");
    }
    cluster.propose("after").await;
    assert_eq!(cluster.settled().await, ["before", "after"]);
}

/// Each is told nothing but its own new address; what it knows of the others is older than that.
#[tokio::test(flavor = "multi_thread")]
async fn members_move_one_after_the_other_while_the_cluster_works() {
    let mut cluster = Cluster::new(3, None).await;
    for node_id in 1..=3 {
        cluster.replica_mut(node_id).kill().await;
        cluster.propose(&format!("without {node_id}")).await;
        let address = move_to_new_address(&mut cluster.replica_mut(node_id).config);
        cluster.replica_mut(node_id).start().await;
        for replica in cluster.running() {
            wait_for(
                replica.log(),
                "it knows the new address",
                has_voter_at(node_id, &address),
            )
            .await;
        }
        cluster.settled().await;
    }
    cluster.propose("last").await;
    assert_eq!(cluster.settled().await, ["without 1", "without 2", "without 3", "last"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_founded_at_an_address_of_no_use_can_grow_once_it_has_a_better_one() {
    let mut config = configs(1, None).remove(0);
    config.advertise = free_address().to_string();
    config.initial_members = BTreeMap::from([(1, config.advertise.clone())]);
    let mut first = Replica::new(config);
    wait_for(first.start().await, "it leads", Status::is_leader).await;
    first.kill().await;
    first.config.advertise = format!("localhost:{}", first.config.listen.port());
    first.config.initial_members = BTreeMap::from([(1, first.config.advertise.clone())]);
    let address = first.config.advertise.clone();
    wait_for(first.start().await, "it is known there", has_voter_at(1, &address)).await;

    let listen = free_address();
    let mut config = ReplicaConfig::new(2, "test", listen);
    config.memory_store = Some(MemoryStore::new());
    config.timers = CALM;
    config.join = vec![address];
    let mut second = Replica::new(config);
    wait_for(second.start().await, "it votes", has_voter_at(2, &listen.to_string())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_id_does_not_come_back_with_an_empty_directory() {
    let mut cluster = Cluster::new(3, None).await;
    let leader = cluster.leader().await;
    let lost = 1 + leader % 3;
    cluster.replica_mut(lost).kill().await;
    let log = cluster.replica(leader).log();
    log.remove(lost).await.unwrap();
    let status = wait_for(log, "it is removed", |status| status.removed.contains(&lost)).await;
    assert!(
        status.learners.is_empty() && !status.voters.contains_key(&lost),
        "{status:#?}"
    );

    let mut config = cluster.replica(lost).config.clone();
    config.memory_store = Some(MemoryStore::new());
    config.initial_members.clear();
    config.join = vec![cluster.replica(leader).config.advertise.clone()];
    match ReplicatedLog::open(config, Seams::real(), Recorder::default()).await {
        Err(error @ StartError::Join { .. }) => {
            let text = error.to_string();
            assert!(
                text.contains(&format!("node {lost} was removed from this cluster")),
                "{text}"
            );
        }
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("it came back"),
    }
    let admin = Admin::new(vec![cluster.replica(leader).config.advertise.clone()], Seams::real());
    match admin.add_learner(lost, "127.0.0.1:1").await {
        Err(AdminError::Refused { reason, .. }) => assert!(reason.contains("cannot be reused"), "{reason}"),
        other => panic!("{other:?}"),
    }

    // With its directory whole it finds out that it was removed.
    let former = cluster.replica_mut(lost).start().await;
    wait_for(former, "it says so", |status| {
        status
            .notices
            .iter()
            .any(|notice| notice.contains("was removed from cluster"))
    })
    .await;
}
