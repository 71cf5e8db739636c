//! `bench-detection`: tens of thousands of detection sessions on one master, each with a watch; another master, the leader, is killed; how
//! long until every client has the next leader's data, and what it costs the master. Then as many agents as it can take, and what they cost.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::cost::{Meter, per};
use bench::fleet::{start_agents, wait_for};
use bench::spread::{Spread, show};
use bench::table::{Table, mebibytes, verdict};
use bench::watchers::{self, Progress};
use bench::{machine, masters};
use clap::Parser;
use cluster_tests::cluster::{Cluster, binary};
use cluster_tests::processes::raise_open_files;

/// The goal for a change of the leader.
const GOAL: Duration = Duration::from_secs(2);
/// The part of its open files that a master with a detection port has for sessions is one of so many; the rest is for agents.
const SHARES: u64 = 2;
/// Files a master has open besides those of its peers, as it reckons itself, and those that each agent takes.
const OTHER_FILES: u64 = 1_000;
const FILES_PER_AGENT: u64 = 3;
/// Clients that connect at the same time.
const CONNECTING: usize = 200;
/// For how long the cost of idle sessions is watched.
const IDLE: Duration = Duration::from_secs(10);

/// Detection sessions on one master, and a change of the leader
#[derive(Debug, Parser)]
#[command(name = "bench-detection")]
struct Arguments {
    /// Leaders killed
    #[arg(long = "trials", default_value_t = 5)]
    trials: usize,
    /// Sessions on one master; fewer where the host allows a process fewer open files
    #[arg(long = "sessions", default_value_t = 40_000)]
    sessions: usize,
    /// Hollow agents on one master; fewer likewise
    #[arg(long = "agents", default_value_t = 40_000)]
    agents: usize,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let files = raise_open_files()?;
    let sessions = allowed("sessions", arguments.sessions, files / SHARES, files)?;
    let files_of_agents = (files - files / SHARES).saturating_sub(OTHER_FILES);
    // The master takes two connections for three files. At its bound it would close those that ask nothing, as agents do.
    let connections = files_of_agents / FILES_PER_AGENT * 2;
    let agents = allowed("agents", arguments.agents, connections - connections / 10, files)?;
    let mut cluster = Cluster::builder().own_timers().detection().start()?;
    let leader = masters::settle(&mut cluster)?;
    // The master whose clients are measured is never killed.
    let watched = (leader + 1) % 3;
    let before = resident(&cluster, watched)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let progress = Arc::new(Progress::default());
    let begin = Instant::now();
    runtime.block_on(connect(sessions, cluster.zk_port(watched), &progress))?;
    println!("{sessions} sessions opened within {} ms", begin.elapsed().as_millis());
    let after = resident(&cluster, watched)?;
    let idle = cost_of(&cluster, watched, || {
        std::thread::sleep(IDLE);
        Ok(())
    })?;
    let mut informed = Spread::default();
    let mut busy = Spread::default();
    for trial in 1..=arguments.trials {
        let leader = other_leader(&mut cluster, watched)?;
        // As masters number their leaderships: by term and node id.
        let old = i64::try_from(masters::term(&mut cluster)? * 100)? + i64::try_from(leader)? + 1;
        wait_for("every client knows the leader", || progress.newest() == (old, sessions))?;
        let killed = Instant::now();
        let cost = cost_of(&cluster, watched, || {
            // Dropping the process would wait for it; what counts begins with the signal.
            cluster_tests::processes::signal(
                cluster.masters[leader].pid().context("the leader runs")?,
                nix::sys::signal::Signal::SIGKILL,
            )?;
            wait_for("every client has the next leader's data", || {
                let (newest, count) = progress.newest();
                newest > old && count == sessions
            })
        })?;
        let elapsed = killed.elapsed();
        ensure!(
            progress.lost() == 0,
            "{} clients lost their connection",
            progress.lost()
        );
        informed.record(elapsed);
        busy.record(cost);
        println!(
            "kill {trial}: all informed after {} ms; processor time of the master {} a session; load average {}",
            elapsed.as_millis(),
            per(cost, sessions as u64),
            machine::load_average()
        );
        cluster.masters[leader].kill9()?;
        cluster.masters[leader].start()?;
        cluster.wait_until_follows(leader)?;
    }
    machine::print_facts();
    let mut table = Table::new(&["from kill -9 of the leader", "trials", "p50 ms", "p90", "p99", "max"]);
    for (name, spread) in [
        ("until every client has the next leader's data", &informed),
        ("processor time of their master meanwhile", &busy),
    ] {
        let mut cells = vec![name.to_owned()];
        cells.extend(spread.cells());
        table.row(cells);
    }
    table.print(&format!(
        "{sessions} detection sessions with a watch each, on one master"
    ));
    let added = after.saturating_sub(before);
    println!(
        "memory of the master: {} without sessions, {} with them, {} bytes for each; idle, they take {:.1} % of a processor",
        mebibytes(before),
        mebibytes(after),
        added / sessions as u64,
        share_of(idle)
    );
    // Their files are needed for the agents.
    drop(runtime);
    cost_of_agents(&mut cluster, agents)?;
    let limit = GOAL.as_secs_f64() * 1000.0;
    let mut goals = Table::new(&["goal", "figure", "limit", "verdict"]);
    goals.row([
        format!("a leader change reaches 40,000 clients of one master ≤ 2 s; measured with {sessions}"),
        format!("{} ms", show(informed.percentile(50.0))),
        format!("{} ms", show(limit)),
        if sessions < 40_000 {
            "not measured in full"
        } else {
            verdict(informed.percentile(50.0), limit)
        }
        .to_owned(),
    ]);
    goals.print("goals");
    cluster.passed()
}

/// A duration within [`IDLE`] in percent.
fn share_of(busy: Duration) -> f64 {
    busy.as_secs_f64() / IDLE.as_secs_f64() * 100.0
}

/// Registers agents with the leader and prints what they cost it while nothing happens but pings.
fn cost_of_agents(cluster: &mut Cluster, agents: usize) -> Result<()> {
    let leader = masters::settle(cluster)?;
    let before = resident(cluster, leader)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let fleet = start_agents(&runtime, cluster, agents, 1)?;
    let idle = cost_of(cluster, leader, || {
        std::thread::sleep(IDLE);
        Ok(())
    })?;
    let after = resident(cluster, leader)?;
    println!(
        "memory of the leader: {} without agents, {} with {agents}, {} bytes for each; idle, they take {:.1} % of a processor",
        mebibytes(before),
        mebibytes(after),
        after.saturating_sub(before) / agents as u64,
        share_of(idle)
    );
    drop(fleet);
    Ok(())
}

/// How many of the wanted sessions or agents there can be.
fn allowed(what: &str, wanted: usize, possible: u64, files: u64) -> Result<usize> {
    let possible = usize::try_from(possible)?;
    if possible < wanted {
        println!("this host allows a process {files} open files: {possible} {what} instead of {wanted}");
    }
    Ok(wanted.min(possible))
}

async fn connect(sessions: usize, port: u16, progress: &Arc<Progress>) -> Result<()> {
    let connecting = (0..CONNECTING).map(|first| async move {
        for number in (first..sessions).step_by(CONNECTING) {
            let started = watchers::start(number, port, progress.clone()).await;
            started.with_context(|| format!("client {number}"))?;
        }
        anyhow::Ok(())
    });
    futures_util::future::try_join_all(connecting).await.map(drop)
}

/// The leader, which is made another than `watched` if it is that one.
fn other_leader(cluster: &mut Cluster, watched: usize) -> Result<usize> {
    let leader = masters::settle(cluster)?;
    if leader != watched {
        return Ok(leader);
    }
    let status = std::process::Command::new(binary()?)
        .args([
            "members",
            &format!("--raft=127.0.0.1:{}", cluster.raft_port(watched)),
            "transfer-leader",
        ])
        .status()?;
    ensure!(status.success(), "the leadership was not transferred");
    let leader = cluster.wait_for_other_leader(watched)?;
    masters::settle(cluster)?;
    Ok(leader)
}

fn pid(cluster: &Cluster, master: usize) -> Result<String> {
    Ok(cluster.masters[master].pid().context("the master runs")?.to_string())
}

fn resident(cluster: &Cluster, master: usize) -> Result<u64> {
    Ok(machine::resident_bytes_of(&pid(cluster, master)?))
}

/// The processor time that a master takes while `work` is done.
fn cost_of(cluster: &Cluster, master: usize, work: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let meter = Meter::of([&cluster.masters[master]])?;
    work()?;
    meter.spent()
}
