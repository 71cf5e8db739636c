//! `bench-nomad`: three servers and one agent on their defaults, and then the same with Nomad.
//!
//! A task has started when its process has created a file, so neither system's own reports count.

mod mesoraft;
mod nomad;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bench::machine;
use bench::spread::{median, show};
use bench::table::Table;
use clap::Parser;

const TIMEOUT: Duration = Duration::from_secs(120);
/// Before each trial, so that it does not overlap with the end of the last one.
const PAUSE: Duration = Duration::from_secs(1);
/// Before memory is measured.
const CALM: Duration = Duration::from_secs(5);
const MEASUREMENTS: [&str; 4] = [
    "a task starts, ms",
    "the same, from kill -9 of the leader, ms",
    "TASKS short tasks start, s",
    "memory for each running task, MiB",
];

/// Task starts, a failover and memory, beside Nomad; needs root
#[derive(Debug, Parser)]
#[command(name = "bench-nomad")]
struct Arguments {
    /// Of each time; the median is reported
    #[arg(long, default_value_t = 5)]
    trials: usize,
    /// Tasks that start at once
    #[arg(long, default_value_t = 100)]
    tasks: usize,
}

trait System {
    /// All its servers, agents and helpers run this file.
    fn program(&self) -> Result<PathBuf>;

    /// Begins to run `count` tasks with a shell command, each with 16 MB and the least CPU time.
    fn submit(&mut self, command: &str, count: usize) -> Result<()>;

    /// Waits until the tasks have ended, and all three servers are healthy. Restarts a server that was killed.
    fn settle(&mut self) -> Result<()>;

    fn leader_pid(&mut self) -> Result<u32>;
}

/// Returns when `count` new tasks have started. They then run `rest`.
fn start(system: &mut impl System, folder: &Path, count: usize, rest: &str) -> Result<()> {
    let marks = tempfile::tempdir_in(folder)?.keep();
    system.submit(&format!("mktemp -p {}; {rest}", marks.display()), count)?;
    let began = Instant::now();
    while fs::read_dir(&marks)?.count() < count {
        ensure!(began.elapsed() < TIMEOUT, "timeout: {count} tasks start");
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// The proportional set size of the processes that run `program`, without the clients that submit the tasks.
fn mebibytes(program: &Path) -> Result<f64> {
    let of_process = |folder: PathBuf| {
        let is_client = fs::read_to_string(folder.join("cmdline")).ok()?.split('\0').nth(1) == Some("run");
        let is_own = fs::read_link(folder.join("exe")).ok()? == program && !is_client;
        let text = fs::read_to_string(folder.join("smaps_rollup"))
            .ok()
            .filter(|_| is_own)?;
        let line = text.lines().find_map(|it| it.strip_prefix("Pss:"))?;
        line.trim().strip_suffix(" kB")?.parse::<f64>().ok()
    };
    let processes = fs::read_dir("/proc")?.flatten();
    Ok(processes.filter_map(|it| of_process(it.path())).sum::<f64>() / 1024.0)
}

fn measure(mut system: impl System, arguments: &Arguments) -> Result<[f64; 4]> {
    let folder = tempfile::tempdir()?;
    let mut seconds = |count, kills_leader| {
        let trial = |_| {
            system.settle()?;
            let leader = system.leader_pid()?;
            std::thread::sleep(PAUSE);
            let began = Instant::now();
            if kills_leader {
                cluster_tests::processes::signal(leader, nix::sys::signal::Signal::SIGKILL)?;
            }
            start(&mut system, folder.path(), count, "true")?;
            Ok(began.elapsed().as_secs_f64())
        };
        anyhow::Ok(median(&(0..arguments.trials).map(trial).collect::<Result<Vec<_>>>()?))
    };
    let (one, failover, many) = (seconds(1, false)?, seconds(1, true)?, seconds(arguments.tasks, false)?);

    system.settle()?;
    let (program, lock) = (system.program()?.canonicalize()?, folder.path().join("lock"));
    std::thread::sleep(CALM);
    let (before, held) = (mebibytes(&program)?, fs::File::create(&lock)?);
    held.lock()?;
    let wait = format!("exec flock --shared {} true", lock.display());
    start(&mut system, folder.path(), arguments.tasks, &wait)?;
    std::thread::sleep(CALM);
    let memory = (mebibytes(&program)? - before) / arguments.tasks as f64;
    held.unlock()?;
    system.settle()?;
    Ok([one * 1000.0, failover * 1000.0, many, memory])
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    // Nomad looks for Consul and for the metadata services of clouds. This network has no way out.
    cluster_tests::network::enter_own("127.0.0.2")?;
    let ours = measure(mesoraft::Mesoraft::start()?, &arguments)?;
    let theirs = measure(nomad::Nomad::start()?, &arguments)?;
    machine::print_facts();
    let mut table = Table::new(&["measurement", "mesoraft", "Nomad"]);
    for ((name, ours), theirs) in MEASUREMENTS.iter().zip(ours).zip(theirs) {
        table.row([
            name.replace("TASKS", &arguments.tasks.to_string()),
            show(ours),
            show(theirs),
        ]);
    }
    table.print("beside Nomad");
    Ok(())
}
