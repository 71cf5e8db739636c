//! The hold on the cluster version, during an upgrade from this release to a pretended next one.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::cluster::{Cluster, PATIENCE, binary};
use cluster_tests::wait::{wait_for, wait_until};

use super::{RELEASE, replace, version, wait_for_survey};

const FLAG: &str = "hold_cluster_version";
const BY_COMMAND: &str = "is held: to finalize it, run `mesoraft members release-version`";

/// Repeats a command until it prints `message`.
fn says(cluster: &Cluster, line: &str, message: &str) -> Result<()> {
    wait_for(&format!("{line} says {message:?}"), PATIENCE, || {
        let mut command = Command::new(binary()?);
        command.args(line.split(' ')).current_dir(cluster.folder());
        command.env(
            "MESOS_RAFT",
            format!("127.0.0.1:{}", cluster.raft_port(cluster.masters.len() - 1)),
        );
        let output = command.output()?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(printed.contains(message), "{printed}");
        Ok(Some(()))
    })
}

fn is_held(cluster: &mut Cluster, held: u64, advice: &str) -> Result<()> {
    let leader = cluster.wait_for_leader()?;
    says(
        cluster,
        &format!("status --master=127.0.0.1:{}", cluster.port(leader)),
        advice,
    )?;
    ensure!(version(cluster, leader)? == held);
    Ok(())
}

fn rises(cluster: &Cluster, held: u64) -> Result<()> {
    wait_until("the version rises", PATIENCE, || {
        Ok(version(cluster, cluster.masters.len() - 1)? > held)
    })
}

#[test]
fn a_hold_outlives_its_master_and_a_restart_of_the_others() -> Result<()> {
    let mut cluster = Cluster::builder().start()?;
    let leader = cluster.wait_for_leader()?;
    let held = version(&cluster, leader)?;
    cluster.masters[0].set_flag(FLAG, "true");
    (0..3).try_for_each(|index| replace(&mut cluster, index, "next"))?;
    wait_for_survey(&mut cluster)?;
    says(
        &cluster,
        "members release-version",
        "restart it without --hold_cluster_version",
    )?;
    cluster.masters[0].kill9()?;
    says(&cluster, "members remove 1", "no longer a member")?;
    cluster.masters[1..].iter_mut().try_for_each(|master| master.kill9())?;
    cluster.masters[1..].iter_mut().try_for_each(|master| master.start())?;
    is_held(&mut cluster, held, BY_COMMAND)?;
    replace(&mut cluster, 1, "")?;
    replace(&mut cluster, 1, "next")?;
    says(&cluster, "members release-version", "is released")?;
    rises(&cluster, held)?;
    cluster.passed()
}

#[test]
fn a_hold_survives_a_restore_and_ends_with_the_flag_if_that_is_set() -> Result<()> {
    let mut cluster = Cluster::builder().masters(1).start()?;
    let held = version(&cluster, 0)?;
    says(&cluster, "members hold-version", "is held")?;
    says(
        &cluster,
        &format!("snapshot save running --master={}", cluster.addresses()),
        "running",
    )?;
    cluster.masters[0].kill9()?;
    says(
        &cluster,
        &format!(
            "snapshot save stopped --work_dir={}",
            cluster.master_folder(0).display()
        ),
        "stopped",
    )?;
    cluster.masters[0].set_env(RELEASE, "next");
    for (file, flag, advice) in [
        ("running", "false", BY_COMMAND),
        ("stopped", "false", BY_COMMAND),
        ("running", "true", "restart node 1 without"),
    ] {
        let file = cluster.folder().join(file);
        fs::remove_dir_all(cluster.master_folder(0).join("replicated_log"))?;
        cluster.masters[0].set_flag("initial_state", &file.to_string_lossy());
        cluster.masters[0].set_flag(FLAG, flag);
        cluster.masters[0].start()?;
        is_held(&mut cluster, held, advice)?;
        cluster.masters[0].kill9()?;
    }
    cluster.masters[0].remove_flag(FLAG);
    cluster.masters[0].start()?;
    rises(&cluster, held)?;
    cluster.passed()
}
