//! The cases of damage that the storage seeds of the simulation do not have.

use replicated_log::{MembershipError, MemoryStore, Repair, ReplicatedLog, StartError};
use seams::Peek;

use crate::support::{Cluster, PATIENCE, Recorder, Replica, configs, free_address, wait_for};

/// More than a member with a full disk accepts without writing.
const WRITES: usize = 190;

fn disk(cluster: &Cluster, node_id: u64) -> MemoryStore {
    cluster.replica(node_id).config.memory_store.clone().unwrap()
}

async fn start_with(replica: &Replica, repair: &Repair) -> Result<ReplicatedLog<Recorder>, StartError> {
    let mut config = replica.config.clone();
    (config.repair, config.is_learner) = (Some(repair.clone()), true);
    let starting = ReplicatedLog::open(config, replica.seams.clone(), Recorder::default());
    tokio::time::timeout(PATIENCE, starting).await.unwrap()
}

/// With an empty disk, at a new address.
fn newcomer(cluster: &Cluster, node_id: u64) -> Replica {
    let mut config = cluster.replica(1).config.clone();
    (config.node_id, config.listen, config.memory_store) = (node_id, free_address(), Some(MemoryStore::new()));
    config.advertise = config.listen.to_string();
    config.join = std::mem::take(&mut config.initial_members).into_values().collect();
    Replica::new(config)
}

async fn purging_cluster() -> Cluster {
    let mut configs = configs(3, None);
    for config in &mut configs {
        (config.snapshot_every, config.entries_kept) = (20, 5);
    }
    Cluster::of(configs).await
}

async fn write_until_purged(cluster: &Cluster, leader: u64) {
    for number in 0..WRITES {
        cluster.propose(&number.to_string()).await;
    }
    wait_for(cluster.replica(leader).log(), "the leader purges", |status| {
        status.purged.is_some_and(|at| at.index > 140)
    })
    .await;
}

async fn failure_of(log: &ReplicatedLog<Recorder>) -> String {
    let status = wait_for(log, "it fails", |status| status.fatal.is_some()).await;
    log.shutdown(false).await;
    status.fatal.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_does_not_get_the_identity_of_a_running_member() {
    let (cluster, repair) = (Cluster::new(3, None).await, Repair::default());
    let twin = newcomer(&cluster, 2);
    assert!(start_with(&twin, &repair).await.is_err() && repair.needs_restart());
    let error = start_with(&twin, &Repair::default()).await.err().unwrap();
    assert!(error.to_string().contains("another process runs as node 2"), "{error}");
    cluster.propose("after").await;
    assert_eq!(cluster.settled().await, ["after"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_directory_of_another_cluster_of_the_same_name_is_neither_served_nor_replaced() {
    let (mut cluster, mut other) = (Cluster::new(3, None).await, Cluster::new(1, None).await);
    other.replica_mut(1).kill().await;
    cluster.replica_mut(1).kill().await;
    disk(&cluster, 1).copy_from(&disk(&other, 1));
    let repair = Repair::default();
    // The others may still be electing a leader.
    let reason = match start_with(cluster.replica(1), &repair).await {
        Ok(log) => failure_of(&log).await,
        Err(error) => error.to_string(),
    };
    assert!(
        reason.contains("belongs to cluster id") && !repair.needs_restart(),
        "{reason}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_keeps_a_committed_entry_that_the_others_have_lost() {
    let (mut cluster, image) = (Cluster::new(3, None).await, MemoryStore::new());
    cluster.propose("before").await;
    cluster.settled().await;
    image.copy_from(&disk(&cluster, 2));
    cluster.replica_mut(3).kill().await;
    cluster.propose("lost").await;
    cluster.settled().await;
    for node_id in [1, 2] {
        cluster.replica_mut(node_id).kill().await;
    }
    disk(&cluster, 2).copy_from(&image);
    for node_id in [2, 3] {
        cluster.replica_mut(node_id).start().await;
    }
    cluster.propose("instead").await;

    let repair = Repair::default();
    let reason = failure_of(&start_with(cluster.replica(1), &repair).await.unwrap()).await;
    assert!(reason.contains("has lost committed writes"), "{reason}");
    let waits = async {
        while !repair
            .progress()
            .is_some_and(|progress| progress.contains("its files are kept"))
        {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        started = start_with(cluster.replica(1), &repair) => panic!("the start ended with {:?}", started.err()),
        () = waits => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_member_does_not_stop_the_purge_and_catches_up() {
    let cluster = purging_cluster().await;
    let leader = cluster.leader().await;
    let full = disk(&cluster, 1 + leader % 3);
    full.set_full(true);
    write_until_purged(&cluster, leader).await;
    full.set_full(false);
    assert_eq!(cluster.settled().await.len(), WRITES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_snapshot_is_repaired_for_a_member_that_needs_it() {
    let mut cluster = purging_cluster().await;
    let leader = cluster.leader().await;
    // It is stopped, so no older snapshot can be in transit to it.
    let member = 1 + leader % 3;
    cluster.replica_mut(member).kill().await;
    write_until_purged(&cluster, leader).await;
    let (log, store) = (cluster.replica(leader).log(), disk(&cluster, leader));
    log.snapshot().await.unwrap();
    wait_for(log, "the snapshot is complete", |status| {
        status.snapshot == status.applied
    })
    .await;
    let files = store.files();
    let snapshot = files.iter().find(|path| path.starts_with("snapshots")).unwrap();
    store.edit_file(snapshot, |bytes| bytes[200] ^= 1).unwrap();
    cluster.replica_mut(member).start().await;
    assert_eq!(cluster.settled().await.len(), WRITES);
    assert!(store.files().iter().any(|path| path.starts_with("damaged")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_learner_is_not_promoted() {
    let cluster = Cluster::new(3, None).await;
    let learner = start_with(&newcomer(&cluster, 4), &Repair::default()).await.unwrap();
    wait_for(&learner, "it has joined", |status| status.learners.contains_key(&4)).await;
    learner.shutdown(false).await;
    let leader = cluster.replica(cluster.leader().await).log();
    let error = leader.promote(4).await.unwrap_err();
    assert!(
        matches!(&error, MembershipError::Rejected { reason } if reason.contains("does not respond")),
        "{error}"
    );
    assert_eq!(leader.status().peek().voters.len(), 3);
}
