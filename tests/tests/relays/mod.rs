//! Clients that exit at any disconnection, behind a relay.

mod installed;
mod marathon;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::framework::{Framework, Library};
use cluster_tests::node::Node;
use cluster_tests::relay::{self, Fault, LEARNER};
use cluster_tests::wait::wait_until;
use cluster_tests::zookeeper::{self, SMALL_JVM};

/// With the store, default timers, and the principal `marathon`, whose secret is `secret`.
fn secured_cluster() -> Result<Cluster> {
    let builder = Cluster::builder().agents(2).own_timers().detection();
    let mut cluster = relay::lay_out(
        builder
            .master_flag("--zk_store")
            .master_flag("--authenticate_frameworks"),
    )?;
    let credentials = cluster.folder().join("credentials");
    std::fs::write(&credentials, "marathon secret\n")?;
    for master in &mut cluster.masters {
        master.set_flag("credentials", &credentials.display().to_string());
    }
    Ok(cluster)
}

fn wait_for_writes(candidate: &mut Node) -> Result<()> {
    let writes = |candidate: &Node| candidate.log_text().matches("leading\n").count();
    let before = writes(candidate);
    wait_until("the Curator client writes", PATIENCE, || {
        Ok(writes(candidate) > before + 1 || !candidate.is_running())
    })?;
    ensure!(candidate.is_running(), "{}", candidate.log_text());
    Ok(())
}

#[test]
#[ignore = "needs Go and Java"]
fn a_driver_and_a_curator_client_notice_only_the_end_of_their_relay() -> Result<()> {
    notice_only_the_end_of_their_relay(false)
}

/// As the schedulers of the DC/OS SDK.
#[test]
#[ignore = "needs Go and Java"]
fn both_can_use_one_zookeeper_address() -> Result<()> {
    notice_only_the_end_of_their_relay(true)
}

fn notice_only_the_end_of_their_relay(has_one_address: bool) -> Result<()> {
    let mut cluster = secured_cluster()?;
    cluster.masters[LEARNER].set_flag("relay_zk_store", &has_one_address.to_string());
    relay::start(&mut cluster)?;
    let source = zookeeper::sources("relay").join("Candidate.java").display().to_string();
    let port = cluster.masters[LEARNER].flag(if has_one_address { "relay_zk_port" } else { "zk_port" });
    let store = format!("127.0.0.1:{}", port.unwrap_or_default());
    let mut candidate = zookeeper::java("suites", cluster.folder(), "candidate", &SMALL_JVM, &[&source, &store])?;
    candidate.start()?;
    let credential = format!("--credential={}", cluster.folder().join("credentials").display());
    let options = ["--long=4", "--agents=2", "--shorts", &credential];
    let url = relay::url(&cluster, LEARNER);
    let mut driver = Framework::start_on(Library::MesosGo("v0"), &cluster, &url, "driver", &options)?;
    driver.wait_for_running(4)?;
    wait_for_writes(&mut candidate)?;
    let subscribed = driver.journal()?.len();

    for fault in Fault::ALL {
        let leader = cluster.wait_for_leader()?;
        fault.inject(&mut cluster, leader)?;
        driver.wait_for_progress(3)?;
        wait_for_writes(&mut candidate)?;
        relay::repair(&mut cluster)?;
        let journal = driver.journal()?;
        let noticed = ["disconnected", "subscribed"].map(|kind| journal.events(kind, subscribed).count());
        ensure!(noticed == [0, 0], "the driver noticed {fault:?}");
    }

    // A relay that is back at once still has to tell the driver that it has forgotten it.
    driver.wind_down()?;
    for is_planned in [true, false] {
        let position = driver.journal()?.len();
        match is_planned {
            true => cluster.terminate_master(LEARNER)?,
            false => cluster.masters[LEARNER].kill9()?,
        }
        relay::repair(&mut cluster)?;
        driver.wait_for_subscription(position)?;
    }
    driver.check()?;
    cluster.passed()
}
