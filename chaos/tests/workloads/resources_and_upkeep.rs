use std::time::Duration;

use chaos::hollow::Fleet;
use chaos::workload::{Options, Workload};
use seams::Seams;

use crate::cluster::{Cluster, judge, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frameworks_keep_volumes_while_operators_take_agents_and_a_leader_away() {
    let mut cluster = Cluster::start(3).await;
    let options = |workload: Workload, rate: f64| Options {
        rate,
        hosts: Workload::Agents.name().to_owned(),
        ends_agents: true,
        executors: true,
        ..workload.options()
    };
    let world = || chaos::workload::World {
        pace: 10,
        ..cluster.world()
    };
    // The agents share the pace: an update whose acknowledgement the failover loses holds a drain until it is repeated.
    let agents = chaos::workload::fleet(&world(), &Workload::Agents.options(), 4);
    let fleet = Fleet::start(agents, Seams::real()).await.unwrap();
    let running = [
        start(Workload::Tasks, world(), options(Workload::Tasks, 30.0)),
        start(Workload::Volumes, world(), options(Workload::Volumes, 20.0)),
        start(Workload::Upkeep, world(), options(Workload::Upkeep, 10.0)),
    ];
    cluster.load(Duration::from_secs(4), 300).await;
    let (_, leader) = cluster.leader().await;
    cluster.masters[leader].take().unwrap().shutdown(false).await;
    cluster.load(Duration::from_secs(4), 300).await;
    let mut summaries = Vec::new();
    // The operator first: a drain completes only while the frameworks acknowledge its updates.
    for workload in running.into_iter().rev() {
        summaries.push(workload.stop().await);
    }
    drop(fleet);
    let history = cluster.stop().await;
    let [upkeep, volumes, tasks] = summaries.as_slice() else {
        panic!("{summaries:?}")
    };
    assert!(tasks.count("updated") > 20, "{tasks:?}");
    assert!(
        volumes.count("RESERVE") > 2 && volumes.count("CREATE") > 0,
        "{volumes:?}"
    );
    assert!(volumes.count("read/ok") > 5, "{volumes:?}");
    assert!(upkeep.count("write/ok") > 4, "{upkeep:?}");
    assert_eq!(upkeep.count("left-out-of-use"), 0, "{upkeep:?}");
    judge(&history);
}
