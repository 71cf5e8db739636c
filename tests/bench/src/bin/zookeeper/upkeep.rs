//! What the log costs one master whose small state is overwritten again and again.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bench::load::{Length, closed_loop};
use bench::repeater::Repeater;
use bench::table::{Table, mebibytes, verdict};
use cluster_tests::zookeeper::wire::mode::PERSISTENT;
use cluster_tests::zookeeper::{self, Request, Session};
use nix::sys::stat::{major, minor};

const NODES: usize = 100;
const TOTAL_BYTES: u64 = 200 << 20;
const MEMORY_GOAL: u64 = 130 << 20;
const DISK_GOAL: u64 = 128 << 20;
/// The size of the values, the writers, and the goal for the bytes that are written for each of theirs. Many large writes outrun
/// sled, and are purged before they reach it.
const CASES: [(usize, usize, f64); 3] = [(256, NODES, 12.0), (30_000, 1, 5.0), (30_000, NODES, 5.0)];
/// Between two looks at the directory.
const SLICE: Duration = Duration::from_millis(20);
const LIMIT: Duration = Duration::from_secs(600);

fn peak_memory(pid: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kibibytes = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    Ok(kibibytes.context("the status lacks VmHWM")?.parse::<u64>()? << 10)
}

/// By all processes, to the device that has `path`. A process's own count has whole folios, of which only some blocks are written.
fn bytes_written(path: &Path) -> Result<u64> {
    nix::unistd::syncfs(fs::File::open(path)?)?;
    let device = fs::metadata(path)?.dev();
    let counters = fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device)))
        .context("the temporary directory is not on a block device")?;
    let sectors = counters
        .split_whitespace()
        .nth(6)
        .context("the device does not count its writes")?;
    Ok(sectors.parse::<u64>()? * 512)
}

/// What the master removes meanwhile counts as empty.
fn size_of(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size_of(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}

fn writes_to(session: &mut Session, node: usize) -> Result<u64> {
    let stat = session.stat(&format!("/{node}"))?.context("a node has vanished")?;
    Ok(stat.version.try_into()?)
}

pub(crate) fn measure(goals: &mut Table) -> Result<()> {
    let mut table = Table::new(&[
        "values",
        "peak memory",
        "peak disk",
        "bytes written for each",
        "writes per second",
    ]);
    for (bytes, writers, written_goal) in CASES {
        let cluster = zookeeper::store().masters(1).own_timers().start()?;
        let (port, folder) = (cluster.zk_port(0), cluster.master_folder(0));
        let pid = cluster.masters[0].pid().context("the master has exited")?;
        let (mut session, value) = (
            Session::open(port)?,
            Vec::from_iter((0..bytes).map(|_| rand::random::<u8>())),
        );
        for node in 0..NODES {
            session.create(&format!("/{node}"), &value, PERSISTENT)?;
        }
        let (before, mut disk) = (bytes_written(&folder)?, 0);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;
        let open = |node| {
            runtime.block_on(Repeater::open(
                port,
                &Request::SetData(format!("/{node}"), Some(value.clone()), -1),
                1,
            ))
        };
        let clients = (0..writers).map(open).collect::<Result<Vec<_>>>()?;
        let began = Instant::now();
        runtime.spawn(closed_loop(
            clients,
            Length {
                warm_up: Duration::ZERO,
                measured: LIMIT,
            },
        ));
        // All writers advance alike.
        while writes_to(&mut session, 0)? * ((writers * bytes) as u64) < TOTAL_BYTES {
            ensure!(began.elapsed() < LIMIT, "the writes take too long");
            disk = disk.max(size_of(&folder));
            std::thread::sleep(SLICE);
        }
        drop(runtime);
        let seconds = began.elapsed().as_secs_f64();
        let total = (0..NODES)
            .map(|node| writes_to(&mut session, node))
            .sum::<Result<u64>>()?
            * bytes as u64;
        let (memory, each) = (
            peak_memory(pid)?,
            (bytes_written(&folder)? - before) as f64 / total as f64,
        );
        let name = format!("{bytes} bytes, {writers} at a time");
        let rate = total as f64 / bytes as f64 / seconds;
        table.row([
            &name,
            &mebibytes(memory),
            &mebibytes(disk),
            &format!("{each:.1}"),
            &format!("{rate:.0}"),
        ]);
        for (what, figure, goal) in [("memory", memory, MEMORY_GOAL), ("disk", disk, DISK_GOAL)] {
            goals.row([
                &format!("{name}: {what} ≤ {}", mebibytes(goal)),
                &mebibytes(figure),
                verdict(figure as f64, goal as f64),
            ]);
        }
        goals.row([
            &format!("{name}: written ≤ {written_goal} ×"),
            &format!("{each:.1} ×"),
            verdict(each, written_goal),
        ]);
        cluster.passed()?;
    }
    table.print(&format!(
        "{} of values overwrite {NODES} nodes of one master",
        mebibytes(TOTAL_BYTES)
    ));
    Ok(())
}
