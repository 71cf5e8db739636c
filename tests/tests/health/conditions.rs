//! Slow links and disks are healthy; a disk that hangs is not.

use std::time::Duration;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::testbed::{Conditions, HANGS, Host, Link};
use cluster_tests::wait::wait_until;

use crate::health::{ALL, NO_FAILOVER, shows, status_becomes};

#[test]
#[ignore = "needs root, FUSE and TUN"]
fn distant_masters_with_slow_disks_are_healthy() -> Result<()> {
    let slow = Conditions {
        link: Link::round_trip(Duration::from_millis(300)),
        sync_time: Duration::from_millis(500),
    };
    let mut cluster = Cluster::builder()
        .own_timers()
        .tls()
        .under(Conditions::default())
        .start()?;
    cluster.testbed().set(slow);
    cluster.testbed().set_links_of(Host::Clients, slow.link);
    wait_until("status is healthy and shows the conditions", PATIENCE, || {
        let report = status_becomes(&cluster, ALL, 0, &[])?;
        // Lower bounds that no faster or busier machine can miss.
        let has_measured = |index: &usize| {
            let health = &report["replicas"][index]["health"];
            let next = ((index + 1) % 3 + 1).to_string();
            health["sync_micros"].as_u64() >= Some(500_000)
                && health["round_trip_micros"][next].as_u64() >= Some(300_000)
        };
        ensure!(ALL.iter().all(has_measured), "{report:#}");
        Ok(true)
    })?;
    let leader = cluster.wait_for_leader()?;
    status_becomes(&cluster, &[leader], 0, &[])?;
    shows(&cluster, 0, "/ui/masters", &["3 of 3 healthy"])?;
    // The page lists every finding, and this cluster has TLS without authentication.
    wait_until("the page has no finding about the conditions", PATIENCE, || {
        let page = http::get(cluster.port(0), "/ui/masters", PATIENCE)?.text();
        let mut entries = page.split("troubleshooting.md#").skip(1);
        ensure!(entries.all(|it| it.starts_with("a-port-is-not-secured")), "{page}");
        Ok(true)
    })?;
    shows(&cluster, 0, "/metrics", &["\nmesoraft_raft_healthy 1\n"])?;
    cluster.passed()
}

#[test]
#[ignore = "needs root, FUSE and TUN"]
fn a_disk_that_hangs_is_named_although_nothing_is_written() -> Result<()> {
    let mut cluster = Cluster::builder().own_timers().under(Conditions::default()).start()?;
    status_becomes(&cluster, ALL, 0, &[])?;
    let leader = cluster.wait_for_leader()?;
    let follower = (leader + 1) % 3;
    cluster.testbed().set_sync_time(follower, HANGS);
    for named in [ALL, &[leader]] {
        status_becomes(&cluster, named, 1, &[NO_FAILOVER, "hangs: a sync takes"])?;
    }
    shows(
        &cluster,
        leader,
        "/ui/masters",
        &[&format!("The disk of master {} hangs", follower + 1)],
    )?;
    shows(
        &cluster,
        leader,
        "/metrics",
        &["\nmesoraft_raft_health_findings{kind=\"disk_hangs\"} 1\n"],
    )?;
    cluster.testbed().set_sync_time(follower, Duration::ZERO);
    status_becomes(&cluster, ALL, 0, &[])?;
    cluster.passed()
}
