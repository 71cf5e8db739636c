//! `debug bundle` on broken clusters: the cause has to stand in its summary.

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::Cluster;
use nix::sched::{CloneFlags, unshare};

use crate::{eventually, has, launch, refused, said};

/// Makes a bundle and unpacks it into `report`; returns its summary.
fn summary(cluster: &Cluster, flags: &str) -> Result<String> {
    let text = said(
        cluster,
        &format!(
            "mesoraft debug bundle b.tgz {flags} >&2; mkdir report; tar xzf b.tgz --strip-components=1 -C report; cat report/summary.txt"
        ),
    )?;
    println!("{text}");
    Ok(text)
}

#[test]
fn it_names_the_masters_that_a_quorum_lacks() -> Result<()> {
    let mut cluster = Cluster::builder().start()?;
    cluster.masters[1].kill9()?;
    cluster.masters[2].kill9()?;
    let dead = [1, 2].map(|index| format!("127.0.0.1:{}", cluster.port(index)));
    has(
        &summary(&cluster, "")?,
        &[
            "nobody leads: 1 of 3 masters answer, 2 are needed",
            &dead[0],
            &dead[1],
            "refused",
        ],
    )?;
    refused(1, &cluster, "mesoraft debug bundle b.tgz", "exists already")?;
    cluster.passed()
}

#[test]
fn it_names_the_master_whose_disk_is_full() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS).context("cannot have mounts of its own: run this test as root")?;
    let mut cluster = Cluster::builder().lay_out()?;
    said(
        &cluster,
        "mount --make-rprivate /; mkdir master-3; mount -t tmpfs -o size=256m tmpfs master-3",
    )?;
    cluster.masters.iter_mut().try_for_each(|master| master.start())?;
    eventually(&cluster, "mesoraft status; mesoraft weights set a=2")?;
    refused(1, &cluster, "cat /dev/zero > master-3/filler", "No space left")?;
    eventually(
        &cluster,
        "timeout 10 mesoraft weights set $(seq -f \"role%g=$$\" 500) || true; mesoraft status 2>&1 | grep 'disk is full'",
    )?;
    let text = summary(&cluster, "")?;
    let address = format!("127.0.0.1:{}", cluster.port(2));
    ensure!(
        text.lines()
            .any(|line| line.contains(&address) && line.contains("disk is full"))
    );
    said(&cluster, "umount --lazy master-3")?;
    cluster.passed()
}

#[test]
fn it_says_why_an_agent_cannot_register_and_keeps_secrets() -> Result<()> {
    let mut cluster = Cluster::builder()
        .agents(2)
        .master_flag("--authenticate_agents")
        .lay_out()?;
    let credential = said(
        &cluster,
        "umask 077; echo agents hunter2 > credential; printf $PWD/credential",
    )?;
    for master in &mut cluster.masters {
        master.add_argument(&format!("--credentials={credential}"));
        master.start()?;
    }
    cluster.agents[0].add_argument(&format!("--credential={credential}"));
    cluster.agents.iter_mut().try_for_each(|agent| agent.start())?;
    let _run = launch(&cluster, "web", 1, "PASSWORD=hunter2 sleep 1000")?;
    eventually(&cluster, "grep 'dropping the registration' master-?.log")?;
    let agent = format!("127.0.0.1:{}", cluster.agent_port(1));
    let text = summary(
        &cluster,
        &format!("--master=127.0.0.1:{} --agent={agent}", cluster.port(0)),
    )?;
    ensure!(
        text.lines()
            .any(|line| line.contains(&agent) && line.contains("--credential"))
    );
    ensure!(!text.contains("Not collected"));
    said(
        &cluster,
        "test $(ls report/masters/*/recent.log | wc -l) = 3; test $(stat -c %a b.tgz) = 600
         grep work_dir report/agents/*/settings.json; grep web report/leader/*/tasks.json; ! grep -r hunter2 report",
    )?;
    cluster.passed()
}
