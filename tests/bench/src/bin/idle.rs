//! `bench-idle`: the CPU time and memory of three empty masters, and of three etcd members during the same seconds.

use std::thread::sleep;
use std::time::Duration;

use anyhow::Result;
use bench::cost::Meter;
use bench::etcd::Etcd;
use bench::spread::show;
use bench::table::{Table, verdict};
use bench::{machine, masters};
use clap::Parser;
use cluster_tests::cluster::Cluster;

/// Excludes the work of the start.
const WARM_UP: Duration = Duration::from_secs(5);

/// What idle masters cost, beside etcd
#[derive(Debug, Parser)]
#[command(name = "bench-idle")]
struct Arguments {
    /// Length of the measurement
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
}

fn main() -> Result<()> {
    let seconds = Arguments::parse().seconds;
    let folder = tempfile::tempdir()?;
    let etcd = tokio::runtime::Runtime::new()?.block_on(Etcd::start(folder.path()))?;
    let mut cluster = Cluster::builder().own_timers().start()?;
    masters::settle(&mut cluster)?;
    sleep(WARM_UP);
    let meters = [Meter::of(&cluster.masters)?, etcd.meter()?];
    sleep(Duration::from_secs(seconds.into()));
    let cpu = [meters[0].spent()?, meters[1].spent()?].map(|time| (time / seconds).as_secs_f64() * 1000.0);
    let memory = meters.map(|meter| meter.largest_resident_bytes() as f64 / f64::from(1 << 20));

    machine::print_facts();
    let mut table = Table::new(&["measurement", "mesoraft", "etcd", "goal"]);
    let mut goals = Table::new(&["goal", "figure", "limit", "verdict"]);
    for (name, [ours, etcd], factor) in [
        ("CPU time of all three, ms per second", cpu, 1.0),
        ("resident memory of the largest, MiB", memory, 2.0),
    ] {
        let limit = factor * etcd;
        table.row([name, &show(ours), &show(etcd), &show(limit)]);
        goals.row([name, &show(ours), &show(limit), verdict(ours, limit)]);
    }
    table.print("idle members");
    goals.print("goals");
    cluster.passed()
}
