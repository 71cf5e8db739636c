//! Task launches at full speed, alone and beside clients that flood the store.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use bench::load::{Length, closed_loop};
use bench::spread::median;
use bench::table::{Table, verdict};
use bench::{fleet, masters};
use chaos::hollow::{Fleet, FleetConfig};
use chaos::launcher::{Launcher, LauncherConfig};
use client::MasterList;
use cluster_tests::zookeeper::wire::mode::PERSISTENT;
use cluster_tests::zookeeper::{self, Request, Session};
use master_core::resources::Resources;
use seams::Seams;
use tokio::runtime::Runtime;

use crate::measure::VALUE;
use bench::repeater::Repeater;

const AGENTS: usize = 1000;
const SESSIONS: usize = 6;
const WARM_UP: Duration = Duration::from_secs(2);
const SLOWDOWN_PERCENT_MAX: f64 = 20.0;

/// The request that each session repeats, and how many it pipelines.
type Flood = Option<(Request, usize)>;

struct Trial {
    launches_per_second: f64,
    requests_per_second: f64,
    elections: u64,
}

fn trial(flood: &Flood, measured: Duration) -> Result<Trial> {
    let mut cluster = zookeeper::store().own_timers().start()?;
    let runtime = Runtime::new()?;
    let resources = |text| Resources::parse_flag(text, "*").map_err(|error| anyhow!("{text}: {error}"));
    let list: MasterList = cluster.addresses().parse()?;
    let agents = FleetConfig {
        starting_updates: false,
        ..FleetConfig::new(list.clone(), AGENTS, resources("cpus:200;mem:200000")?.to_proto())
    };
    let agents = runtime.block_on(Fleet::start(agents, Seams::real()))?;
    fleet::wait_for("the agents register", || {
        agents.counts().snapshot().registered >= AGENTS as u64
    })?;
    Session::open(cluster.zk_port(0))?.create("/flood", &VALUE, PERSISTENT)?;
    let term = masters::term(&mut cluster)?;
    let frameworks = LauncherConfig {
        masters: list,
        frameworks: 8,
        tasks: u64::MAX / 2,
        task_resources: resources("cpus:0.01;mem:1")?,
        tasks_per_accept: 10,
        command: "sleep 100000".to_owned(),
    };
    let (launches_per_second, requests_per_second) = runtime.block_on(async {
        let mut clients = Vec::new();
        if let Some((request, pipelined)) = flood {
            for index in 0..SESSIONS {
                clients.push(Repeater::open(cluster.zk_port(index % 3), request, *pipelined).await?);
            }
        }
        let flooding = tokio::spawn(closed_loop(
            clients,
            Length {
                warm_up: WARM_UP,
                measured,
            },
        ));
        let launcher = Launcher::start_paced(&frameworks, None, &Seams::real())?;
        let launched = || launcher.counts().acknowledged.load(Ordering::Relaxed) as f64;
        tokio::time::sleep(WARM_UP).await;
        let (begin, before) = (Instant::now(), launched());
        tokio::time::sleep(measured).await;
        let rate = (launched() - before) / begin.elapsed().as_secs_f64();
        drop(launcher);
        let served = flooding.await?;
        ensure!(served.failed == 0, "the flood broke off: {:?}", served.first_failure);
        Ok((
            rate,
            served.per_second * flood.as_ref().map_or(0, |flood| flood.1) as f64,
        ))
    })?;
    let elections = masters::term(&mut cluster)? - term;
    cluster.passed()?;
    Ok(Trial {
        launches_per_second,
        requests_per_second,
        elections,
    })
}

/// Prints the table and adds the goals. Each trial has a new cluster, because launches get slower as it fills.
pub(crate) fn compare(trials: usize, measured: Duration, goals: &mut Table) -> Result<()> {
    let write = |bytes| {
        Request::SetData(
            "/flood".to_owned(),
            Some((0..bytes).map(|_| rand::random()).collect()),
            -1,
        )
    };
    let floods: [(&str, Flood); 4] = [
        ("none", None),
        ("writes of 256 bytes", Some((write(256), 500))),
        ("writes of 1 MB", Some((write(1_000_000), 2))),
        ("reads", Some((Request::GetData("/flood".to_owned(), false), 500))),
    ];
    let mut results: [Vec<Trial>; 4] = Default::default();
    for _ in 0..trials {
        for ((_, flood), results) in floods.iter().zip(&mut results) {
            results.push(trial(flood, measured)?);
        }
    }
    let middle = |trials: &[Trial], pick: fn(&Trial) -> f64| median(&trials.iter().map(pick).collect::<Vec<_>>());
    let alone = middle(&results[0], |trial| trial.launches_per_second);
    let mut table = Table::new(&["flood", "its requests/s", "launches/s", "slowdown", "elections"]);
    for ((name, flood), trials) in floods.iter().zip(&results) {
        let launches = middle(trials, |trial| trial.launches_per_second);
        let slowdown = 100.0 * (1.0 - launches / alone);
        let elections: u64 = trials.iter().map(|trial| trial.elections).sum();
        table.row([
            (*name).to_owned(),
            format!("{:.0}", middle(trials, |trial| trial.requests_per_second)),
            format!("{launches:.0}"),
            format!("{slowdown:.0} %"),
            elections.to_string(),
        ]);
        if flood.is_some() {
            let goal = format!("a flood of {name} slows launches by ≤ {SLOWDOWN_PERCENT_MAX} %");
            goals.row([
                &goal,
                &format!("{slowdown:.0} %"),
                verdict(slowdown, SLOWDOWN_PERCENT_MAX),
            ]);
        }
    }
    let elections: u64 = results[1..].iter().flatten().map(|trial| trial.elections).sum();
    goals.row([
        "no flood causes an election",
        &elections.to_string(),
        verdict(elections as f64, 0.0),
    ]);
    table.print(&format!(
        "launches on {AGENTS} hollow agents beside {SESSIONS} flooding sessions; median of {trials}"
    ));
    Ok(())
}
