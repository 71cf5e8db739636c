//! Clusters below the version of the previous release, which are upgraded with all masters stopped.

use std::path::Path;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::http;
use cluster_tests::releases::{binary_of_0_6, previous_binary, unpack};
use cluster_tests::wait::wait_until;

use super::{check_same_state, set_weight, version};

const FLOOR: u64 = 20;
const HOLD: &str = "hold_cluster_version";
/// The releases from 0.1.0 to 0.6.0. The first has no backups.
const COMMITS: [&str; 6] = ["8f52d2f", "ce03902", "1ae2161", "1feb3f0", "13fa515", "e640d85"];

/// Every sample has this agent and this quota.
fn has_sample(cluster: &mut Cluster) -> Result<()> {
    let port = cluster.leader_port()?;
    for (path, text) in [("/slaves", "web-7"), ("/quota", "web")] {
        let response = http::get(port, path, http::TIMEOUT)?.text();
        ensure!(response.contains(text), "{path}: {response}");
    }
    Ok(())
}

fn restart_with(cluster: &mut Cluster, index: usize, program: &Path) -> Result<()> {
    cluster.terminate_master(index)?;
    cluster.masters[index].set_program(program);
    cluster.masters[index].start()
}

/// A rolling upgrade of the last master fails, and its former program then continues with its directory.
fn is_refused_beside(cluster: &mut Cluster, former: &Path) -> Result<()> {
    restart_with(cluster, 2, &binary()?)?;
    let (status, log) = (
        cluster.masters[2].wait_for_exit(PATIENCE)?,
        cluster.masters[2].log_text(),
    );
    let ways = [
        "upgrade all masters to 0.7.0 first",
        "members release-version",
        "stop all masters",
    ];
    ensure!(
        !status.success() && ways.iter().all(|it| log.contains(it)),
        "{status}: {log}"
    );
    cluster.masters[2].set_program(former);
    cluster.masters[2].start()?;
    cluster.wait_until_follows(2)
}

/// Two masters serve without the third, which then catches up.
fn upgrade_after_full_stop(cluster: &mut Cluster) -> Result<()> {
    for master in &mut cluster.masters {
        master.kill9()?;
        master.set_program(binary()?);
    }
    cluster.masters[..2].iter_mut().try_for_each(|it| it.start())?;
    let leader = cluster.wait_for_leader()?;
    ensure!(version(cluster, leader)? == FLOOR);
    set_weight(cluster, 2)?;
    cluster.masters[2].start()?;
    wait_until("the last master has the version", PATIENCE, || {
        Ok(version(cluster, 2)? >= FLOOR)
    })?;
    check_same_state(cluster)
}

#[test]
fn a_hold_keeps_the_data_of_every_release_at_the_floor() -> Result<()> {
    for commit in COMMITS {
        let mut cluster = Cluster::builder().masters(1).lay_out()?;
        unpack(&format!("stored-by-{commit}-log.tar.gz"), &cluster.master_folder(0))?;
        cluster.masters[0].set_flag("cluster", "gold");
        cluster.masters[0].set_flag(HOLD, "true");
        cluster.masters[0].start()?;
        has_sample(&mut cluster)?;
        ensure!(version(&cluster, 0)? == FLOOR, "{commit}");
        cluster.passed()?;
    }
    Ok(())
}

#[test]
#[ignore = "needs the previous release"]
fn a_held_cluster_is_upgraded_only_after_a_full_stop_and_can_be_rolled_back() -> Result<()> {
    for commit in &COMMITS[1..] {
        let (mut cluster, previous) = (Cluster::builder().lay_out()?, previous_binary()?);
        let backup = format!("{}/releases/stored-by-{commit}.backup", env!("CARGO_MANIFEST_DIR"));
        for master in &mut cluster.masters {
            master.set_program(&previous);
            master.set_flag("initial_state", &backup);
            master.set_flag(HOLD, "true");
            master.start()?;
        }
        let leader = cluster.wait_for_leader()?;
        ensure!(version(&cluster, leader)? < FLOOR, "{commit}");
        check_same_state(&cluster)?;
        is_refused_beside(&mut cluster, &previous)?;

        upgrade_after_full_stop(&mut cluster)?;
        has_sample(&mut cluster)?;
        for index in 0..3 {
            restart_with(&mut cluster, index, &previous)?;
            cluster.wait_until_follows(index)?;
        }
        has_sample(&mut cluster)?;
        cluster.passed()?;
    }
    Ok(())
}

/// Unlike 0.7.0, this release could not read a directory that was upgraded.
#[test]
#[ignore = "needs the binary of 0.6.0"]
fn a_rolling_upgrade_from_0_6_0_changes_no_data() -> Result<()> {
    let (mut cluster, former) = (Cluster::builder().lay_out()?, binary_of_0_6()?);
    cluster.masters.iter_mut().for_each(|it| it.set_program(&former));
    cluster.start()?;
    set_weight(&mut cluster, 3)?;
    is_refused_beside(&mut cluster, &former)?;
    upgrade_after_full_stop(&mut cluster)?;
    cluster.passed()
}
