//! `bench-writes`: durable writes to three masters with default settings, through their operator API and their ZooKeeper
//! store, beside etcd and the raw disk. The rounds are interleaved, because the disk of one minute is not that of the next.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use bench::cost::Meter;
use bench::disk::sync_rate;
use bench::etcd::Etcd;
use bench::load::{Client, Figures, Length, closed_loop, connected};
use bench::repeater::Repeater;
use bench::spread::{median, show};
use bench::table::{Table, verdict};
use bench::weights::WeightClient;
use bench::{machine, masters};
use clap::{Parser, ValueEnum};
use cluster_tests::cluster::Cluster;
use cluster_tests::http;
use cluster_tests::zookeeper::wire::mode::PERSISTENT;
use cluster_tests::zookeeper::{self, Request, Session};
use tokio::runtime::Runtime;

/// Bytes of a small value: about a command of a master.
const SMALL_BYTES: usize = 256;
/// Not counted at the beginning of each load.
const WARM_UP: Duration = Duration::from_millis(500);
/// Numbers of concurrent clients that write large values.
const CLIENTS_OF_LARGE: [usize; 2] = [1, 16];
/// The goals: the rate as a multiple of etcd's, and the CPU time of a lone write over three masters.
const RATE_GOAL: f64 = 2.0;
const LONE_MICROS_GOAL: f64 = 400.0;

/// Durable writes to three masters, beside a three-member etcd and the disk's own rate
#[derive(Debug, Parser)]
#[command(name = "bench-writes", rename_all = "snake_case")]
struct Arguments {
    /// Rounds; each measures everything once
    #[arg(long, default_value_t = 3)]
    trials: usize,
    /// Seconds per system, number of clients and round
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Numbers of concurrent clients that write 256 bytes each
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 256, 1000])]
    clients: Vec<usize>,
    /// Bytes of the large values, which fewer clients write
    #[arg(long, num_args = 0.., value_delimiter = ',', default_values_t = [30_000, 1 << 20])]
    large: Vec<usize>,
    /// What is measured
    #[arg(long, value_delimiter = ',', default_value = "api,store,etcd")]
    only: Vec<System>,
    /// Leave etcd out
    #[arg(long)]
    without_etcd: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum System {
    /// UPDATE_WEIGHTS in JSON, which has no large form
    Api,
    /// setData
    Store,
    /// Put over gRPC
    Etcd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    bytes: usize,
    clients: usize,
}

struct Round {
    figures: Figures,
    /// CPU time of the three servers for one write.
    micros: f64,
    /// Written by the leading master meanwhile.
    snapshots: f64,
}

struct Servers {
    runtime: Runtime,
    cluster: Cluster,
    etcd: Option<Etcd>,
    length: Length,
}

impl Servers {
    fn run(&mut self, system: System, Load { bytes, clients }: Load) -> Result<Round> {
        let leader = masters::settle(&mut self.cluster)?;
        let (port, meter) = (self.cluster.port(leader), || Meter::of(&self.cluster.masters));
        let snapshots = || masters::metric(port, "raft/snapshots_built");
        let before = snapshots()?;
        let (figures, micros) = self.runtime.block_on(async {
            if let Some(etcd) = self.etcd.as_ref().filter(|_| system == System::Etcd) {
                return self.load(etcd.clients(clients, bytes).await?, || etcd.meter()).await;
            }
            if system == System::Api {
                let writers = (0..clients).map(|_| WeightClient::new(http::address(port)));
                return self.load(writers.collect(), meter).await;
            }
            let mut writers = Vec::new();
            for number in 0..clients {
                let request = Request::SetData(format!("/{number}"), Some(vec![b'a'; bytes]), -1);
                writers.push(Repeater::open(self.cluster.zk_port(leader), &request, 1).await?);
            }
            self.load(writers, meter).await
        })?;
        ensure!(figures.failed == 0, "{system:?}: {:?}", figures.first_failure);
        Ok(Round {
            figures,
            micros,
            snapshots: snapshots()? - before,
        })
    }

    async fn load<C: Client>(&self, clients: Vec<C>, meter: impl Fn() -> Result<Meter>) -> Result<(Figures, f64)> {
        let clients = connected(clients).await?;
        let meter = meter()?;
        let figures = closed_loop(clients, self.length).await;
        let writes = figures.per_second * (self.length.warm_up + self.length.measured).as_secs_f64();
        Ok((figures, meter.spent()?.as_secs_f64() * 1e6 / writes.max(1.0)))
    }
}

fn main() -> Result<()> {
    let mut arguments = Arguments::parse();
    arguments
        .only
        .retain(|system| *system != System::Etcd || !arguments.without_etcd);
    let small = arguments.clients.iter().map(|&clients| Load {
        bytes: SMALL_BYTES,
        clients,
    });
    let large = (arguments.large.iter()).flat_map(|&bytes| CLIENTS_OF_LARGE.map(|clients| Load { bytes, clients }));
    let loads: Vec<Load> = small.chain(large).collect();

    let (folder, runtime) = (tempfile::tempdir()?, Runtime::new()?);
    let etcd = arguments
        .only
        .contains(&System::Etcd)
        .then(|| runtime.block_on(Etcd::start(folder.path())));
    let mut servers = Servers {
        etcd: etcd.transpose()?,
        cluster: zookeeper::store().own_timers().start()?,
        runtime,
        length: Length {
            warm_up: WARM_UP,
            measured: Duration::from_secs_f64(arguments.seconds),
        },
    };
    let mut session = Session::open(servers.cluster.zk_port(0))?;
    for number in 0..loads.iter().map(|load| load.clients).max().unwrap_or(0) {
        session.create(&format!("/{number}"), b"", PERSISTENT)?;
    }
    let first_term = masters::term(&mut servers.cluster)?;
    let (mut rounds, mut syncs) = (Rounds::new(), Vec::new());
    for _ in 0..arguments.trials {
        syncs.push(sync_rate(folder.path(), WARM_UP)?.times.percentile(50.0));
        for load in &loads {
            for system in arguments
                .only
                .iter()
                .filter(|it| **it != System::Api || load.bytes == SMALL_BYTES)
            {
                let round = servers.run(*system, *load)?;
                rounds.entry((*load, *system)).or_default().push(round);
            }
        }
    }
    machine::print_facts();
    let elections = masters::term(&mut servers.cluster)? - first_term;
    println!(
        "one fdatasync: {} ms; elections of the masters: {elections}",
        show(median(&syncs))
    );
    print(&rounds, &arguments);
    ensure!(
        servers.etcd.as_mut().is_none_or(|etcd| etcd.running() == 3),
        "a member of etcd died"
    );
    servers.cluster.passed()
}

type Rounds = BTreeMap<(Load, System), Vec<Round>>;

fn print(all: &Rounds, arguments: &Arguments) {
    let head = [
        "bytes",
        "clients",
        "system",
        "writes/s",
        "p50 / p99 ms",
        "CPU µs a write",
        "snapshots",
        "beside etcd",
    ];
    let (mut table, mut goals) = (Table::new(&head), Table::new(&["goal", "figure", "verdict"]));
    let middle = |rounds: &[Round], figure: fn(&Round) -> f64| median(&Vec::from_iter(rounds.iter().map(figure)));
    let rate = |rounds: &[Round]| middle(rounds, |it| it.figures.per_second);
    let p99 = |rounds: &[Round]| middle(rounds, |it| it.figures.times.percentile(99.0));
    for ((load, system), rounds) in all {
        let etcd = all.get(&(*load, System::Etcd)).filter(|_| *system != System::Etcd);
        let (ratio, micros) = (
            etcd.map(|etcd| rate(rounds) / rate(etcd)),
            middle(rounds, |it| it.micros),
        );
        let snapshots = (*system != System::Etcd).then(|| rounds.iter().map(|it| it.snapshots).sum::<f64>());
        table.row([
            load.bytes.to_string(),
            load.clients.to_string(),
            format!("{system:?}"),
            format!("{:.0}", rate(rounds)),
            format!(
                "{} / {}",
                show(middle(rounds, |it| it.figures.times.percentile(50.0))),
                show(p99(rounds))
            ),
            show(micros),
            snapshots.map_or_else(String::new, |count| count.to_string()),
            ratio.map_or_else(String::new, |ratio| format!("{ratio:.2} ×")),
        ]);
        let name = format!("{system:?}, {} bytes, {} clients", load.bytes, load.clients);
        if let Some(ratio) = ratio.filter(|_| load.bytes == SMALL_BYTES) {
            goals.row([
                &format!("{name}: ≥ {RATE_GOAL} × etcd"),
                &format!("{ratio:.2} ×"),
                verdict(RATE_GOAL, ratio),
            ]);
        }
        if let Some(etcd) = etcd.filter(|_| snapshots > Some(0.0)) {
            let goal = format!("{name}: p99 during snapshots ≤ etcd's {} ms", show(p99(etcd)));
            goals.row([&goal, &show(p99(rounds)), verdict(p99(rounds), p99(etcd))]);
        }
        if (load.bytes, load.clients) == (SMALL_BYTES, 1) && *system != System::Etcd {
            let goal = format!("{name}: CPU time ≤ {LONE_MICROS_GOAL} µs");
            goals.row([&goal, &show(micros), verdict(micros, LONE_MICROS_GOAL)]);
        }
    }
    let (trials, seconds) = (arguments.trials, arguments.seconds);
    table.print(&format!(
        "durable writes at the leader, median of {trials} rounds of {seconds} s"
    ));
    goals.print("goals");
}
