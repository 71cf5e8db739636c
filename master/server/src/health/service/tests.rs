//! Three masters in this process, so that a test can block an actor.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use tokio::runtime::{Builder, Handle};
use tokio::time::{sleep, timeout};

use super::*;
use crate::health::FindingKind as Kind;
use crate::{Master, MasterConfig, actor};

const LIMIT: Duration = Duration::from_secs(120);

async fn until<T>(what: &str, found: impl Fn() -> Option<T>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out until {what}");
        sleep(TICK).await;
    }
}

async fn three_masters(log_runtime: Option<Handle>) -> Vec<Master> {
    let ports = BTreeMap::from([1, 2, 3].map(|id| (id, local_cluster::ports::free_port())));
    let start = async |node_id| {
        let config = MasterConfig {
            node_id,
            port: 0,
            log_runtime: log_runtime.clone(),
            raft_port: ports[&node_id],
            initial_cluster: ports
                .iter()
                .map(|(id, port)| (*id, format!("127.0.0.1:{port}")))
                .collect(),
            // On a busy host, an ordinary election must not come first.
            raft_heartbeat: Duration::from_millis(250),
            raft_election_min: Duration::from_secs(1),
            raft_election_max: Duration::from_secs(2),
            ..MasterConfig::default()
        };
        Master::open(config, Seams::real()).await.unwrap()
    };
    join_all([1, 2, 3].map(start)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_actor_is_stuck_hands_over_is_reported_and_fails() {
    let masters = three_masters(None).await;
    let leading = || masters.iter().filter(|it| it.context().leader.peek().is_here());
    let old = until("a master leads", || leading().next()).await;
    let (context, term) = (old.context().clone(), old.status().peek().term);
    let (release, blocked) = std::sync::mpsc::sync_channel::<()>(0);
    tokio::spawn(async move { actor::ask(&context, move |_| seams::block_in_place(|| blocked.recv())).await });

    let new = until("another leads", || {
        leading().find(|it| it.local_addr() != old.local_addr())
    })
    .await;
    let finding = until("the stuck master is reported", || {
        let assessment = new.context().health.assessment.load();
        assessment.findings.iter().find(|it| it.kind == Kind::Stuck).cloned()
    });
    assert_eq!(finding.await.node_id, Some(old.context().config.node_id));
    assert!(timeout(LIMIT, old.failed()).await.unwrap().contains("stuck"));
    assert_eq!(new.context().log.leadership_endings()[&term], "its event loop is stuck");
    drop(release);
    join_all(masters.into_iter().map(|master| master.shutdown(false))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_actor_is_only_busy_keeps_leading() {
    let log_runtime = Builder::new_multi_thread()
        .thread_name("log")
        .enable_all()
        .build()
        .unwrap();
    let masters = three_masters(Some(log_runtime.handle().clone())).await;
    let leader = until("a master leads", || {
        masters.iter().find(|it| it.context().leader.peek().is_here())
    })
    .await;
    let (context, term) = (leader.context().clone(), leader.status().peek().term);
    let work = move || {
        while !context.service.evidence().is_some_and(|it| it.stuck) {}
        // Several times as long as a blocked actor would get.
        let end = Instant::now() + SILENT_TICKS * tick_length(&context);
        while Instant::now() < end {}
    };
    let working = actor::ask(leader.context(), |_| seams::block_in_place(work));
    assert_eq!(timeout(LIMIT, working).await, Ok(Some(())));
    assert_eq!(leader.status().peek().term, term);
    join_all(masters.into_iter().map(|master| master.shutdown(false))).await;
    log_runtime.shutdown_background();
}
