//! docs/operating/damage.md: a master that was once alone returns without its data, or with that of the past.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::page::section;
use cluster_tests::zookeeper;

use super::damage::{data, restore, run, serves, session, write};
use super::{ALL, status_becomes};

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
        &[
            "node 1 has its own writes",
            "its files are kept",
            "Then restore all masters",
        ],
    )?;
    serves(&cluster, 1, 2)?;

    for (index, file) in [(1, "serving"), (0, "alone")] {
        save(
            &mut cluster,
            index,
            &section("damage.md", "Two histories")?.block(0)?,
            file,
        )?;
    }
    cluster.masters[1].start()?;
    fs::remove_dir_all(data(&cluster, 0))?;
    let second = format!("127.0.0.1:{}", cluster.raft_port(1));
    cluster.masters[0].set_flag("join", &second);
    cluster.masters[0].start()?;
    serves(&cluster, 0, 2)?;
    status_becomes(&cluster, ALL, 0, &[])?;

    // The printed remedy, from both sides.
    for (file, own, other) in [("alone", "/alone", "/1"), ("serving", "/1", "/alone")] {
        restore_from(&mut cluster, file)?;
        let mut session = session(&cluster, 1)?;
        ensure!(session.stat(own)?.is_some() && session.stat(other)?.is_none(), "{file}");
    }
    cluster.passed()
}

#[test]
fn the_survivors_of_five_masters_are_not_dismissed_and_either_cluster_can_be_kept() -> Result<()> {
    let mut cluster = zookeeper::store().masters(5).own_timers().lay_out()?;
    let (three, first) = (members(&cluster, 3), format!("127.0.0.1:{}", cluster.raft_port(0)));
    for master in &mut cluster.masters[..3] {
        master.set_flag("initial_cluster", &three);
        master.start()?;
    }
    write(&cluster, 0, 0..1)?;
    for index in 3..5 {
        cluster.masters[index].remove_flag("initial_cluster");
        cluster.masters[index].set_flag("join", &first);
        cluster.masters[index].start()?;
        serves(&cluster, index, 1)?;
    }
    let five = &[0, 1, 2, 3, 4];
    status_becomes(&cluster, five, 0, &[])?;
    cluster.masters.iter_mut().try_for_each(|master| master.kill9())?;
    for index in 0..3 {
        fs::remove_dir_all(data(&cluster, index))?;
        cluster.masters[index].start()?;
    }
    session(&cluster, 0)?.create("/new", b"", 0)?;
    cluster.masters[3..].iter_mut().try_for_each(|master| master.start())?;
    let report = status_becomes(&cluster, five, 1, &["belong to different clusters", "save both"])?;
    let findings = format!("{} {}", report["problems"], report["notes"]);
    ensure!(
        !findings.contains("stop it") && !findings.contains("not a member"),
        "{findings}"
    );

    let [_, command, _] = section("troubleshooting.md", "There are two clusters")?.commands(0)?;
    save(&mut cluster, 3, &command, "survivor")?;
    let leader = (0..3).find(|index| report["leader"] == format!("127.0.0.1:{}", cluster.port(*index)));
    save(&mut cluster, leader.context("no leader")?, &command, "new")?;
    for (file, own, other) in [("survivor", "/0", "/new"), ("new", "/new", "/0")] {
        restore_from(&mut cluster, file)?;
        let mut session = session(&cluster, 4)?;
        ensure!(session.stat(own)?.is_some() && session.stat(other)?.is_none(), "{file}");
    }
    cluster.passed()
}

/// `--initial_cluster` for the first so many.
fn members(cluster: &Cluster, count: usize) -> String {
    Vec::from_iter((0..count).map(|it| format!("{}=127.0.0.1:{}", it + 1, cluster.raft_port(it)))).join(",")
}

/// Stops a master, and saves its state with a `command` of the manual.
fn save(cluster: &mut Cluster, index: usize, command: &str, file: &str) -> Result<()> {
    cluster.masters[index].kill9()?;
    let command = command.replace("/var/lib/mesoraft", &cluster.master_folder(index).to_string_lossy());
    run(cluster, &command, true, "")?;
    Ok(fs::rename(
        cluster.folder().join("last.snapshot"),
        cluster.folder().join(file),
    )?)
}

fn restore_from(cluster: &mut Cluster, file: &str) -> Result<()> {
    let all = members(cluster, cluster.masters.len());
    for master in &mut cluster.masters {
        master.kill9()?;
        master.remove_flag("join");
        master.set_flag("initial_cluster", &all);
    }
    fs::rename(cluster.folder().join(file), cluster.folder().join("last.snapshot"))?;
    restore(cluster)
}
