//! `bench-steady`: three masters on slow disks under as many writes as they take, with snapshots all the time. Nothing is wrong with
//! them, so nobody is to campaign: each further term is a false election.

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bench::cost::Meter;
use bench::failover::journal::Journal;
use bench::failover::writer::Writer;
use bench::fleet::{start_agents, start_tasks};
use bench::spread::show;
use bench::table::{Table, verdict};
use bench::{machine, masters};
use clap::Parser;
use cluster_tests::cluster::{Cluster, binary};
use volatile_fs::Served;

/// How often the term and the writes are looked at.
const LOOK: Duration = Duration::from_secs(1);
/// How often a line says how it goes.
const TELL: Duration = Duration::from_secs(300);
/// Hollow agents that share a port.
const AGENTS_PER_PORT: usize = 100;

/// False elections under full load on slow disks
#[derive(Debug, Parser)]
#[command(name = "bench-steady")]
struct Arguments {
    /// Length of the load
    #[arg(long = "seconds", default_value_t = 300)]
    seconds: u64,
    /// Time that each write and each sync of a disk takes, one after the other, as with a single head
    #[arg(long = "disk_millis", default_value_t = 5.0)]
    disk_millis: f64,
    /// Frameworks that write without end
    #[arg(long = "writers", default_value_t = 100)]
    writers: usize,
    /// Hollow agents; each is told of every write
    #[arg(long = "agents", default_value_t = 10)]
    agents: usize,
    /// Tasks on them; with the agents they are what a snapshot holds
    #[arg(long = "tasks", default_value_t = 1_500)]
    tasks: u64,
    /// Log entries between two snapshots; an entry holds as many writes as came while the disk was busy with the one before
    #[arg(long = "snapshot_every", default_value_t = 1_000)]
    snapshot_every: u64,
}

/// Masters whose data lie on disks of ours. The disks go last: a master that still runs would hold on to its own.
struct SlowCluster {
    cluster: Cluster,
    disks: Vec<Served>,
}

impl SlowCluster {
    /// Starts the masters; their disks are not slow yet.
    fn start(snapshot_every: u64) -> Result<SlowCluster> {
        let flag = format!("--snapshot_every={snapshot_every}");
        let mut cluster = Cluster::builder().own_timers().master_flag(&flag).lay_out()?;
        let mut disks = Vec::new();
        for index in 0..cluster.masters.len() {
            let folder = cluster.master_folder(index);
            std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
            let mut server = Command::new(binary()?);
            let disk = Served::start(server.args(["chaos", "volume"]).arg(&folder));
            disks.push(disk.with_context(|| format!("cannot mount a disk at {}", folder.display()))?);
        }
        for master in &mut cluster.masters {
            master.start()?;
        }
        cluster.wait_for_leader()?;
        Ok(SlowCluster { cluster, disks })
    }

    fn slow_down(&mut self, time: Duration) -> Result<()> {
        for disk in &mut self.disks {
            disk.order(&format!("slow {}", time.as_micros()))?;
        }
        Ok(())
    }

    /// How often any of the masters has done this.
    fn count(&self, metric: &str) -> Result<f64> {
        let ports = (0..self.cluster.masters.len()).map(|index| self.cluster.port(index));
        ports.map(|port| masters::metric(port, metric)).sum()
    }

    /// Lets masters, disks and folder go, in this order: each is used by the one before.
    fn finish(mut self) -> Result<()> {
        for master in &mut self.cluster.masters {
            master.kill9()?;
        }
        drop(self.disks);
        self.cluster.passed()
    }
}

/// What was seen, second by second.
#[derive(Default)]
struct Seen {
    elections: u64,
    writes: u64,
    fewest: u64,
    /// Seconds without any write.
    silent: u64,
    length: Duration,
    /// Processor time that the host took for other machines, in percent.
    stolen: f64,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    machine::print_facts();
    let mut run = SlowCluster::start(arguments.snapshot_every)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let fleet = start_agents(&runtime, &run.cluster, arguments.agents, AGENTS_PER_PORT)?;
    let (_, launcher) = start_tasks(&runtime, &run.cluster, &fleet, arguments.tasks)?;
    let journal = Arc::new(Journal::default());
    let addresses: Vec<String> = run.cluster.addresses().split(',').map(str::to_owned).collect();
    for number in 0..arguments.writers {
        let at = number % addresses.len();
        let writer = Writer::new(
            format!("writer-{number}"),
            addresses.clone(),
            at,
            false,
            Arc::clone(&journal),
        );
        runtime.spawn(writer.patient().run());
    }
    run.slow_down(Duration::from_secs_f64(arguments.disk_millis / 1000.0))?;
    let snapshots = run.count("raft/snapshots_built")?;
    let meter = Meter::of(&run.cluster.masters)?;
    let seen = watch(&mut run, &journal, Duration::from_secs(arguments.seconds))?;
    let snapshots = run.count("raft/snapshots_built")? - snapshots;
    println!(
        "processor time of the three masters: {} a write",
        meter.per(seen.writes)?
    );
    drop((launcher, fleet));
    runtime.shutdown_background();
    run.slow_down(Duration::ZERO)?;
    print(&arguments, &seen, snapshots);
    run.finish()
}

fn watch(run: &mut SlowCluster, journal: &Journal, length: Duration) -> Result<Seen> {
    let mut seen = Seen {
        fewest: u64::MAX,
        ..Seen::default()
    };
    let (begin, processors) = (Instant::now(), machine::ProcessorTime::now());
    let (mut term, mut written) = (masters::term(&mut run.cluster)?, journal.count());
    let mut told = begin;
    while begin.elapsed() < length {
        std::thread::sleep(LOOK);
        let (now, count) = (masters::term(&mut run.cluster)?, journal.count());
        if now > term {
            println!(
                "after {} s: term {term} was followed by {now}",
                begin.elapsed().as_secs()
            );
            seen.elections += now - term;
            term = now;
        }
        let writes = count - written;
        written = count;
        seen.writes += writes;
        seen.fewest = seen.fewest.min(writes);
        seen.silent += u64::from(writes == 0);
        if told.elapsed() >= TELL {
            told = Instant::now();
            println!(
                "after {} s: {} writes, {} false elections, memory of the masters in MiB {:?}, load average {}",
                begin.elapsed().as_secs(),
                seen.writes,
                seen.elections,
                masters::memory(&run.cluster),
                machine::load_average()
            );
        }
    }
    seen.length = begin.elapsed();
    seen.stolen = processors.stolen_percent();
    Ok(seen)
}

fn print(arguments: &Arguments, seen: &Seen, snapshots: f64) {
    let seconds = seen.length.as_secs_f64();
    let mut table = Table::new(&["what", "figure"]);
    for (name, figure) in [
        ("seconds under load", seconds),
        ("writes acknowledged", seen.writes as f64),
        ("writes per second", seen.writes as f64 / seconds),
        ("fewest writes in a second", seen.fewest as f64),
        ("seconds without any write", seen.silent as f64),
        ("snapshots built by the three masters", snapshots),
        ("percent of the processors that the host took", seen.stolen),
        ("false elections", seen.elections as f64),
    ] {
        table.row([name.to_owned(), show(figure)]);
    }
    table.print(&format!(
        "full load on disks that need {} ms for each write and each sync; {} agents, {} tasks",
        arguments.disk_millis, arguments.agents, arguments.tasks
    ));
    let mut goals = Table::new(&["goal", "figure", "verdict"]);
    let elections = seen.elections as f64;
    goals.row([
        "no false election in an hour of full load with snapshots on slow disks",
        &format!("{} in {} s", show(elections), show(seconds)),
        verdict(elections, 0.0),
    ]);
    goals.print("goals");
}
