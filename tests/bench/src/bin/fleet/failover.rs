//! From `kill -9` of the secured leader until frameworks and agents are served again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bench::cost::Meter;
use bench::spread::{median, show};
use client::LeaderFinder;
use nix::sys::signal::Signal;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::agents::Request;
use crate::framework::{Board, Framework, SMALL};
use crate::system::System;
use crate::until;
use crate::work::tear_down;

pub(crate) const COLUMNS: [&str; 12] = [
    "agents",
    "leader named",
    "subscribed",
    "first offer",
    "task runs",
    "task killed",
    "last agent",
    "agents back before the task",
    "leader's CPU",
    "agents' CPU",
    "idle leader's CPU a second",
    "idle follower's",
];
const IDLE_TIME: Duration = Duration::from_secs(2);

const EVERY_CORE: &str = "0-1023";

/// Gives the masters these cores, and the agents, the frameworks and the disks those.
fn pin(system: &System, masters: &str, others: &str, agents_niceness: u8) -> Result<()> {
    let mut script = format!("taskset -apc {others} {}", std::process::id());
    for master in 1..=3 {
        let pid = system.pid(master)?;
        script += &format!(" && (is_gone {pid} || taskset -apc {masters} {pid})");
    }
    for pid in system.agents.pids() {
        script += &format!(" && taskset -apc {others} {pid} && renice {agents_niceness} $(ls /proc/{pid}/task)");
    }
    // It fails if a thread ends meanwhile.
    system.site.run(&format!("eventually '{script}'")).map(drop)
}

/// The figures of [`COLUMNS`] after the first, with times in milliseconds.
async fn trial(system: &System, quiet: &Framework, killer: &Framework) -> Result<Vec<f64>> {
    // Its agent is now the fullest, and would be called last.
    let victim = killer.run_task(SMALL).await?;
    system.settle().await?;
    pin(system, "0", "1", 10)?;
    let (number, pid) = system.leader().await?;
    let (idle, followers) = (Meter::start([pid])?, system.follower_meters(number)?);
    sleep(IDLE_TIME).await;
    let idle = [idle.spent()?, followers[0].1.spent()?].map(|it| it.div_f64(IDLE_TIME.as_secs_f64()));

    let masters = system.masters("admin")?;
    let mut changes = LeaderFinder::new(&masters, masters.seams()).changes();
    let (suspicion, mut suspicions) = mpsc::channel(1);
    let former = changes.next(&mut suspicions).await;
    let (followers, agents) = (system.follower_meters(number)?, Meter::start(system.agents.pids())?);
    system.agents.request(Request::Mark)?;
    let subscriptions = [quiet, killer].map(|it| it.board.lock().subscriptions);
    let killed = Instant::now();
    cluster_tests::processes::signal(pid, Signal::SIGKILL)?;
    suspicion.try_send(former)?;
    let naming = async {
        changes.next(&mut suspicions).await;
        anyhow::Ok(killed.elapsed())
    };
    let launching = async {
        until("it subscribes", || quiet.board.lock().subscriptions > subscriptions[0]).await?;
        let subscribed = killed.elapsed();
        until("an offer arrives", || !quiet.board.lock().offers.is_empty()).await?;
        let offered = killed.elapsed();
        quiet.run_task(SMALL).await?;
        Ok((
            [subscribed, offered, killed.elapsed()],
            system.agents.request(Request::CountAll)?.back,
        ))
    };
    let killing = async {
        until("it subscribes", || killer.board.lock().subscriptions > subscriptions[1]).await?;
        killer.kill(&victim).await.map(|_| killed.elapsed())
    };
    let (named, ([subscribed, offered, runs], early), ended) = tokio::try_join!(naming, launching, killing)?;
    system.agents.come_back().await?;
    let (all, of_agents) = (killed.elapsed(), agents.spent()?);
    let spent = followers.iter().map(|(number, meter)| Ok((*number, meter.spent()?)));
    let spent = spent.collect::<Result<BTreeMap<_, _>>>()?;
    let of_leader = *spent
        .get(&system.leader().await?.0)
        .context("the killed master leads")?;
    // A master counts the cores when it starts.
    pin(system, EVERY_CORE, EVERY_CORE, 0)?;
    system.site.run(&format!(
        "eventually is_gone {pid}; start {number} master; eventually mesoraft status"
    ))?;
    let millis = |time: Duration| time.as_secs_f64() * 1000.0;
    let mut figures = Vec::from([named, subscribed, offered, runs, ended, all].map(millis));
    figures.push(early as f64);
    figures.extend([of_leader, of_agents, idle[0], idle[1]].map(millis));
    Ok(figures)
}

/// A row of medians.
pub(crate) async fn measure(system: &System, count: usize) -> Result<Vec<String>> {
    // With one offer each, neither takes all agents from the other.
    let start = |role| Framework::start(&system.masters(role)?, role, 1, Board::default());
    let (quiet, killer, mut trials) = (start("quiet")?, start("steady")?, Vec::new());
    for _ in 0..count {
        let figures = trial(system, &quiet, &killer).await?;
        crate::shown(Vec::from_iter(figures.iter().copied().map(show)));
        trials.push(figures);
    }
    tear_down(system, [&quiet.scheduler, &killer.scheduler]).await?;
    let column = |index: usize| show(median(&Vec::from_iter(trials.iter().map(|it| it[index]))));
    let medians = (0..COLUMNS.len() - 1).map(column);
    Ok([system.agents.count.to_string()].into_iter().chain(medians).collect())
}
