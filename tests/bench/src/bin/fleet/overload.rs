//! One client, or the fleet, asks for more than the leader can do. A steady framework, a quiet one and `status` go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bench::cost::Meter;
use bench::spread::{Spread, show};
use bench::table::{Table, mebibytes};
use chaos::launcher::Launcher;
use client::{Encoding, Operator};
use cluster_tests::cluster::binary;
use credentials::Credential;
use futures_util::future::try_join_all;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::agents::Request;
use crate::framework::{Board, Framework, SMALL};
use crate::system::System;
use crate::work::{launcher, tear_down};

/// Each sends its next request at once, so they always ask for more than the leader serves.
const CLIENTS: usize = 64;
const RECOVERY: Duration = Duration::from_secs(5);
const PROBE_PAUSE: Duration = Duration::from_millis(300);
/// The steady framework launches this many tasks in each of this many calls a second.
const STEADY: (usize, usize) = (10, 10);

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(crate) enum Load {
    None,
    Launches,
    Reconciliation,
    State,
    Passwords,
    Reconnections,
    Crashes,
}

async fn read(operator: &Operator) -> Result<()> {
    let mut body = operator.download("/state").await?;
    while body.chunk().await?.is_some() {}
    Ok(())
}

/// Returns the number of requests, tasks or agents that were served.
async fn apply(load: Load, system: &System, resident: &Launcher, length: Duration) -> Result<u64> {
    let (agents, end, served) = (&system.agents, Instant::now() + length, Arc::<AtomicU64>::default());
    match load {
        Load::None => sleep(length).await,
        Load::Launches => {
            let launcher = launcher(system, CLIENTS / 4, u64::MAX / 2, "sleep 1")?;
            sleep(length).await;
            served.store(launcher.counts().running.load(Ordering::Relaxed), Ordering::Relaxed);
            tear_down(system, launcher.schedulers()).await?;
        }
        Load::Reconciliation | Load::State | Load::Passwords => {
            let (mut masters, mut clients) = (system.masters("greedy")?, JoinSet::new());
            if load == Load::Passwords {
                masters = masters.with_credential(Some(Credential::new("greedy", "wrong".into())));
            }
            for _ in 0..CLIENTS {
                let operator = Operator::new(&masters, Encoding::Json, masters.seams()).with_limit(crate::TIMEOUT);
                let (scheduler, served) = (resident.schedulers()[0].clone(), served.clone());
                clients.spawn(async move {
                    while Instant::now() < end {
                        let is_served = match load {
                            Load::Reconciliation => scheduler.reconcile(Vec::new()).await.is_accepted(),
                            _ => read(&operator).await.is_ok() == (load == Load::State),
                        };
                        served.fetch_add(is_served.into(), Ordering::Relaxed);
                        tokio::task::yield_now().await;
                    }
                });
            }
            sleep(length).await;
        }
        Load::Reconnections => {
            agents.request(Request::Mark)?;
            agents.request(Request::Restart)?;
            return agents.come_back().await.map(|()| agents.count);
        }
        Load::Crashes => {
            let (counts, tasks) = (resident.counts(), resident.counts().running.load(Ordering::Relaxed));
            agents.request(Request::FinishTasks)?;
            crate::until("the tasks end", || counts.ended.load(Ordering::Relaxed) >= tasks).await?;
            return Ok(tasks);
        }
    }
    Ok(served.load(Ordering::Relaxed))
}

/// Returns only with an error.
async fn launch_steadily(steady: &Framework) -> Result<()> {
    let lane = async |number: usize| {
        sleep(Duration::from_secs_f64(number as f64 / STEADY.1 as f64)).await;
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;
            steady.launch(STEADY.0, SMALL, "sleep 1").await?;
        }
    };
    try_join_all((0..STEADY.1).map(lane)).await.map(|_: Vec<()>| ())
}

/// The times of launches, kills and `status`, and whether that has named the client.
async fn probe(system: &System, quiet: &Framework, is_over: impl Fn() -> bool) -> Result<([Spread; 3], bool)> {
    let tasks = async {
        let (mut launches, mut kills) = (Spread::default(), Spread::default());
        while !is_over() {
            let began = Instant::now();
            let task = quiet.run_task(SMALL).await?;
            launches.record(began.elapsed());
            kills.record(quiet.kill(&task).await?);
            sleep(PROBE_PAUSE).await;
        }
        anyhow::Ok((launches, kills))
    };
    // On its own, because a kill waits for as long as its agent is away.
    let statuses = async {
        let (mut times, mut is_named) = (Spread::default(), false);
        let mut status = tokio::process::Command::new(binary()?);
        status
            .arg("status")
            .env("MESORAFT_CONFIG", system.site.path("admin/config.toml"));
        while !is_over() {
            let began = Instant::now();
            is_named |= String::from_utf8_lossy(&status.output().await?.stderr).contains("heavy load");
            times.record(began.elapsed());
            sleep(PROBE_PAUSE).await;
        }
        anyhow::Ok((times, is_named))
    };
    let ((launches, kills), (statuses, is_named)) = tokio::try_join!(tasks, statuses)?;
    Ok(([launches, kills, statuses], is_named))
}

pub(crate) async fn run(system: &System, resident: &Launcher, loads: &[Load], length: Duration) -> Result<()> {
    system.settle().await?;
    if loads.contains(&Load::Reconnections) {
        system.agents.request(Request::PrepareRestart)?;
    }
    let quiet = Framework::start(&system.masters("quiet")?, "quiet", 16, Board::default())?;
    let steady = Framework::start(&system.masters("steady")?, "steady", 8 * STEADY.1, Board::default())?;
    let mut table = Table::new(&[
        "load",
        "seconds",
        "served/s",
        "leader's CPU a second",
        "a follower's",
        "MiB",
        "steady tasks/s",
        "5 to 10 s later",
        "launch ms",
        "kill",
        "status",
        "named",
        "elections",
        "unreachable",
    ]);
    let rate = || {
        let (began, board) = (Instant::now(), &steady.board);
        let before = board.lock().running;
        move || show((board.lock().running - before) as f64 / began.elapsed().as_secs_f64())
    };
    let measure = async {
        // Until then, `status` names the framework that has filled the cluster.
        sleep(2 * RECOVERY).await;
        for load in loads {
            let (term, meter) = (system.metric("raft/term").await?, system.meter().await?);
            let followers = system.follower_meters(system.leader().await?.0)?;
            let (began, during, is_over) = (Instant::now(), rate(), std::cell::Cell::new(false));
            let burden = async {
                let (served, seconds) = (
                    apply(*load, system, resident, length).await?,
                    began.elapsed().as_secs_f64(),
                );
                is_over.set(true);
                let cpu = |meter: &Meter| anyhow::Ok(bench::cost::per(meter.spent()?.div_f64(seconds), 1));
                let mut row = vec![
                    format!("{load:?}"),
                    show(seconds),
                    show(served as f64 / seconds),
                    cpu(&meter)?,
                    cpu(&followers[0].1)?,
                    mebibytes(meter.largest_resident_bytes()),
                    during(),
                ];
                sleep(RECOVERY).await;
                let after = rate();
                sleep(RECOVERY).await;
                row.push(after());
                Ok(row)
            };
            let (mut row, (times, is_named)) = tokio::try_join!(burden, probe(system, &quiet, || is_over.get()))?;
            row.extend(times.iter().map(Spread::median_and_max));
            row.extend([
                is_named.to_string(),
                (system.metric("raft/term").await? - term).to_string(),
                system.metric("master/slave_unreachable_completed").await?.to_string(),
            ]);
            table.row(crate::shown(row));
        }
        anyhow::Ok(())
    };
    tokio::select! {
        outcome = measure => outcome?,
        outcome = launch_steadily(&steady) => bail!("the steady framework has stopped: {outcome:?}"),
    }
    table.print("overload; times are median / max");
    tear_down(system, [&quiet.scheduler, &steady.scheduler]).await
}
