//! Launches and failovers without overload.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Result;
use bench::cost::Meter;
use bench::fleet::resources;
use bench::spread::show;
use bench::table::{Table, mebibytes};
use chaos::launcher::{Launcher, LauncherConfig};
use client::Scheduler;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::agents::Request;
use crate::framework::{Board, Framework, LASTING, SMALL};
use crate::system::System;
use crate::until;

pub(crate) const WARM_UP: Duration = Duration::from_secs(3);
const TASKS_PER_AGENT: u64 = 10;

pub(crate) fn launcher(system: &System, frameworks: usize, tasks: u64, command: &str) -> Result<Launcher> {
    let config = LauncherConfig {
        masters: system.masters("greedy")?,
        frameworks,
        tasks,
        task_resources: resources(SMALL)?,
        tasks_per_accept: 10,
        command: command.to_owned(),
    };
    Ok(Launcher::start(&config, &config.masters.seams())?)
}

/// Gives each agent its lasting tasks, all of one framework.
pub(crate) async fn fill(system: &System) -> Result<Launcher> {
    let tasks = TASKS_PER_AGENT * system.agents.count;
    let launcher = launcher(system, 1, tasks, LASTING)?;
    until("the tasks run", || {
        launcher.counts().acknowledged.load(Ordering::Relaxed) >= tasks
    })
    .await?;
    Ok(launcher)
}

pub(crate) async fn tear_down(system: &System, schedulers: impl IntoIterator<Item = &Scheduler>) -> Result<()> {
    for id in schedulers.into_iter().filter_map(Scheduler::framework_id) {
        call(
            system,
            &json!({"type": "TEARDOWN", "teardown": {"framework_id": {"value": id.value}}}),
        )
        .await?;
    }
    Ok(())
}

pub(crate) async fn call(system: &System, call: &Value) -> Result<()> {
    Ok(system
        .operator
        .call(proto::json::from_slice(call.to_string().as_bytes(), "Call")?)
        .await
        .map(drop)?)
}

pub(crate) async fn launches(system: &System, length: Duration) -> Result<[String; 4]> {
    let (leader, launcher) = (system.leader().await?.1, launcher(system, 8, u64::MAX / 2, LASTING)?);
    // Apache's master responds to an acknowledgement before it handles it, so its agents count.
    let acknowledged = || match system.agents.are_hollow {
        true => system.agents.counts().map(|it| it.acknowledged),
        false => Ok(launcher.counts().acknowledged.load(Ordering::Relaxed)),
    };
    let first = acknowledged()?;
    until("a task is acknowledged", || {
        !acknowledged().is_ok_and(|now| now == first)
    })
    .await?;
    sleep(WARM_UP).await;
    let own = Meter::start(system.agents.pids().into_iter().chain([std::process::id()]))?;
    let (before, leader) = (acknowledged()?, Meter::start([leader])?);
    sleep(length).await;
    let tasks = acknowledged()? - before;
    let row = [
        format!("{:?}", system.kind),
        show(tasks as f64 / length.as_secs_f64()),
        leader.per(tasks)?,
        own.per(tasks)?,
    ];
    tear_down(system, launcher.schedulers()).await.map(|()| row)
}

pub(crate) async fn failover(system: &System, count: usize) -> Result<()> {
    let quiet = Framework::start(&system.masters("quiet")?, "quiet", 8, Board::default())?;
    let mut table = Table::new(&[
        "reports",
        "new task, ms",
        "all agents",
        "leader's CPU",
        "agents' CPU",
        "handshakes",
        "former leader's MiB",
    ]);
    let kinds = [("digests", true), ("full", false)];
    for (name, sends_digests) in kinds.into_iter().filter(|it| it.1 || system.agents.are_hollow) {
        system.agents.request(Request::SendDigests(sends_digests))?;
        for _ in 0..count {
            system.settle().await?;
            let ((number, pid), handshakes) = (system.leader().await?, system.agents.handshakes()?);
            let memory = Meter::start([pid])?.largest_resident_bytes();
            let (followers, agents) = (system.follower_meters(number)?, Meter::start(system.agents.pids())?);
            system.agents.request(Request::Mark)?;
            let killed = Instant::now();
            cluster_tests::processes::signal(pid, Signal::SIGKILL)?;
            quiet.run_task(SMALL).await?;
            let first = killed.elapsed();
            system.agents.come_back().await?;
            let (all, of_agents) = (killed.elapsed(), agents.spent()?);
            let spent = followers.iter().map(|(number, meter)| Ok((*number, meter.spent()?)));
            let spent = spent.collect::<Result<BTreeMap<_, _>>>()?;
            let handshakes = system.agents.handshakes()? - handshakes;
            let times = [first, all, spent[&system.leader().await?.0], of_agents].map(|it| it.as_millis().to_string());
            let row = [
                &[name.to_owned()][..],
                &times,
                &[handshakes.to_string(), mebibytes(memory)],
            ]
            .concat();
            table.row(crate::shown(row));
            system.site.run(&format!(
                "eventually is_gone {pid}; start {number} master; eventually mesoraft status"
            ))?;
        }
    }
    table.print("from kill -9 of the leader");
    tear_down(system, [&quiet.scheduler]).await
}
