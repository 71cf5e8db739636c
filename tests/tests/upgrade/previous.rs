//! The manual's rolling upgrade and rollback, with the binary of the last release and default timers.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::framework::Framework;
use cluster_tests::kube::fleet::output;
use cluster_tests::releases::previous_binary;
use cluster_tests::site::Site;
use cluster_tests::wait::{wait_for, wait_until};
use cluster_tests::zookeeper::{self, Session};

use super::{check_same_state, raft_status, set_weight, version, wait_for_survey};

const RELEASE: &str = "0.7.0";
const CLUSTER_VERSION: u64 = 20;

/// Retries a command of the new release until it succeeds.
fn mesoraft(arguments: &[&str]) -> Result<String> {
    wait_for(&arguments.join(" "), PATIENCE, || {
        output(Command::new(binary()?).args(arguments)).map(Some)
    })
}

fn install(cluster: &mut Cluster, index: usize, program: &Path) -> Result<()> {
    cluster.terminate_master(index)?;
    cluster.masters[index].set_program(program);
    cluster.masters[index].start()?;
    cluster.wait_until_follows(index)?;
    mesoraft(&["status", &format!("--master={}", cluster.addresses())]).map(drop)
}

/// Makes a master lead, lets it serve every kind of write, and kills it.
fn lead_and_crash(cluster: &mut Cluster, framework: &Framework, index: usize) -> Result<()> {
    let (id, raft) = (
        (index + 1).to_string(),
        format!("--raft=127.0.0.1:{}", cluster.raft_port(index)),
    );
    wait_until("the leadership is transferred", PATIENCE, || {
        if cluster.wait_for_leader()? != index {
            output(Command::new(binary()?).args(["members", "transfer-leader", &id, &raft]))?;
        }
        Ok(cluster.leader()? == Some(index))
    })?;
    framework.wait_for_progress(3)?;
    wait_for("a weight is set", PATIENCE, || set_weight(cluster, 2).map(Some))?;
    let (data, follower) = (rand::random::<[u8; 8]>(), cluster.zk_port((index + 1) % 3));
    wait_for("a follower relays a write", PATIENCE, || {
        Session::open(follower)?.set("/", &data).map(Some)
    })?;

    cluster.fail_over()?;
    framework.wait_for_progress(3)?;
    wait_until("the restarted master has the write", PATIENCE, || {
        Ok(Session::open(cluster.zk_port(index))?.get("/")? == data)
    })?;
    check_same_state(cluster)
}

/// The directory that the old release created for the second master returns, while no running master remembers its repair.
fn is_superseded(cluster: &mut Cluster, volume: &Path) -> Result<()> {
    cluster.masters.iter_mut().try_for_each(|master| master.kill9())?;
    std::fs::remove_dir_all(cluster.master_folder(1))?;
    std::fs::rename(volume, cluster.master_folder(1))?;
    cluster.masters.iter_mut().try_for_each(|master| master.start())?;
    wait_until("it is superseded", PATIENCE, || {
        Ok(cluster.masters[1].log_text().contains("has superseded it"))
    })?;
    check_same_state(cluster)
}

#[test]
#[ignore = "needs Python and the binary of the last release"]
fn a_working_cluster_is_upgraded_rolled_back_and_upgraded_for_good() -> Result<()> {
    let (old, new) = (previous_binary()?, binary()?);
    let printed = output(Command::new(&old).arg("--version"))?;
    ensure!(printed.contains(RELEASE), "{} is {printed}", old.display());
    // Each release has to read snapshots of the other.
    let builder = zookeeper::store().master_flag("--snapshot_every=50");
    let mut cluster = builder.agents(1).own_timers().lay_out()?;
    for node in cluster.masters.iter_mut().chain(&mut cluster.agents) {
        node.set_program(&old);
    }
    cluster.start()?;
    let mut framework = Framework::start(&cluster, "upgraded", &["--long=2", "--agents=1", "--shorts"])?;
    framework.wait_for_running(2)?;

    for (index, program) in [(0, &new), (1, &new), (1, &old), (0, &old)] {
        install(&mut cluster, index, program)?;
        let installed_at = raft_status(&cluster, index)?["applied"]["index"].as_u64();
        for leader in [index, 2] {
            lead_and_crash(&mut cluster, &framework, leader)?;
        }
        wait_until("the master has written a snapshot", PATIENCE, || {
            Ok(raft_status(&cluster, index)?["snapshot"]["index"].as_u64() > installed_at)
        })?;
        wait_for_survey(&mut cluster)?;
        ensure!(version(&cluster, index)? == CLUSTER_VERSION);
    }

    cluster.masters[0].set_flag("hold_cluster_version", "true");
    (0..3).try_for_each(|index| install(&mut cluster, index, &new))?;
    let supported = raft_status(&cluster, 0)?["versions"]["supported"].as_u64();
    let supported = supported.context("no supported version")?;
    wait_until("status names the hold if there is a newer version", PATIENCE, || {
        let status = mesoraft(&["status", &format!("--master={}", cluster.addresses())])?;
        Ok(status.contains("is held: to finalize it, restart node 1") == (supported > CLUSTER_VERSION))
    })?;
    // The old release also reads a directory that the new one has repaired.
    cluster.masters[1].kill9()?;
    let volume = cluster.folder().join("volume");
    std::fs::rename(cluster.master_folder(1), &volume)?;
    cluster.masters[1].start()?;
    cluster.wait_until_follows(1)?;
    install(&mut cluster, 1, &old)?;
    check_same_state(&cluster)?;
    install(&mut cluster, 1, &new)?;
    wait_for_survey(&mut cluster)?;
    ensure!(version(&cluster, 0)? == CLUSTER_VERSION);
    cluster.masters[0].remove_flag("hold_cluster_version");
    install(&mut cluster, 0, &new)?;
    wait_until("the cluster has the newest version", PATIENCE, || {
        Ok(version(&cluster, 0)? == supported)
    })?;
    framework.expect_dead_agents();
    cluster.agents[0].terminate(PATIENCE)?;
    cluster.agents[0].set_program(&new);
    cluster.agents[0].start()?;
    lead_and_crash(&mut cluster, &framework, 0)?;
    framework.wind_down()?;
    framework.check()?;
    is_superseded(&mut cluster, &volume)?;
    cluster.passed()
}

#[test]
#[ignore = "needs the binary of the last release"]
fn a_cluster_that_the_last_release_has_installed_is_upgraded_and_rolled_back() -> Result<()> {
    let releases = format!(
        "old={} new={} release={RELEASE} held={CLUSTER_VERSION}",
        previous_binary()?.display(),
        binary()?.display()
    );
    Site::new()?
        .run(&format!("{releases}\n{}", include_str!("installed.sh")))
        .map(drop)
}
