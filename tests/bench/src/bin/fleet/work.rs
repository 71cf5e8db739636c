//! Launches and failovers without overload.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Result;
use bench::cost::Meter;
use bench::fleet::resources;
use bench::spread::{Spread, show};
use bench::table::Table;
use chaos::launcher::{Launcher, LauncherConfig};
use client::Scheduler;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::agents::{Counts, Request};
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
    // Apache's master responds to an acknowledgement before it handles it, so the agents count.
    let acknowledged = || system.agents.counts().map(|it| it.acknowledged);
    let first = acknowledged()?;
    let has_begun = |now: Counts| now.acknowledged > first;
    system.agents.until("a task is acknowledged", has_begun).await?;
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

pub(crate) async fn failover(system: &System) -> Result<()> {
    let tasks = fill(system).await?;
    let quiet = Framework::start(&system.masters("quiet")?, "quiet", 8, Board::default())?;
    let mut table = Table::new(&["reports", "new task, median / max ms", "all agents"]);
    for (name, sends_digests) in [("digests", true), ("full", false)] {
        system.agents.request(Request::SendDigests(sends_digests))?;
        let (mut first, mut all) = (Spread::default(), Spread::default());
        for _ in 0..3 {
            system.settle()?;
            let ((number, pid), before) = (system.leader().await?, system.agents.counts()?.reregistrations);
            let killed = Instant::now();
            cluster_tests::processes::signal(pid, Signal::SIGKILL)?;
            quiet.run_task(SMALL).await?;
            first.record(killed.elapsed());
            system.agents.reregister(before).await?;
            all.record(killed.elapsed());
            system.site.run(&format!(
                "eventually is_gone {pid}; start {number} master; eventually mesoraft status"
            ))?;
        }
        table.row([name.to_owned(), first.median_and_max(), all.median_and_max()]);
    }
    table.print("from kill -9 of the leader");
    tear_down(system, tasks.schedulers().iter().chain([&quiet.scheduler])).await
}
