//! `bench-pages`: what the web UI costs. The time of each page of a large cluster, and launches and failovers with and without open
//! pages. Three masters as real processes; hollow agents, frameworks and readers in this one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::cost::Meter;
use bench::fleet::{FilledCluster, fail_over, start_agents, start_tasks};
use bench::spread::{Spread, median, show};
use bench::table::{Table, verdict};
use bench::{machine, masters};
use clap::{Parser, ValueEnum};
use cluster_tests::cluster::{Cluster, PATIENCE};
use cluster_tests::http;
use cluster_tests::wait::wait_until;
use libprocess::{HttpClient, Request};
use seams::Seams;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// The goal for the p99 of a page, in milliseconds.
const GOAL: f64 = 20.0;
/// As the script of the pages waits before it connects again.
const RETRY: Duration = Duration::from_secs(1);
/// What is timed. The open pages show all but the last, which has no live updates.
const PAGES: [&str; 11] = [
    "/",
    "/ui/tasks",
    "/ui/tasks?q=123",
    "/ui/tasks?sort=name&state=running&offset=1000",
    "/ui/tasks-by-name",
    "/ui/agents",
    "/ui/frameworks",
    "/ui/roles",
    "/ui/events",
    "/ui/masters",
    "/ui/why-not?role=*&resources=cpus:4",
];

/// Timed as well: a question for which no agent has room.
const TOO_MUCH: &str = "/ui/why-not?role=*&resources=cpus:15.95;mem:8192";

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Part {
    /// The time and size of pages
    Pages,
    /// Launches and failovers beside open pages, in a cluster a tenth as large
    Open,
}

/// The cost of the web UI
#[derive(Debug, Parser)]
#[command(name = "bench-pages")]
struct Arguments {
    /// Run only this part
    #[arg(long = "only")]
    only: Option<Part>,
    /// Hollow agents
    #[arg(long = "agents", default_value_t = 20_000)]
    agents: usize,
    /// Tasks on them
    #[arg(long = "tasks", default_value_t = 400_000)]
    tasks: u64,
    /// Requests for each page
    #[arg(long = "requests", default_value_t = 200)]
    requests: usize,
    /// Pages that are open at once
    #[arg(long = "open", default_value_t = 100)]
    open: u64,
    /// New clusters with and as many without open pages
    #[arg(long = "trials", default_value_t = 3)]
    trials: usize,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    machine::print_facts();
    if arguments.only != Some(Part::Open) {
        time_pages(&arguments)?;
    }
    if arguments.only != Some(Part::Pages) {
        compare(&arguments)?;
    }
    Ok(())
}

/// How long a browser waits for it, and how many bytes it gets.
fn load(port: u16, path: &str) -> Result<(Duration, usize)> {
    let begin = Instant::now();
    let answer = http::request(port, "GET", path, &[("Accept-Encoding", "gzip")], b"", PATIENCE)?;
    ensure!(answer.status == 200, "{path}: {} {}", answer.status, answer.text());
    Ok((begin.elapsed(), answer.body.len()))
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

fn time_pages(arguments: &Arguments) -> Result<()> {
    let mut run = FilledCluster::start(arguments.agents, arguments.tasks, 10)?;
    run.wait_until_calm()?;
    let (port, memory) = (run.cluster.leader_port()?, masters::memory(&run.cluster));
    let visit = ["/", "/ui/style.css", "/ui/live.js", "/ui/icon.svg"]
        .into_iter()
        .map(|path| load(port, path));
    let (times, sizes): (Vec<Duration>, Vec<usize>) = visit.collect::<Result<_>>()?;
    println!(
        "the first page with style sheet, script and icon: {} bytes in {} ms",
        sizes.iter().sum::<usize>(),
        show(milliseconds(times.iter().sum()))
    );
    let mut table = Table::new(&[
        "page",
        "bytes",
        "first ms",
        "requests",
        "p50 ms",
        "p90",
        "p99",
        "max",
        "processor time",
    ]);
    let mut goals = Table::new(&["goal", "figure", "verdict"]);
    let leader = run.cluster.wait_for_leader()?;
    let framework = format!("/ui/framework?id={}", run.framework_id()?);
    for page in PAGES.into_iter().chain([TOO_MUCH, &framework]) {
        let ((first, bytes), mut times) = (load(port, page)?, Spread::default());
        let meter = Meter::of([&run.cluster.masters[leader]])?;
        for _ in 0..arguments.requests {
            times.record(load(port, page)?.0);
        }
        table.row(
            [page.to_owned(), bytes.to_string(), show(milliseconds(first))]
                .into_iter()
                .chain(times.cells())
                .chain([meter.per(arguments.requests as u64)?]),
        );
        let p99 = times.percentile(99.0);
        goals.row([
            format!("{page}: p99 ≤ {GOAL} ms"),
            format!("{} ms", show(p99)),
            verdict(p99, GOAL).to_owned(),
        ]);
    }
    table.print(&format!(
        "pages of {} agents and {} tasks",
        arguments.agents, arguments.tasks
    ));
    println!(
        "memory of the masters in MiB: {memory:?} before, {:?} after",
        masters::memory(&run.cluster)
    );
    goals.print("goals");
    run.cluster.passed()
}

/// Stays on a page as its script does, and turns to the next master when the stream ends.
async fn keep_open(addresses: Vec<String>, number: usize, updates: Arc<AtomicU64>) {
    let client = HttpClient::new(Seams::real());
    let request = Request::get(PAGES[number % (PAGES.len() - 1)]).header("Accept", "text/event-stream");
    for address in addresses.iter().cycle().skip(number) {
        if let Ok(mut response) = client.request(address, request.clone()).await {
            while let Ok(Some(event)) = response.body.chunk().await {
                updates.fetch_add(u64::from(event.starts_with(b"event: page")), Ordering::Relaxed);
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Launches per second, updates of pages per second, and milliseconds from the leader's death until the first and the last agent is back.
fn trial(arguments: &Arguments, open: u64) -> Result<[f64; 4]> {
    let (agents, tasks) = (arguments.agents / 10, arguments.tasks / 10);
    let (mut cluster, runtime) = (Cluster::builder().own_timers().start()?, Runtime::new()?);
    let fleet = start_agents(&runtime, &cluster, agents, agents)?;
    let (updates, mut readers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    let addresses: Vec<_> = cluster.addresses().split(',').map(str::to_owned).collect();
    for number in 0..open as usize {
        readers.spawn_on(keep_open(addresses.clone(), number, updates.clone()), runtime.handle());
    }
    wait_until("the pages are being updated", PATIENCE, || {
        Ok(updates.load(Ordering::Relaxed) >= open)
    })?;
    updates.store(0, Ordering::Relaxed);
    let (took, _launcher) = start_tasks(&runtime, &cluster, &fleet, tasks)?;
    let [launches, updated] = [tasks, updates.load(Ordering::Relaxed)].map(|count| count as f64 / took.as_secs_f64());
    let leader = masters::settle(&mut cluster)?;
    let (first, all) = fail_over(&mut cluster.masters[leader], &fleet, agents as u64)?;
    cluster.passed()?;
    Ok([launches, updated, milliseconds(first), milliseconds(all)])
}

fn compare(arguments: &Arguments) -> Result<()> {
    let mut sides = [(0, Vec::new()), (arguments.open, Vec::new())];
    // In turns, so that what else the machine does falls on both.
    for _ in 0..arguments.trials {
        for (open, trials) in &mut sides {
            trials.push(trial(arguments, *open).with_context(|| format!("with {open} open pages"))?);
        }
    }
    let mut table = Table::new(&[
        "open pages",
        "launches/s",
        "page updates/s",
        "failover: first agent back, ms",
        "all back, ms",
    ]);
    for (open, trials) in sides {
        let medians = (0..4).map(|column| show(median(&trials.iter().map(|trial| trial[column]).collect::<Vec<_>>())));
        table.row(std::iter::once(open.to_string()).chain(medians));
    }
    table.print(&format!(
        "{} agents and {} tasks, medians of {} trials",
        arguments.agents / 10,
        arguments.tasks / 10,
        arguments.trials
    ));
    Ok(())
}
