//! `bench-kubernetes`: pods on hollow agents, from created to Running, beside what the control plane and the master need by themselves;
//! and how long after the death of the leading master the next pod runs.

mod kubelets;
mod usage;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::cost::Meter;
use bench::fleet::{start_agents, start_tasks, wait_for};
use bench::spread::{Spread, show};
use bench::table::Table;
use bench::{machine, masters};
use clap::Parser;
use cluster_tests::cluster::Cluster;
use cluster_tests::kube::Api;
use cluster_tests::kube::stage::{Stage, maker};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

/// Pods on hollow agents
#[derive(Debug, Parser)]
#[command(name = "bench-kubernetes")]
struct Arguments {
    /// Pods created at once
    #[arg(long = "pods", default_value_t = 1_000)]
    pods: u32,
    /// Hollow agents
    #[arg(long = "agents", default_value_t = 50)]
    agents: usize,
    /// Real pods on so many kubelets instead, beside the same kubelets without Mesos; at most 100 pods for each
    #[arg(long = "kubelets")]
    kubelets: Option<usize>,
    /// Kills of the leading master; with --kubelets, single pods
    #[arg(long = "trials", default_value_t = 20)]
    trials: u32,
}

/// When a pod was first seen in each state.
#[derive(Clone, Copy, Debug)]
struct Times {
    created: Instant,
    bound: Option<Instant>,
    running: Option<Instant>,
}

type Seen = Arc<Mutex<BTreeMap<String, Times>>>;

/// All pods as the API server tells of them.
struct Watch {
    stop: Arc<AtomicBool>,
    seen: Seen,
}

impl Watch {
    fn start(api: &Api) -> Self {
        let url = api.url("/api/v1/namespaces/default/pods?watch=true");
        let (stop, seen) = (Arc::new(AtomicBool::new(false)), Seen::default());
        let watch = Watch {
            stop: stop.clone(),
            seen: seen.clone(),
        };
        std::thread::spawn(move || {
            // A server that finds a watcher too slow ends the watch; the next one begins with everything there is.
            while !stop.load(Ordering::Relaxed) {
                if let Err(error) = follow(&url, &seen, &stop) {
                    eprintln!("the watch broke: {error:#}");
                }
            }
        });
        watch
    }

    /// The pods whose names begin like this.
    fn times(&self, prefix: &str) -> Vec<Times> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.iter()
            .filter(|(name, _)| name.starts_with(prefix))
            .map(|(_, times)| *times)
            .collect()
    }

    fn running(&self, prefix: &str) -> usize {
        self.times(prefix)
            .iter()
            .filter(|times| times.running.is_some())
            .count()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Notes events, a line each, until the watch ends.
fn follow(url: &str, seen: &Seen, stop: &AtomicBool) -> Result<()> {
    let mut curl = Command::new("curl");
    let mut curl = curl
        .args(["--silent", "--no-buffer", url])
        .stdout(Stdio::piped())
        .spawn()?;
    let events = BufReader::new(curl.stdout.take().context("curl has no output")?);
    let mut events = events.lines().take_while(|_| !stop.load(Ordering::Relaxed));
    let noted = events.try_for_each(|event| {
        let event: Value = serde_json::from_str(&event?).context("an event is not JSON")?;
        note(seen, &event["object"]);
        Ok(())
    });
    // It may have ended by itself.
    curl.kill().ok();
    curl.wait()?;
    noted
}

fn note(seen: &Seen, pod: &Value) {
    let Ok(name) = String::deserialize(&pod["metadata"]["name"]) else {
        return;
    };
    let now = Instant::now();
    let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
    let times = seen.entry(name).or_insert(Times {
        created: now,
        bound: None,
        running: None,
    });
    if pod["spec"]["nodeName"].is_string() {
        times.bound.get_or_insert(now);
    }
    if pod["status"]["phase"] == "Running" {
        times.running.get_or_insert(now);
    }
}

fn container() -> Value {
    let requests = json!({"cpu": "50m", "memory": "16Mi"});
    json!({"name": "main", "image": "host", "command": ["sleep", "100000"], "resources": {"requests": requests}})
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    match arguments.kubelets {
        Some(machines) => kubelets::run(machines, &arguments),
        None => on_hollow_agents(&arguments),
    }
}

fn on_hollow_agents(arguments: &Arguments) -> Result<()> {
    let runtime = Runtime::new()?;
    let mut stage = Stage::set(Cluster::builder().own_timers())?;
    let fleet = start_agents(&runtime, &stage.cluster, arguments.agents, 10)?;
    masters::settle(&mut stage.cluster)?;
    let watch = Watch::start(&stage.control_plane);
    // The framework knows the agents once the first pod runs.
    stage.control_plane.apply(&maker(
        "apps/v1",
        "Deployment",
        "first",
        &container(),
        &json!({"replicas": 1}),
    ))?;
    wait_for("a first pod runs", || watch.running("first") == 1)?;

    let meter = Meter::of(stage.cluster.masters.iter().chain([&stage.framework]))?;
    let began = Instant::now();
    let many = maker(
        "apps/v1",
        "Deployment",
        "many",
        &container(),
        &json!({"replicas": arguments.pods}),
    );
    stage.control_plane.apply(&many)?;
    let wanted = usize::try_from(arguments.pods)?;
    wait_for("every pod runs", || watch.running("many") == wanted)?;
    let cost_of_pod = meter.per(arguments.pods.into())?;
    let pods = watch.times("many");
    ensure!(pods.len() == wanted, "{} pods instead of {wanted}", pods.len());
    let (mut to_bound, mut to_running) = (Spread::default(), Spread::default());
    for times in &pods {
        let after = |at: Option<Instant>| at.map_or(Duration::ZERO, |at| at.duration_since(times.created));
        to_bound.record(after(times.bound));
        to_running.record(after(times.running));
    }
    let last = |time: fn(&Times) -> Option<Instant>| {
        let last = pods.iter().filter_map(time).max().unwrap_or(began);
        last.duration_since(began)
    };
    let (all_created, all_running) = (last(|times| Some(times.created)), last(|times| times.running));

    // The same number of tasks without Kubernetes: what of this is the master's.
    let tasks = u64::from(arguments.pods);
    let meter = Meter::of(&stage.cluster.masters)?;
    let (alone, _launcher) = start_tasks(&runtime, &stage.cluster, &fleet, tasks)?;
    let cost_of_task = meter.per(tasks)?;

    let mut next_pod = Spread::default();
    for trial in 0..arguments.trials {
        let leader = masters::settle(&mut stage.cluster)?;
        let name = format!("next-{trial}");
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"containers": [container()]}});
        let killed = Instant::now();
        stage.cluster.masters[leader].kill9()?;
        stage.control_plane.create_pod(&pod)?;
        wait_for("the next pod runs", || watch.running(&name) == 1)?;
        let running = watch
            .times(&name)
            .first()
            .and_then(|times| times.running)
            .context("it was seen to run")?;
        next_pod.record(running.duration_since(killed));
        stage.cluster.masters[leader].start()?;
    }

    machine::print_facts();
    let mut table = Table::new(&["from", "to", "count", "p50 ms", "p90", "p99", "max"]);
    for (from, to, spread) in [
        ("pod created", "bound to a node", &to_bound),
        ("pod created", "Running", &to_running),
        ("kill -9 of the leader, pod created then", "Running", &next_pod),
    ] {
        let mut cells = vec![from.to_owned(), to.to_owned()];
        cells.extend(spread.cells());
        table.row(cells);
    }
    table.print(&format!(
        "pods on {} hollow agents, as a watch of the API server sees them",
        arguments.agents
    ));
    let mut table = Table::new(&["what", "ms", "per second"]);
    for (what, time) in [
        ("the control plane alone: every pod created", all_created),
        ("every pod Running", all_running),
        ("the master alone: as many tasks running and acknowledged", alone),
    ] {
        let rate = f64::from(arguments.pods) / time.as_secs_f64();
        table.row([what.to_owned(), show(time.as_secs_f64() * 1000.0), format!("{rate:.0}")]);
    }
    table.print(&format!("{} at once", arguments.pods));
    println!(
        "processor time: {cost_of_pod} a pod in masters and framework, {cost_of_task} a task in the masters alone"
    );
    drop(watch);
    stage.cluster.passed()
}
