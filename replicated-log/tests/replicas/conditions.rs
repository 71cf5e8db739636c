//! Default timers under long round trips, slow disks and partial partitions.
//!
//! The clock is paused and the network is in memory, so the times here count round trips and syncs and do not depend on the machine.

use std::time::Duration;

use bytes::Bytes;
use replicated_log::{Event, MemoryStore, NodeId, ProposeError, Timers};
use seams::Peek;
use tokio::time::{Instant, sleep, timeout};

use crate::support::gated::{Gated, Way};
use crate::support::{Cluster, Replica, command, configs, read, wait_for};

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// The number of members, and the round trip and sync time of all of them in milliseconds.
const CONDITIONS: [(u64, (u64, u64)); 5] = [(3, (0, 0)), (3, (30, 0)), (3, (0, 500)), (3, (300, 0)), (5, (300, 500))];

struct Stage {
    network: Gated,
    cluster: Cluster,
}

impl Stage {
    /// Bootstraps a cluster under the conditions, and lets the members measure them.
    async fn new(count: u64, (round_trip, sync): (u64, u64)) -> Stage {
        let network = Gated::default();
        let mut configs = configs(count, None);
        for config in &mut configs {
            config.timers = Timers::default();
            config
                .memory_store
                .as_ref()
                .unwrap()
                .set_latency(millis(sync)..=millis(sync));
            (1..=count + 1).for_each(|other| {
                network.set_delay(config.node_id, other, millis(round_trip / 2));
                network.set_delay(other, config.node_id, millis(round_trip / 2));
            });
        }
        let cluster = Cluster::on(&network, configs).await;
        let stage = Stage { network, cluster };
        stage.write(None).await;
        sleep(Duration::from_secs(1) + 2 * millis(round_trip + sync)).await;
        stage
    }

    fn others(&self, node_id: NodeId) -> Vec<NodeId> {
        let running = self.cluster.running().map(|replica| replica.config.node_id);
        running.filter(|other| *other != node_id).collect()
    }

    fn disk(&self, node_id: NodeId) -> &MemoryStore {
        self.cluster.replica(node_id).config.memory_store.as_ref().unwrap()
    }

    fn cut(&self, one: NodeId, other: NodeId, is_cut: bool) {
        self.network.block(one, other, is_cut);
        self.network.block(other, one, is_cut);
    }

    /// Writes at any leader but `avoided` until that is acknowledged; returns which one did.
    async fn write(&self, avoided: Option<NodeId>) -> NodeId {
        let acknowledged = async {
            loop {
                for replica in self.cluster.running() {
                    let status = replica.log().status().peek().clone();
                    let is_wanted = status.is_leader() && Some(status.node_id) != avoided;
                    if is_wanted && replica.log().propose(command("write")).await.is_ok() {
                        return status.node_id;
                    }
                }
                sleep(millis(1)).await;
            }
        };
        timeout(Duration::from_secs(30), acknowledged)
            .await
            .expect("a write is acknowledged")
    }

    /// Writes for a while, and fails if that sees an election.
    async fn stays_with(&self, leader: NodeId, time: Duration) {
        let log = self.cluster.replica(leader).log();
        let (term, end) = (log.status().peek().term, Instant::now() + time);
        while Instant::now() < end {
            assert_eq!(log.propose(command("steady")).await.unwrap().position.term, term);
            sleep(millis(200)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_within_five_round_trips_and_syncs() {
    for (count, (round_trip, sync)) in CONDITIONS {
        let mut stage = Stage::new(count, (round_trip, sync)).await;
        let leader = stage.write(None).await;
        read(stage.cluster.replica(stage.others(leader)[0]).log()).await;
        sleep(millis(round_trip + sync)).await;
        stage.cluster.replica_mut(leader).kill().await;
        let killed = Instant::now();
        let next = stage.write(None).await;
        let (took, bound) = (killed.elapsed(), millis(30 + 5 * round_trip + 5 * sync));
        assert!(took <= bound, "{count} members, {round_trip} ms, {sync} ms: {took:?}");
        let log = stage.cluster.replica(next).log();
        assert_eq!(log.leadership_endings(), [(1, "its process ended".to_owned())].into());
        assert_eq!(log.status().peek().term, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_is_replaced_within_ten_round_trips_and_five_syncs() {
    for (count, (round_trip, sync)) in CONDITIONS {
        let stage = Stage::new(count, (round_trip, sync)).await;
        let leader = stage.write(None).await;
        stage.stays_with(leader, Duration::from_secs(1)).await;
        stage
            .others(leader)
            .into_iter()
            .for_each(|other| stage.cut(leader, other, true));
        let cut = Instant::now();
        let next = stage.write(Some(leader)).await;
        let (took, bound) = (cut.elapsed(), millis(200 + 10 * round_trip + 5 * sync));
        assert!(took <= bound, "{count} members, {round_trip} ms, {sync} ms: {took:?}");
        assert_eq!(
            stage
                .cluster
                .replica(next)
                .log()
                .counters()
                .get(Event::ElectionsByTimer),
            1
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_limping_leader_hands_over_once_and_says_why() {
    type Fault = fn(&Stage, NodeId);
    let faults: [(Fault, &str); 3] = [
        (
            |stage, leader| {
                for other in stage.others(leader) {
                    stage.network.set_delay(leader, other, millis(16));
                }
            },
            "its network or CPU was slow",
        ),
        (
            |stage, leader| stage.disk(leader).set_latency(millis(80)..=millis(80)),
            "its disk was slow",
        ),
        (
            |stage, leader| stage.disk(leader).set_stalled(true),
            "its disk was slow",
        ),
    ];
    for (count, (fault, reason)) in [5, 3, 3].into_iter().zip(faults) {
        let stage = Stage::new(count, (0, 0)).await;
        let leader = stage.write(None).await;
        fault(&stage, leader);
        let began = Instant::now();
        let next = stage.write(Some(leader)).await;
        assert!(
            began.elapsed() <= Duration::from_secs(10),
            "{reason}: {:?}",
            began.elapsed()
        );
        wait_for(stage.cluster.replica(leader).log(), "it lets its clients go", |it| {
            !it.is_leader()
        })
        .await;
        stage.stays_with(next, Duration::from_secs(9)).await;
        let endings = stage.cluster.replica(next).log().leadership_endings();
        assert!(endings[&1].starts_with(reason), "{endings:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_with_a_hung_disk_does_not_report_a_changed_address() {
    let stage = Stage::new(3, (0, 0)).await;
    let leader = stage.write(None).await;
    stage.disk(leader).set_stalled(true);
    let next = stage.write(Some(leader)).await;
    let log = stage.cluster.replica(leader).log();
    let notices = wait_for(log, "it warns", |it| !it.notices.is_empty()).await.notices;
    let expected = format!("not following the leader, node {next}: check this replica's disk");
    assert!(notices.iter().all(|it| it.starts_with(&expected)), "{notices:?}");
    stage.disk(leader).set_stalled(false);
    wait_for(log, "the warning ends", |it| it.notices.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_handover_that_never_reaches_the_successor_ends_with_an_election() {
    let stage = Stage::new(3, (0, 0)).await;
    let leader = stage.write(None).await;
    let successor = stage.others(leader)[0];
    stage.network.hold(Way::Requests(leader, successor), true);
    let (log, began) = (stage.cluster.replica(leader).log(), Instant::now());
    log.transfer_leadership(Some(successor)).await.unwrap();
    stage.write(Some(leader)).await;
    assert!(began.elapsed() <= millis(500), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn one_follower_that_is_slow_or_cut_off_causes_no_election() {
    let stage = Stage::new(3, (0, 0)).await;
    let leader = stage.write(None).await;
    let follower = stage.others(leader)[0];
    stage.network.set_delay(follower, leader, millis(300));
    stage.disk(follower).set_latency(millis(500)..=millis(500));
    stage.stays_with(leader, Duration::from_secs(10)).await;
    stage.cut(leader, follower, true);
    stage.stays_with(leader, Duration::from_secs(20)).await;
    let health = stage.cluster.replica(follower).log().health();
    assert!(
        health.unreachable.keys().eq([&leader]) && health.leader.is_none(),
        "{health:?}"
    );
    assert!(health.sync_time >= Some(millis(500)), "{health:?}");
    stage.cut(leader, follower, false);
    stage.stays_with(leader, Duration::from_secs(10)).await;
    stage.cluster.settled().await;
}

#[tokio::test(start_paused = true)]
async fn a_connection_for_entries_that_alone_goes_silent_is_replaced() {
    let stage = Stage::new(2, (0, 0)).await;
    let log = stage.cluster.replica(stage.write(None).await).log();
    stage.network.silence_connection_with("swallowed");
    assert_eq!(log.propose(command("swallowed")).await, Err(ProposeError::Unknown));
    stage.write(None).await;
}

#[tokio::test(start_paused = true)]
async fn partial_partitions_end_with_a_leader_that_makes_progress() {
    /// Whether what the first sends reaches the second; member 1 leads.
    type Reaches = fn(NodeId, NodeId) -> bool;
    let partitions: [(&str, Reaches); 5] = [
        ("one follower only", |from, to| from.min(to) > 1 || from.max(to) == 2),
        ("chain", |from, to| from.abs_diff(to) == 1),
        ("star", |from, to| from == 3 || to == 3),
        ("nothing out", |from, _| from != 1),
        ("nothing in", |_, to| to != 1),
    ];
    for (name, reaches) in partitions {
        let stage = Stage::new(5, (10, 2)).await;
        assert_eq!(stage.write(None).await, 1);
        for (from, to) in (1..=5).flat_map(|from| (1..=5).map(move |to| (from, to))) {
            stage.network.block(from, to, !reaches(from, to));
        }
        let began = Instant::now();
        let next = stage.write(Some(1)).await;
        assert!(
            began.elapsed() <= Duration::from_secs(5),
            "{name}: {:?}",
            began.elapsed()
        );
        stage.stays_with(next, Duration::from_secs(9)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn large_entries_and_a_snapshot_get_through_a_link_that_takes_minutes_for_them() {
    let mut stage = Stage::new(3, (300, 500)).await;
    // What TCP carries at this distance with 2 % loss.
    stage.network.set_bandwidth(45_000);
    let leader = stage.write(None).await;
    let log = stage.cluster.replica(leader).log().clone();
    log.propose_with(Bytes::from(vec![7; 1 << 20]), drop).unwrap();
    sleep(Duration::from_secs(20)).await;
    assert_eq!(stage.write(None).await, leader);

    let applied = read(&log).await;
    log.snapshot().await.unwrap();
    wait_for(&log, "it has a snapshot", |status| status.snapshot >= Some(applied)).await;
    log.purge(applied.index).await.unwrap();
    wait_for(&log, "it has purged", |status| status.purged >= Some(applied)).await;
    let mut config = configs(4, None).remove(3);
    config.initial_members.clear();
    config.timers = Timers::default();
    config.join = vec![log.raft_address().to_string()];
    config
        .memory_store
        .as_ref()
        .unwrap()
        .set_latency(millis(500)..=millis(500));
    let mut joiner = Replica {
        seams: stage.network.seams(4),
        ..Replica::new(config)
    };
    let mut status = joiner.start().await.status();
    let voting = timeout(
        Duration::from_secs(90),
        status.wait_for(|status| status.voters.contains_key(&4)),
    );
    drop(voting.await.expect("it becomes a voter").unwrap());
    assert_eq!(joiner.log().counters().get(Event::SnapshotsInstalled), 1);
    stage.cluster.replicas.push(joiner);
    stage.stays_with(leader, Duration::from_secs(5)).await;
}
