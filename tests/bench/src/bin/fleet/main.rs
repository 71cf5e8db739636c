//! `bench-fleet`: the cluster that people deploy, in which each agent has its own connections and identity.

mod framework;
mod overload;
mod system;
mod work;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench::machine;
use bench::table::Table;
use clap::Parser;

use crate::overload::Load;
use crate::system::{Kind, System};

const TIMEOUT: Duration = Duration::from_secs(180);
/// Its port, and a connection to and from each master.
const FILES_PER_AGENT: usize = 7;

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Part {
    Launches,
    Allocation,
    Overload,
    Failover,
}

/// A secured cluster beside Apache's master, and under overload; needs root
#[derive(Debug, Parser)]
#[command(name = "bench-fleet")]
struct Arguments {
    /// Simulated agents
    #[arg(long, default_value_t = 5000)]
    agents: usize,
    /// Frameworks in the part on allocation, five for each role
    #[arg(long, default_value_t = 1000)]
    frameworks: usize,
    /// Length of each measurement
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// The masters to measure
    #[arg(long, value_delimiter = ',', default_value = "apache,single,secured")]
    systems: Vec<Kind>,
    /// The parts to run; the last two need the secured cluster
    #[arg(long, value_delimiter = ',', default_value = "launches,allocation,overload,failover")]
    only: Vec<Part>,
    /// The kinds of overload
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "none,launches,reconciliation,state,passwords,reconnections,crashes"
    )]
    loads: Vec<Load>,
    /// Directories of three cgroups with your limits, one for each secured master
    #[arg(long, value_delimiter = ',')]
    cgroups: Vec<PathBuf>,
}

async fn until(what: &str, mut condition: impl FnMut() -> bool) -> Result<()> {
    let began = Instant::now();
    while !condition() {
        ensure!(began.elapsed() < TIMEOUT, "timeout: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let files = (arguments.agents * FILES_PER_AGENT + arguments.frameworks * 3) as u64;
    ensure!(
        cluster_tests::processes::raise_open_files()? > files,
        "this needs {files} open files; raise the limit, or lower --agents"
    );
    let (has, length) = (
        |part| arguments.only.contains(&part),
        Duration::from_secs(arguments.seconds),
    );
    let mut launches = Table::new(&["masters", "tasks/s", "leader's CPU a task", "generator's CPU a task"]);
    let mut allocation = Table::new(&[
        "masters",
        "frameworks",
        "offers/s",
        "leader's CPU a second",
        "MiB",
        "freed to offered, ms",
    ]);
    for kind in &arguments.systems {
        let system = System::start(*kind, &arguments).await?;
        if has(Part::Allocation) {
            for frameworks in [arguments.frameworks / 10, arguments.frameworks] {
                allocation.row(work::allocation(&system, frameworks, length).await?);
            }
        }
        if has(Part::Launches) {
            launches.row(work::launches(&system, length).await?);
        }
        if *kind == Kind::Secured && has(Part::Overload) {
            overload::run(&system, &arguments.loads, length).await?;
        }
        if *kind == Kind::Secured && has(Part::Failover) {
            work::failover(&system).await?;
        }
    }
    launches.print("tasks launched, reported and acknowledged");
    allocation.print("allocation with quotas, reservations and filters");
    machine::print_facts();
    Ok(())
}
