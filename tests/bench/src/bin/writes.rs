//! `bench-writes`: durable writes of 256 bytes, 30 kB and 1 MiB on three replicas, beside the raw rate of the disk and beside
//! etcd, all in the same run and interleaved, because the disk of one minute is not the disk of the next.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use bench::cost::Meter;
use bench::disk::{BLOCK_BYTES, Layout, sync_rate};
use bench::etcd::Etcd;
use bench::load::{Figures, Length, closed_loop, connected};
use bench::log_replica::{self, LogCluster};
use bench::machine;
use bench::spread::{median, show};
use bench::table::{Table, verdict, verdict_on_time};
use clap::{Parser, Subcommand};

/// Bytes of a small value: about a command of a master.
const VALUE_BYTES: usize = 256;
/// Not counted at the beginning of each load.
const WARM_UP: Duration = Duration::from_millis(500);
/// For how long the raw disk is measured, per layout and round.
const DISK_MEASURED: Duration = Duration::from_secs(1);
/// Numbers of concurrent clients that write large values.
const CLIENTS_OF_LARGE: [usize; 2] = [1, 16];
/// The goal for a lone write, in units of one `fdatasync`.
const LONE_WRITE_SYNCS: f64 = 3.0;

/// Durable writes on three replicas, beside the disk's own rate and a three-member etcd
#[derive(Debug, Parser)]
#[command(name = "bench-writes")]
struct Arguments {
    #[command(subcommand)]
    role: Option<Role>,
    /// Rounds; each measures everything once
    #[arg(long = "trials", default_value_t = 3)]
    trials: usize,
    /// Seconds per system, number of clients and round
    #[arg(long = "seconds", default_value_t = 3.0)]
    seconds: f64,
    /// Numbers of concurrent clients that write 256 bytes each
    #[arg(long = "clients", value_delimiter = ',', default_values_t = [1, 16, 256, 1000])]
    clients: Vec<usize>,
    /// Bytes of the large values, which fewer clients write
    #[arg(long = "large", num_args = 0.., value_delimiter = ',', default_values_t = [30_000, 1 << 20])]
    large: Vec<usize>,
    /// Leave etcd out
    #[arg(long = "without_etcd")]
    without_etcd: bool,
    /// TLS on every connection, mutual between replicas; leaves out etcd, which would run without
    #[arg(long = "tls")]
    tls: bool,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// One replica; started by this program itself
    #[command(hide = true)]
    Replica(log_replica::Arguments),
}

/// What one series of measurements asks of a system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Load {
    clients: usize,
    bytes: usize,
}

impl Arguments {
    fn loads(&self) -> Vec<Load> {
        let small = self.clients.iter().map(|clients| Load {
            clients: *clients,
            bytes: VALUE_BYTES,
        });
        let large = self.large.iter();
        let large = large.flat_map(|bytes| CLIENTS_OF_LARGE.map(|clients| Load { clients, bytes: *bytes }));
        small.chain(large).collect()
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = Arguments::parse();
    arguments.without_etcd |= arguments.tls;
    if let Some(Role::Replica(replica)) = arguments.role {
        tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_ansi(false)
            .init();
        return log_replica::run(replica).await;
    }
    let folder = tempfile::Builder::new().prefix("mesoraft-bench-").tempdir()?;
    let measured = Bench::measure(&arguments, folder.path()).await?;
    measured.print(&arguments);
    Ok(())
}

/// The figures of one system and number of clients, over all rounds.
#[derive(Default)]
struct Series {
    rates: Vec<f64>,
    p50s: Vec<f64>,
    p99s: Vec<f64>,
    /// Processor time of the three replicas, in microseconds a write.
    costs: Vec<f64>,
    failed: u64,
    first_failure: Option<String>,
}

impl Series {
    fn add(&mut self, figures: &Figures) {
        self.add_parts(
            figures.per_second,
            figures.times.percentile(50.0),
            figures.times.percentile(99.0),
            figures.failed,
            figures.first_failure.clone(),
        );
    }

    fn add_parts(&mut self, rate: f64, p50: f64, p99: f64, failed: u64, first_failure: Option<String>) {
        self.rates.push(rate);
        self.p50s.push(p50);
        self.p99s.push(p99);
        self.failed += failed;
        self.first_failure = self.first_failure.take().or(first_failure);
    }

    /// Of the round that was added last, whose warm-up the meter has counted too.
    fn add_cost(&mut self, meter: &Meter, length: Length) -> Result<()> {
        let writes = self.rates.last().unwrap_or(&0.0) * (length.warm_up + length.measured).as_secs_f64();
        self.costs.push(meter.spent()?.as_secs_f64() * 1e6 / writes.max(1.0));
        Ok(())
    }

    fn cells(&self) -> [String; 5] {
        let (low, high) = self.rates.iter().fold((f64::MAX, 0.0_f64), |(low, high), rate| {
            (low.min(*rate), high.max(*rate))
        });
        [
            format!("{:.0}", median(&self.rates)),
            format!("{low:.0}–{high:.0}"),
            format!("{} / {}", show(median(&self.p50s)), show(median(&self.p99s))),
            if self.costs.is_empty() {
                String::new()
            } else {
                show(median(&self.costs))
            },
            self.failed.to_string(),
        ]
    }
}

/// All series of a run.
struct Bench {
    preallocated: Series,
    growing: Series,
    /// Per load: the log by HTTP, the log inside its leader, etcd.
    systems: Vec<(Load, [Series; 3])>,
    load_averages: Vec<String>,
}

impl Bench {
    async fn measure(arguments: &Arguments, folder: &Path) -> Result<Bench> {
        let mut log = match arguments.tls {
            true => LogCluster::start_with_tls(folder).await?,
            false => LogCluster::start(folder).await?,
        };
        let mut etcd = match arguments.without_etcd {
            true => None,
            false => Some(Etcd::start(folder).await?),
        };
        let length = Length {
            warm_up: WARM_UP,
            measured: Duration::from_secs_f64(arguments.seconds),
        };
        let mut bench = Bench {
            preallocated: Series::default(),
            growing: Series::default(),
            systems: arguments
                .loads()
                .into_iter()
                .map(|load| (load, Default::default()))
                .collect(),
            load_averages: Vec::new(),
        };
        let before = log.status().await?;
        for _ in 0..arguments.trials {
            bench.load_averages.push(machine::load_average());
            bench.measure_disk(folder).await?;
            for (Load { clients, bytes }, [by_http, inside, by_etcd]) in &mut bench.systems {
                log.find_leader().await?;
                let writers = connected(log.clients(*clients, *bytes)).await?;
                let meter = log.meter()?;
                by_http.add(&closed_loop(writers, length).await);
                by_http.add_cost(&meter, length)?;
                let meter = log.meter()?;
                let figures = log.load_inside(*clients, *bytes, length).await?;
                inside.add_parts(
                    figures.per_second,
                    figures.p50,
                    figures.p99,
                    figures.failed,
                    figures.first_failure,
                );
                inside.add_cost(&meter, length)?;
                if let Some(etcd) = &etcd {
                    let writers = connected(etcd.clients(*clients, *bytes).await?).await?;
                    let meter = etcd.meter()?;
                    by_etcd.add(&closed_loop(writers, length).await);
                    by_etcd.add_cost(&meter, length)?;
                }
            }
        }
        log.find_leader().await?;
        let after = log.status().await?;
        println!("leader of the log before: {before}, after: {after}");
        ensure!(log.running() == 3, "a replica died during the run");
        if let Some(etcd) = &mut etcd {
            ensure!(etcd.running() == 3, "a member of etcd died during the run");
        }
        Ok(bench)
    }

    async fn measure_disk(&mut self, folder: &Path) -> Result<()> {
        for (layout, series) in [
            (Layout::Preallocated, &mut self.preallocated),
            (Layout::Growing, &mut self.growing),
        ] {
            let folder = folder.to_path_buf();
            let figures = tokio::task::spawn_blocking(move || sync_rate(&folder, layout, DISK_MEASURED)).await??;
            series.add(&figures);
        }
        Ok(())
    }

    fn print(&self, arguments: &Arguments) {
        machine::print_facts();
        println!(
            "load average at the start of each round: {}",
            self.load_averages.join(" | ")
        );
        let mut table = Table::new(&[
            "bytes",
            "clients",
            "system",
            "writes/s",
            "lowest–highest round",
            "p50 / p99 ms",
            "processor µs a write",
            "failed",
            "beside etcd",
        ]);
        for (name, series) in [
            ("disk, overwritten + fdatasync", &self.preallocated),
            ("disk, appended + fdatasync", &self.growing),
        ] {
            let mut cells = vec![BLOCK_BYTES.to_string(), "1".to_owned(), name.to_owned()];
            cells.extend(series.cells());
            table.row(cells);
        }
        for (load, systems) in &self.systems {
            print_rows(&mut table, *load, systems);
        }
        let title = format!(
            "durable writes, three replicas on this machine, median of {} rounds of {} s",
            arguments.trials, arguments.seconds
        );
        table.print(&title);
        self.print_goals(arguments);
    }

    /// The series of so many clients that write small values.
    fn of_small(&self, clients: usize) -> Option<&[Series; 3]> {
        let bytes = VALUE_BYTES;
        let found = self.systems.iter().find(|(load, _)| *load == Load { clients, bytes });
        found.map(|(_, series)| series)
    }

    fn print_goals(&self, arguments: &Arguments) {
        let mut goals = Table::new(&["goal", "figure", "limit", "verdict"]);
        let sync = median(&self.preallocated.p50s);
        let appended = median(&self.growing.p50s);
        if let Some(alone) = self.of_small(1) {
            for (name, index) in [("over HTTP", 0), ("inside the leader", 1)] {
                let figure = median(&alone[index].p50s);
                let limit = LONE_WRITE_SYNCS * sync;
                goals.row([
                    format!("one write, idle cluster, p50, {name}: ≤ 3 × fdatasync of an overwritten block"),
                    format!("{} ms = {:.1} ×", show(figure), figure / sync),
                    format!("{} ms", show(limit)),
                    verdict_on_time(figure, limit).to_owned(),
                ]);
                let limit = LONE_WRITE_SYNCS * appended;
                goals.row([
                    format!("the same beside fdatasync of an appended block, {name}"),
                    format!("{} ms = {:.1} ×", show(figure), figure / appended),
                    format!("{} ms", show(limit)),
                    verdict_on_time(figure, limit).to_owned(),
                ]);
            }
        }
        for (clients, factor) in [(1, 1.5), (1000, 1.0)] {
            let Some(series) = self.of_small(clients).filter(|_| !arguments.without_etcd) else {
                continue;
            };
            let ours = median(&series[0].rates);
            let rival = median(&series[2].rates) * factor;
            goals.row([
                format!("clients: {clients}; at least {factor} × etcd's writes/s"),
                format!("{ours:.0}/s"),
                format!("{rival:.0}/s"),
                verdict(rival, ours).to_owned(),
            ]);
        }
        goals.print("goals");
    }
}

fn print_rows(table: &mut Table, load: Load, systems: &[Series; 3]) {
    let names = [
        "replicated log, one HTTP request per write",
        "replicated log, inside the leader",
        "etcd, one gRPC call per write",
    ];
    let rival = median(&systems[2].rates);
    for (name, series) in names.iter().zip(systems) {
        if series.rates.is_empty() {
            continue;
        }
        let mut cells = vec![load.bytes.to_string(), load.clients.to_string(), (*name).to_owned()];
        cells.extend(series.cells());
        if rival > 0.0 {
            cells.push(format!("{:.2} ×", median(&series.rates) / rival));
        }
        table.row(cells);
        if let Some(failure) = &series.first_failure {
            println!("first failure of {name} with {load:?}: {failure}");
        }
    }
}
