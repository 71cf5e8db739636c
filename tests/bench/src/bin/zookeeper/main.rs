//! `bench-zookeeper`: the store of three masters beside three ZooKeeper servers. Both have their default settings,
//! sync to the same disk and are driven by the same client, one after the other.

mod flood;
mod measure;
mod upkeep;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};
use bench::machine;
use bench::spread::show;
use bench::table::{Table, mebibytes, verdict};
use clap::{Parser, ValueEnum};
use cluster_tests::testbed::Disk;
use cluster_tests::zookeeper::{self, Servers, System};

use self::measure::Load;

/// The only JVM tuning of ZooKeeper's start script.
const HEAP: &str = "-Xmx1000m";

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    Throughput,
    Failover,
    Memory,
    Flood,
    Upkeep,
}

/// The ZooKeeper store beside ZooKeeper, and its effect on launches
#[derive(Debug, Parser)]
#[command(name = "bench-zookeeper", rename_all = "snake_case")]
struct Arguments {
    /// Parts to run
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "throughput,failover,memory,flood,upkeep"
    )]
    only: Vec<Part>,
    /// Seconds that each load is measured for
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Seconds of load for ZooKeeper's JIT compiler before its throughput is measured
    #[arg(long, default_value_t = 80)]
    warm_up: u64,
    /// Leaders to kill
    #[arg(long, default_value_t = 9)]
    kills: usize,
    /// Nodes whose memory is measured
    #[arg(long, default_value_t = 1_000_000)]
    nodes: usize,
    /// Runs of each flood
    #[arg(long, default_value_t = 3)]
    trials: usize,
    /// Milliseconds that each sync takes, on a FUSE mount; needs root
    #[arg(long)]
    sync_millis: Option<u64>,
    /// Measure only the masters
    #[arg(long)]
    without_zookeeper: bool,
}

impl Arguments {
    /// Measures new servers of each system, the masters first.
    fn on_each<T>(&self, measure: impl Fn(System, &mut Servers) -> Result<T>) -> Result<Vec<(String, T)>> {
        let rival = (!self.without_zookeeper).then_some(System::ZooKeeper);
        let run = |system| {
            let (name, mut servers) = match system {
                System::Mesoraft => ("mesoraft", Servers::mesoraft(zookeeper::store().own_timers())?),
                System::ZooKeeper => ("ZooKeeper", Servers::zookeeper(&[HEAP])?),
            };
            let measured = measure(system, &mut servers)?;
            servers.passed()?;
            Ok((name.to_owned(), measured))
        };
        [System::Mesoraft].into_iter().chain(rival).map(run).collect()
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    machine::print_facts();
    let folder = tempfile::tempdir()?;
    let _disk = arguments
        .sync_millis
        .map(|millis| slow_disk(folder.path(), millis))
        .transpose()?;
    let mut goals = Table::new(&["goal", "figure", "verdict"]);
    for part in &arguments.only {
        match part {
            Part::Throughput => throughput(&arguments, &mut goals)?,
            Part::Failover => failover(&arguments, &mut goals)?,
            Part::Memory => memory(&arguments, &mut goals)?,
            Part::Upkeep => upkeep::measure(&mut goals)?,
            Part::Flood => flood::compare(arguments.trials, Duration::from_secs(arguments.seconds), &mut goals)?,
        }
    }
    goals.print("goals");
    Ok(())
}

/// The servers of both systems keep their data in the temporary directory.
fn slow_disk(folder: &Path, sync_millis: u64) -> Result<Disk> {
    let disk = Disk::mount(folder)?;
    disk.set_sync_time(Duration::from_millis(sync_millis));
    tempfile::env::override_temp_dir(folder).map_err(|other| anyhow!("{} is in use", other.display()))?;
    Ok(disk)
}

fn throughput(arguments: &Arguments, goals: &mut Table) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let results = arguments.on_each(|system, servers| {
        let warm_up = Duration::from_secs(if system == System::ZooKeeper {
            arguments.warm_up
        } else {
            2
        });
        runtime.block_on(measure::throughput(
            servers,
            warm_up,
            Duration::from_secs(arguments.seconds),
        ))
    })?;
    let mut table = Table::new(&["load", "system", "per second", "p50 / p99 ms", "servers' CPU each"]);
    let mut rates = Table::new(&["per second", "mesoraft", "ZooKeeper", "ratio", "goal"]);
    for (index, load) in Load::all().into_iter().enumerate() {
        let mut row = vec![load.name()];
        for (system, loads) in &results {
            let (figures, cost) = &loads[index];
            row.push(format!("{:.0}", figures.per_second));
            table.row([
                &load.name(),
                system,
                &format!("{:.0}", figures.per_second),
                &figures.times.short(),
                cost,
            ]);
        }
        if let [(_, ours), (_, theirs)] = &results[..] {
            let ratio = ours[index].0.per_second / theirs[index].0.per_second;
            let least = load.goal();
            row.extend([format!("{ratio:.2}"), least.to_string()]);
            goals.row([
                &format!("{} ≥ {least} × ZooKeeper", load.name()),
                &format!("{ratio:.2} ×"),
                verdict(least, ratio),
            ]);
        }
        rates.row(row);
    }
    table.print("latency and cost");
    rates.print(&format!(
        "setData and getData of {} bytes, one request in flight per client",
        measure::VALUE.len()
    ));
    Ok(())
}

fn failover(arguments: &Arguments, goals: &mut Table) -> Result<()> {
    let results = arguments.on_each(|_, servers| measure::failover(servers, arguments.kills))?;
    let mut table = Table::new(&["system", "min ms", "median ms", "max ms"]);
    for (system, times) in &results {
        table.row([
            system,
            &show(times.min()),
            &show(times.percentile(50.0)),
            &show(times.max()),
        ]);
    }
    table.print(&format!(
        "kill -9 of the leader to the next write, {} times",
        arguments.kills
    ));
    if let [(_, ours), (_, theirs)] = &results[..] {
        let ratio = ours.percentile(50.0) / theirs.percentile(50.0);
        goals.row([
            "kill -9 to the next write ≤ 0.1 × ZooKeeper",
            &format!("{ratio:.3} ×"),
            verdict(ratio, 0.1),
        ]);
    }
    Ok(())
}

fn memory(arguments: &Arguments, goals: &mut Table) -> Result<()> {
    let results = arguments.on_each(|_, servers| measure::memory(servers, arguments.nodes))?;
    let mut table = Table::new(&["system", "resident memory of the largest server"]);
    for (system, bytes) in &results {
        table.row([system, &mebibytes(*bytes)]);
    }
    table.print(&format!(
        "{} nodes of {} bytes; ZooKeeper with {HEAP}",
        arguments.nodes,
        measure::NODE_BYTES
    ));
    if let [(_, ours), (_, theirs)] = results[..] {
        let ratio = ours as f64 / theirs as f64;
        goals.row([
            "memory for the nodes below ZooKeeper's",
            &format!("{ratio:.2} ×"),
            verdict(ratio, 1.0),
        ]);
    }
    Ok(())
}
