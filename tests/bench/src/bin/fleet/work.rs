//! Launches without overload.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use bench::cost::Meter;
use bench::fleet::resources;
use bench::spread::show;
use chaos::launcher::{Launcher, LauncherConfig};
use client::Scheduler;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::framework::{LASTING, SMALL};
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
