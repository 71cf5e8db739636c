//! Launches, allocation and failovers without overload.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench::cost::Meter;
use bench::fleet::resources;
use bench::spread::{Spread, show};
use bench::table::{Table, mebibytes};
use chaos::launcher::{Launcher, LauncherConfig};
use client::Scheduler;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::framework::{Board, Framework, LASTING, SMALL};
use crate::system::System;
use crate::until;

const WARM_UP: Duration = Duration::from_secs(3);
const TRIALS: usize = 5;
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
    let tasks = TASKS_PER_AGENT * system.fleet.hosts() as u64;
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

async fn call(system: &System, call: &Value) -> Result<()> {
    Ok(system
        .operator
        .call(proto::json::from_slice(call.to_string().as_bytes(), "Call")?)
        .await
        .map(drop)?)
}

pub(crate) async fn launches(system: &System, length: Duration) -> Result<[String; 4]> {
    let (leader, launcher) = (system.leader().await?.1, launcher(system, 8, u64::MAX / 2, LASTING)?);
    // Apache's master responds to an acknowledgement before it handles it, so the agents count.
    let acknowledged = || system.fleet.counts().snapshot().acknowledged;
    let first = acknowledged();
    until("a task is acknowledged", || acknowledged() > first).await?;
    sleep(WARM_UP).await;
    let (before, leader, own) = (acknowledged(), Meter::start([leader])?, Meter::own()?);
    sleep(length).await;
    let tasks = acknowledged() - before;
    let row = [
        format!("{:?}", system.kind),
        show(tasks as f64 / length.as_secs_f64()),
        leader.per(tasks)?,
        own.per(tasks)?,
    ];
    tear_down(system, launcher.schedulers()).await.map(|()| row)
}

/// Gives each role a quota, and a reservation on one agent.
async fn configure(system: &System, roles: &[String]) -> Result<()> {
    let quota =
        |role| json!({"role": role, "guarantees": {"cpus": {"value": 1}}, "limits": {"cpus": {"value": 100_000}}});
    let configs = Vec::from_iter(roles.iter().map(quota));
    call(
        system,
        &json!({"type": "UPDATE_QUOTA", "update_quota": {"force": true, "quota_configs": configs}}),
    )
    .await?;
    let agents = system.operator.get_agents().await?.agents.into_iter();
    for (role, agent) in roles.iter().zip(agents.filter(|it| it.allocated_resources.is_empty())) {
        let reservation = json!({"type": "DYNAMIC", "role": role, "principal": "admin"});
        let cpu = json!({"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}, "reservations": [reservation]});
        let reserve = json!({"agent_id": {"value": agent.agent_info.id.unwrap_or_default().value}, "resources": [cpu]});
        call(
            system,
            &json!({"type": "RESERVE_RESOURCES", "reserve_resources": reserve}),
        )
        .await?;
    }
    Ok(())
}

pub(crate) async fn allocation(system: &System, count: usize, length: Duration) -> Result<[String; 6]> {
    let (owner, mut tasks) = (
        Framework::start(&system.masters("quiet")?, "quiet", 1, Board::default())?,
        Vec::new(),
    );
    for _ in 0..TRIALS {
        tasks.push(owner.run_task("cpus:64;mem:262144").await?);
    }
    ensure!(owner.scheduler.suppress(Vec::new()).await.is_accepted());
    let roles = Vec::from_iter((0..count.div_ceil(5)).map(|number| format!("role-{number}")));
    configure(system, &roles).await?;
    let (masters, board, leader) = (system.masters("steady")?, Board::default(), system.leader().await?.1);
    let frameworks = roles
        .iter()
        .cycle()
        .take(count)
        .map(|role| Framework::start(&masters, role, 0, board.clone()));
    let frameworks = frameworks.collect::<Result<Vec<_>>>()?;
    until("the frameworks subscribe", || {
        frameworks.iter().all(|it| it.scheduler.master().is_some())
    })
    .await?;
    sleep(WARM_UP).await;
    let (before, meter, began, mut freed) = (
        board.lock().offered,
        Meter::start([leader])?,
        Instant::now(),
        Spread::default(),
    );
    for task in &tasks {
        sleep(length.mul_f64(rand::random_range(0.5..1.5) / TRIALS as f64)).await;
        board.lock().awaited = Some(task.agent_id.clone());
        owner.kill(task).await?;
        let ended = Instant::now();
        until("the agent is offered", || board.lock().awaited.is_none()).await?;
        freed.record(ended.elapsed());
    }
    let seconds = began.elapsed().as_secs_f64();
    let row = [
        format!("{:?}", system.kind),
        count.to_string(),
        show((board.lock().offered - before) as f64 / seconds),
        bench::cost::per(meter.spent()?.div_f64(seconds), 1),
        mebibytes(meter.largest_resident_bytes()),
        freed.median_and_max(),
    ];
    tear_down(system, frameworks.iter().chain([&owner]).map(|it| &it.scheduler))
        .await
        .map(|()| row)
}

pub(crate) async fn failover(system: &System) -> Result<()> {
    let _tasks = fill(system).await?;
    let quiet = Framework::start(&system.masters("quiet")?, "quiet", 8, Board::default())?;
    let mut table = Table::new(&["reports", "new task, median / max ms", "all agents"]);
    for (name, sends_digests) in [("digests", true), ("full", false)] {
        system.fleet.send_digests(sends_digests);
        let (mut first, mut all) = (Spread::default(), Spread::default());
        for _ in 0..3 {
            // As after some uptime, the followers have their spare connections.
            system.site.run(&format!(
                "spares() {{ https $1:5050/metrics/snapshot -u $(login admin) | grep -oP 'spare_connections.:\\K\\d+'; }}
                for n in 1 2 3; do eventually 'test $n = $(leader $n) || test $(spares $n) -ge {}'; done",
                system.fleet.hosts()
            ))?;
            let ((number, pid), before) = (system.leader().await?, system.fleet.counts().snapshot().reregistrations);
            let killed = Instant::now();
            cluster_tests::processes::signal(pid, Signal::SIGKILL)?;
            quiet.run_task(SMALL).await?;
            first.record(killed.elapsed());
            until("the agents reregister", || {
                system.fleet.counts().snapshot().reregistrations >= before + system.fleet.hosts() as u64
            })
            .await?;
            all.record(killed.elapsed());
            system.site.run(&format!(
                "eventually is_gone {pid}; start {number} master; eventually mesoraft status"
            ))?;
        }
        table.row([name.to_owned(), first.median_and_max(), all.median_and_max()]);
    }
    table.print("from kill -9 of the leader");
    Ok(())
}
