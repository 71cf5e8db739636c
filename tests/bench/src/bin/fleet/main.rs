//! `bench-fleet`: the cluster that people deploy, in which each agent has its own connections and identity.

mod agents;
mod allocation;
mod cgroup;
mod failover;
mod framework;
mod overload;
mod port;
mod reads;
mod real;
mod system;
mod work;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench::machine;
use bench::table::Table;
use clap::Parser;

use crate::overload::Load;
use crate::system::{Kind, System};

const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Part {
    Launches,
    Overload,
    Failover,
    Allocation,
    Reads,
}

/// A secured cluster beside Apache's master, and under overload; needs root
#[derive(Debug, Parser)]
#[command(name = "bench-fleet")]
struct Arguments {
    /// Simulated agents; each number gets a cluster of its own
    #[arg(long, value_delimiter = ',', default_value = "5000")]
    agents: Vec<usize>,
    /// Give the secured cluster hollow agents, as the others have. Like Apache's they send no tokens, and they cost less
    #[arg(long)]
    hollow: bool,
    /// Give it hollow agents that return to a new leader as Apache's do: uncalled, within a second, and with full reports
    #[arg(long)]
    apache: bool,
    /// Failovers in each cluster
    #[arg(long, default_value_t = 10)]
    failovers: usize,
    /// Frameworks in the part on allocation, five for each role
    #[arg(long, default_value_t = 1000)]
    frameworks: usize,
    /// Length of each measurement
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// The masters to measure
    #[arg(long, value_delimiter = ',', default_value = "apache,single,secured")]
    systems: Vec<Kind>,
    /// The parts to run; overload, failover and reads need the secured cluster
    #[arg(long, value_delimiter = ',', default_value = "launches,overload,failover,allocation")]
    only: Vec<Part>,
    /// The kinds of overload
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "none,launches,reconciliation,state,passwords,reconnections,crashes"
    )]
    loads: Vec<Load>,
    /// CPUs that a cgroup allows each secured master
    #[arg(long)]
    cpus: Option<f64>,
}

async fn until(what: &str, mut condition: impl FnMut() -> bool) -> Result<()> {
    let began = Instant::now();
    while !condition() {
        ensure!(began.elapsed() < TIMEOUT, "timeout: {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

/// Prints a row at once, because its table follows minutes later.
fn shown<R: AsRef<[String]>>(row: R) -> R {
    println!("{}", row.as_ref().join(", "));
    row
}

#[tokio::main]
async fn main() -> Result<()> {
    if std::env::var_os(agents::CHILD_VARIABLE).is_some() {
        return agents::serve().await;
    }
    let arguments = Arguments::parse();
    // The leader needs most: up to three for each connected agent or framework, and some that are being replaced.
    let files = 3 * (arguments.agents.iter().max().unwrap_or(&0) + arguments.frameworks) as u64;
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
        "an offer",
        "MiB",
        "freed to offered, ms",
    ]);
    let mut failovers = Table::new(&failover::COLUMNS);
    let sizes = |kind| arguments.agents.iter().map(move |agents| (kind, *agents));
    for (kind, agents) in arguments.systems.iter().flat_map(sizes) {
        let system = System::start(*kind, agents, &arguments).await?;
        if has(Part::Launches) {
            launches.row(shown(work::launches(&system, length).await?));
        }
        if *kind == Kind::Secured && (has(Part::Failover) || has(Part::Overload)) {
            let resident = work::fill(&system).await?;
            // First, because an overload can end the tasks.
            if has(Part::Failover) {
                failovers.row(shown(failover::measure(&system, arguments.failovers).await?));
            }
            if has(Part::Overload) {
                overload::run(&system, &resident, &arguments.loads, length).await?;
            }
            work::tear_down(&system, resident.schedulers()).await?;
        }
        if *kind == Kind::Secured && has(Part::Reads) {
            reads::run(&system).await?;
        }
        if has(Part::Allocation) {
            // Last, because removing a framework takes a message to every agent.
            let mut frameworks = allocation::Frameworks::new(&system).await?;
            for count in [arguments.frameworks / 10, arguments.frameworks] {
                frameworks.grow_to(count).await?;
                allocation.row(shown(frameworks.measure(length).await?));
            }
        }
    }
    failovers.print("from kill -9 of the leader");
    launches.print("tasks launched, reported and acknowledged");
    allocation.print("allocation with quotas, reservations and filters");
    machine::print_facts();
    Ok(())
}
