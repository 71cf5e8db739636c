//! docs/operating/damage.md: a master that was once alone returns without its data, or with that of the past.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::zookeeper;

use super::damage::{data, restore, run, serves, session, write};
use super::{ALL, status_becomes};
use crate::procedures::page::section;

/// Three masters with two values. The first is stopped, and `image` is its directory from when it was alone.
fn grown() -> Result<Cluster> {
    let mut cluster = zookeeper::store().own_timers().lay_out()?;
    let first = format!("127.0.0.1:{}", cluster.raft_port(0));
    cluster.masters[0].set_flag("initial_cluster", &format!("1={first}"));
    cluster.masters[0].start()?;
    write(&cluster, 0, 0..1)?;
    cluster.masters[0].kill9()?;
    ensure!(
        Command::new("cp")
            .arg("-a")
            .args([data(&cluster, 0), cluster.folder().join("image")])
            .status()?
            .success()
    );
    cluster.masters[1..]
        .iter_mut()
        .for_each(|master| master.set_flag("join", &first));
    cluster.masters.iter_mut().try_for_each(|master| master.start())?;
    status_becomes(&cluster, ALL, 0, &[])?;
    super::shows(&cluster, 0, "/metrics", &["\nmesoraft_raft_survives_leader_loss 1\n"])?;
    write(&cluster, 0, 1..2)?;
    cluster.masters[0].kill9()?;
    cluster.wait_for_leader()?;
    fs::remove_dir_all(data(&cluster, 0))?;
    Ok(cluster)
}

#[test]
fn with_join_beside_initial_cluster_a_wiped_master_waits_for_its_cluster() -> Result<()> {
    let mut cluster = grown()?;
    cluster.masters[1..].iter_mut().try_for_each(|master| master.kill9())?;
    let second = format!("127.0.0.1:{}", cluster.raft_port(1));
    cluster.masters[0].set_flag("join", &second);
    cluster.masters[0].start()?;
    cluster_tests::wait::wait_until("it waits", super::PATIENCE, || {
        Ok(cluster.masters[0]
            .log_text()
            .contains("the cluster cannot be joined yet"))
    })?;
    cluster.masters[1..].iter_mut().try_for_each(|master| master.start())?;
    serves(&cluster, 0, 2)?;
    cluster.passed()
}

#[test]
fn status_names_two_histories_and_either_can_be_kept() -> Result<()> {
    let mut cluster = grown()?;
    cluster.masters[1..].iter_mut().try_for_each(|master| master.kill9())?;
    fs::rename(cluster.folder().join("image"), data(&cluster, 0))?;
    cluster.masters[0].start()?;
    session(&cluster, 0)?.create("/alone", b"", 0)?;
    cluster.masters[1..].iter_mut().try_for_each(|master| master.start())?;
    status_becomes(
        &cluster,
        ALL,
        1,
        &["node 1 has its own writes", "its files are kept", "snapshot save"],
    )?;
    serves(&cluster, 1, 2)?;

    cluster.masters[0].kill9()?;
    run(&cluster, &section("damage.md", "Two histories")?.block(0)?, true, "")?;
    fs::remove_dir_all(data(&cluster, 0))?;
    let second = format!("127.0.0.1:{}", cluster.raft_port(1));
    cluster.masters[0].set_flag("join", &second);
    cluster.masters[0].start()?;
    serves(&cluster, 0, 2)?;
    status_becomes(&cluster, ALL, 0, &[])?;

    let all = cluster.masters[1]
        .flag("initial_cluster")
        .unwrap_or_default()
        .to_owned();
    for master in &mut cluster.masters {
        master.kill9()?;
        master.remove_flag("join");
        master.set_flag("initial_cluster", &all);
    }
    restore(&mut cluster)?;
    ensure!(session(&cluster, 1)?.stat("/alone")?.is_some());
    cluster.passed()
}
