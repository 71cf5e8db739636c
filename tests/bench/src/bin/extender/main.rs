//! `bench-extender`: the placement rate of kube-scheduler with the Mesos extender and without it, and the gap in placements
//! after the leading master dies.
//!
//! Each side has a new control plane, and runs alone. Agents and node executors are simulated. There are no kubelets, so a
//! pod counts as placed when it is bound.

mod executor;
mod mesos;
mod objects;
mod placement;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use bench::spread::{Spread, show};
use bench::table::{Table, verdict, verdict_on_time};
use bench::{cost, machine};
use clap::Parser;
use cluster_tests::kube::stage::manifest;

use crate::mesos::{OnMesos, PODS_PER_FAILOVER};
use crate::objects::PODS_PER_NODE;
use crate::placement::{ClientLimit, Kubernetes, Placement, stock_config};

/// Goal: the rate with the extender, as a percentage of the rate without it.
const RATE_PERCENT_MIN: f64 = 80.0;
/// Goal: the gap after the leader's death.
const GAP_MILLIS_MAX: f64 = 1000.0;

/// kube-scheduler with and without the Mesos extender
#[derive(Debug, Parser)]
#[command(name = "bench-extender")]
struct Arguments {
    /// Simulated nodes
    #[arg(long = "nodes", default_value = "2000")]
    nodes: NonZeroUsize,
    /// Pods that are placed with kube-scheduler's client limit lifted
    #[arg(long = "pods", default_value = "20000")]
    pods: NonZeroUsize,
    /// Further pods that are placed with its default limit of 50 requests a second
    #[arg(long = "limited_pods", default_value = "1000")]
    limited_pods: NonZeroUsize,
    /// Kills of the leading master, after all those pods are placed
    #[arg(long = "trials", default_value_t = 5)]
    trials: usize,
    /// An edited copy of docs/kubernetes/scheduler.yaml
    #[arg(long = "scheduler_config")]
    scheduler_config: Option<PathBuf>,
    /// Skip the run without the extender
    #[arg(long = "mesos_only")]
    mesos_only: bool,
}

/// The results of one side.
struct Placements {
    lifted: Placement,
    limited: Placement,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let nodes = arguments.nodes.get();
    let pods = arguments.pods.get() + arguments.limited_pods.get() + arguments.trials * PODS_PER_FAILOVER;
    ensure!(pods <= nodes * PODS_PER_NODE, "{pods} pods do not fit on {nodes} nodes");
    let file = arguments
        .scheduler_config
        .clone()
        .unwrap_or_else(|| manifest("scheduler.yaml").into());
    let config = std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let stock = (!arguments.mesos_only)
        .then(|| without_extender(&arguments))
        .transpose()?;

    println!("with the extender:");
    let mut mesos = OnMesos::start(nodes, &config)?;
    let ours = Placements {
        lifted: mesos.place(arguments.pods.get(), ClientLimit::Lifted)?,
        limited: mesos.place(arguments.limited_pods.get(), ClientLimit::Default)?,
    };
    machine::print_facts();
    let mut goals = Table::new(&["goal", "figure", "limit", "verdict"]);
    for (limit, ours, stock) in [
        ("client limit lifted", &ours.lifted, stock.as_ref().map(|it| &it.lifted)),
        (
            "default client limit",
            &ours.limited,
            stock.as_ref().map(|it| &it.limited),
        ),
    ] {
        comparison(ours, stock).print(&format!("{} pods on {nodes} nodes, {limit}", ours.pods));
        if let Some(stock) = stock {
            let percent = 100.0 * ours.rate() / stock.rate();
            goals.row([
                format!("placement rate, of that without extender; {limit}"),
                format!("{percent:.0} %"),
                format!("at least {RATE_PERCENT_MIN} %"),
                verdict(RATE_PERCENT_MIN, percent).to_owned(),
            ]);
        }
    }
    if arguments.trials > 0 {
        let gap = failovers(&mut mesos, arguments.trials)?.max();
        goals.row([
            "longest gap in placements after the leader's death".to_owned(),
            format!("{} ms", show(gap)),
            format!("{GAP_MILLIS_MAX} ms"),
            verdict_on_time(gap, GAP_MILLIS_MAX).to_owned(),
        ]);
    }
    goals.print("goals");
    mesos.stop()
}

fn without_extender(arguments: &Arguments) -> Result<Placements> {
    println!("without the extender:");
    let folder = tempfile::tempdir()?;
    let mut kubernetes = Kubernetes::start(folder.path(), stock_config())?;
    kubernetes.objects.create_nodes(arguments.nodes.get())?;
    kubernetes.objects.make_nodes_ready()?;
    Ok(Placements {
        lifted: kubernetes.place(arguments.pods.get(), ClientLimit::Lifted, &[])?,
        limited: kubernetes.place(arguments.limited_pods.get(), ClientLimit::Default, &[])?,
    })
}

fn comparison(ours: &Placement, stock: Option<&Placement>) -> Table {
    let mut table = Table::new(&["measurement", "with extender", "without"]);
    let mut row = |name: &str, cell: &dyn Fn(&Placement) -> Option<String>| {
        let cells = [Some(name.to_owned()), cell(ours), stock.and_then(cell)];
        table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
    };
    row("pods per second", &|it| Some(format!("{:.1}", it.rate())));
    for (process, _) in &ours.cpu {
        row(&format!("CPU per pod: {process}"), &|it| {
            let (_, time) = it.cpu.iter().find(|(name, _)| name == process)?;
            Some(cost::per(*time, it.pods as u64))
        });
    }
    row("CPU per pod: total", &|it| {
        Some(cost::per(it.cpu.iter().map(|(_, time)| time).sum(), it.pods as u64))
    });
    table
}

/// Prints the results, and returns the gaps.
fn failovers(mesos: &mut OnMesos, trials: usize) -> Result<Spread> {
    let (mut gaps, mut latencies) = (Spread::default(), Spread::default());
    for _ in 0..trials {
        let failover = mesos.fail_over()?;
        gaps.record(failover.gap);
        failover.latencies.into_iter().for_each(|time| latencies.record(time));
    }
    let mut table = Table::new(&["measurement", "count", "p50 ms", "p90", "p99", "max"]);
    for (name, spread) in [
        ("from the kill to the first binding of a new pod", &gaps),
        ("from creation to binding, pods within 1 s of the kill", &latencies),
    ] {
        table.row([name.to_owned()].into_iter().chain(spread.cells()));
    }
    table.print("kill -9 of the leading master");
    Ok(gaps)
}
