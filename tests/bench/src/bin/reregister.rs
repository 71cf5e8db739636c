//! `bench-reregister`: a fleet of hollow agents with tasks; the leading master is killed; how long until every agent has
//! reregistered with the new one. Also what the whole `/state` of that cluster costs.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::cost::{Meter, per};
use bench::deployment::Deployment;
use bench::download::download;
use bench::failover::tasks::Board;
use bench::fleet::{AGENTS_PER_PORT, FilledCluster, come_back, fail_over, wait_for};
use bench::spread::{Spread, show};
use bench::table::{Table, verdict};
use bench::{machine, masters, secured};
use clap::Parser;
use cluster_tests::processes::{processor_time, raise_open_files};

/// The goal: this long for [`GOAL_AGENTS`].
const GOAL: Duration = Duration::from_secs(4);
/// Agents of the goal.
const GOAL_AGENTS: f64 = 40_000.0;

/// Tasks of the next two goals, which hold in proportion for other numbers.
const GOAL_TASKS: f64 = 400_000.0;
/// The goal for a restart, in milliseconds.
const RESTART_GOAL: f64 = 3000.0;
/// The goals for `/state` with 400,000 tasks, and for `/health` meanwhile.
const STATE_GOAL: f64 = 300.0;
const HEALTH_GOAL: f64 = 5.0;
/// The goal for a new task while the fleet reregisters, in milliseconds.
const TASK_GOAL: f64 = 250.0;
/// The goal for TLS: this many times the time without.
const TLS_GOAL: f64 = 1.5;
/// How often `/state` is read.
const STATE_READS: u64 = 10;

/// Reregistration of hollow agents with tasks after the leader was killed
#[derive(Debug, Parser)]
#[command(name = "bench-reregister")]
struct Arguments {
    /// Kills
    #[arg(long = "trials", default_value_t = 5)]
    trials: usize,
    /// Hollow agents
    #[arg(long = "agents", default_value_t = 10_000)]
    agents: usize,
    /// Tasks on them
    #[arg(long = "tasks", default_value_t = 100_000)]
    tasks: u64,
    /// Frameworks that own the tasks
    #[arg(long = "frameworks", default_value_t = 10)]
    frameworks: usize,
    /// Agents that share a port and a connection; with 1 each has its own handshakes, as real ones do
    #[arg(long = "agents_per_port", default_value_t = AGENTS_PER_PORT)]
    agents_per_port: usize,
    /// TLS on every connection, mutual between replicas
    #[arg(long = "tls")]
    tls: bool,
    /// Runs without TLS and then with it, and compares the two
    #[arg(long = "compare_tls", conflicts_with = "tls")]
    compare_tls: bool,
    /// One master, which is killed and started again, in place of three
    #[arg(long = "restart")]
    restart: bool,
    #[command(flatten)]
    deployment: Deployment,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    raise_open_files()?;
    let mut goals = Table::new(&["goal", "figure", "limit", "verdict"]);
    let millis = measure(&arguments, arguments.tls, &mut goals)?;
    if arguments.restart {
        let limit = RESTART_GOAL * arguments.tasks as f64 / GOAL_TASKS;
        judge(
            &mut goals,
            "restart with 400,000 tasks ≤ 3 s; in proportion",
            millis,
            limit,
        );
    } else if arguments.agents_per_port > 1 {
        let limit = GOAL.as_secs_f64() * 1000.0 * (arguments.agents as f64 / GOAL_AGENTS);
        let goal = format!(
            "40,000 agents with 400,000 tasks ≤ 4 s; for {} agents in proportion",
            arguments.agents
        );
        judge(&mut goals, &goal, millis, limit);
    }
    if arguments.compare_tls {
        let with_tls = measure(&arguments, true, &mut goals)?;
        let goal = format!("with TLS ≤ {TLS_GOAL} × the {} ms without", show(millis));
        judge(&mut goals, &goal, with_tls, TLS_GOAL * millis);
    }
    goals.print("goals");
    Ok(())
}

/// Runs the trials on a new cluster; returns the median time until every agent is back, in milliseconds.
fn measure(arguments: &Arguments, has_tls: bool, goals: &mut Table) -> Result<f64> {
    let agents = (arguments.agents, arguments.agents_per_port);
    let mut run = FilledCluster::start_with(
        arguments
            .deployment
            .apply(secured::cluster(has_tls))
            .masters(if arguments.restart { 1 } else { 3 }),
        agents,
        arguments.tasks,
        arguments.frameworks,
    )?;
    arguments.deployment.apply_to_clients(&run.cluster)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let board = run.probe_launches(&runtime)?;
    run.wait_until_calm()?;
    if !has_tls && !arguments.compare_tls {
        read_state(&mut run, goals)?;
    }
    let mut kinds = [("digests", true), ("full reports", false)].map(|kind| (kind, <[Spread; 3]>::default()));
    let launches = run.fleet.counts().snapshot().launches;
    for trial in 1..=arguments.trials {
        for ((name, has_digests), spreads) in &mut kinds {
            run.fleet.send_digests(*has_digests);
            let times = kill_leader(&mut run, &board, arguments)?;
            spreads
                .iter_mut()
                .zip(times)
                .for_each(|(spread, time)| spread.record(time));
            let memory = masters::memory(&run.cluster);
            println!("kill {trial}, {name}: {times:.2?}; memory of the masters in MiB {memory:?}");
        }
    }
    let now = run.fleet.counts().snapshot();
    machine::print_facts();
    let mut table = Table::new(&["agents send", "first agent", "first new task", "last agent"]);
    for ((name, _), spreads) in &kinds {
        table.row(
            [(*name).to_owned()]
                .into_iter()
                .chain(spreads.iter().map(Spread::median_and_max)),
        );
    }
    let [(_, [_, task, all]), _] = &kinds;
    if !arguments.restart {
        judge(goals, "the first new task", task.percentile(50.0), TASK_GOAL);
    }
    table.print(&format!(
        "reregistration of {} hollow agents with {} tasks, {} TLS: milliseconds after kill -9 (p50 / max)",
        arguments.agents,
        arguments.tasks,
        if has_tls { "with" } else { "without" }
    ));
    println!(
        "tasks held by the agents: {}; launches, of which one for each kill is new: {}; agents told to stop: {}",
        now.tasks,
        now.launches - launches,
        now.shut_down
    );
    run.cluster.passed()?;
    Ok(all.percentile(50.0))
}

fn judge(goals: &mut Table, goal: &str, millis: f64, limit: f64) {
    let [figure, most] = [millis, limit].map(|millis| format!("{} ms", show(millis)));
    goals.row([goal, &figure, &most, verdict(millis, limit)]);
}

fn read_state(run: &mut FilledCluster, goals: &mut Table) -> Result<()> {
    let leader = masters::settle(&mut run.cluster)?;
    let pid = run.cluster.masters[leader]
        .pid()
        .context("the leader ended")?
        .to_string();
    let (meter, peak) = (Meter::of([&run.cluster.masters[leader]])?, machine::peak_bytes_of(&pid));
    let (mut whole, mut health, mut bytes) = (Spread::default(), Spread::default(), 0);
    for _ in 0..STATE_READS {
        let answer = download(run.cluster.port(leader), "/state")?;
        whole.record(answer.whole);
        health.add(&answer.health);
        bytes = answer.bytes;
    }
    println!(
        "/state, {bytes} bytes: {} ms (p50 / p99), processor time {}; peak memory grew by {} MiB; /health meanwhile {} ms",
        whole.short(),
        meter.per(STATE_READS)?,
        machine::peak_bytes_of(&pid).saturating_sub(peak) >> 20,
        health.short()
    );
    judge(
        goals,
        "/state with 400,000 tasks ≤ 0.3 s; in proportion",
        whole.percentile(50.0),
        STATE_GOAL * run.fleet.counts().snapshot().tasks as f64 / GOAL_TASKS,
    );
    judge(goals, "/health meanwhile, p99", health.percentile(99.0), HEALTH_GOAL);
    Ok(())
}

/// Kills the leader. Returns the times until the first agent is back, a new task runs, and every agent is back.
fn kill_leader(run: &mut FilledCluster, board: &Board, arguments: &Arguments) -> Result<[Duration; 3]> {
    run.wait_until_calm()?;
    let (hosts, followers) = (run.fleet.hosts(), run.cluster.masters.len() - 1);
    secured::wait_for_spares(&mut run.cluster, hosts)?;
    wait_for("the agents have their spare connections", || {
        let tls = run.fleet.tls_statistics();
        tls.is_none_or(|tls| tls.spare_connections >= hosts * followers)
    })?;
    let leader = masters::settle(&mut run.cluster)?;
    let agents = arguments.agents as u64;
    wait_for("every agent is registered", || {
        run.fleet.counts().snapshot().registered >= agents
    })?;
    let held = run.fleet.counts().snapshot().tasks;
    let others = run
        .cluster
        .masters
        .iter()
        .enumerate()
        .filter(|(index, _)| *index != leader);
    let meter = Meter::of(others.map(|(_, master)| master))?;
    let handshakes = || {
        run.fleet
            .tls_statistics()
            .map_or(0, |tls| tls.handshakes_accepted + tls.handshakes_initiated)
    };
    let before = handshakes();
    let master = &mut run.cluster.masters[leader];
    board.arm();
    let killed = Instant::now();
    let ((first, all), spent) = if arguments.restart {
        let times = come_back(&run.fleet, agents, || master.kill9().and_then(|()| master.start()))?;
        (times, processor_time(master.pid().context("the master ended")?)?)
    } else {
        let figures = (fail_over(master, &run.fleet, agents)?, meter.spent()?);
        master.start()?;
        figures
    };
    let handshakes = handshakes() - before;
    let snapshot = run.fleet.counts().snapshot();
    ensure!(
        snapshot.tasks >= held,
        "the agents hold {} tasks instead of {held}",
        snapshot.tasks
    );
    let leader = masters::settle(&mut run.cluster)?;
    let served = masters::metric(run.cluster.port(leader), "master/slave_reregistrations")?;
    println!(
        "{served} reregistrations served for {agents} agents; {handshakes} handshakes; processor time of the masters {} an agent",
        per(spent, agents)
    );
    wait_for("a new task runs", || board.times().running.is_some())?;
    Ok([first, board.times().running.context("no new task runs")? - killed, all])
}
