//! What a lone write costs three masters beyond their idle work, in counts instead of times.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::node::Node;
use cluster_tests::wait::wait_until;
use cluster_tests::zookeeper::wire::mode::PERSISTENT;
use cluster_tests::zookeeper::{self, Session};

const TIMEOUT: Duration = Duration::from_secs(60);
const WRITES: u32 = 100;
/// Keeps a write from announcing the commit of the one before, which it would do only on a fast machine.
const PAUSE: Duration = Duration::from_millis(20);
/// A busy machine disturbs some rounds, so the cheapest counts.
const ROUNDS: usize = 3;
const WAKE_UPS: &str = "thread wake-ups";
const SYSTEM_CALLS: &str = "total";

/// For each write, over all masters. `docs/internals/replicated-log.md` has the counts of a release build. A write needs one
/// sync on each master, and free space is checked once a second.
const BUDGETS: [(&str, f64); 5] = [
    (WAKE_UPS, 60.0),
    (SYSTEM_CALLS, 135.0),
    ("fdatasync", 3.3),
    ("pwrite64", 6.6),
    ("statfs", 0.5),
];

type Counts = BTreeMap<String, f64>;

/// A field of each thread's `/proc` status.
fn thread_fields(pid: u32, field: &str) -> Result<BTreeMap<PathBuf, u64>> {
    let mut values = BTreeMap::new();
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let path = thread?.path().join("status");
        // An idle thread of a pool may have ended.
        if let Ok(status) = fs::read_to_string(&path) {
            let value = status.lines().find_map(|line| line.strip_prefix(field));
            values.insert(path, value.with_context(|| format!("no {field}"))?.trim().parse()?);
        }
    }
    Ok(values)
}

fn wake_ups(pids: &[u32], work: impl FnOnce() -> Result<()>) -> Result<Counts> {
    let read = || -> Result<BTreeMap<PathBuf, u64>> {
        let threads = pids.iter().map(|pid| thread_fields(*pid, "voluntary_ctxt_switches:"));
        Ok(threads.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    };
    let before = read()?;
    work()?;
    let added = |(thread, count): (PathBuf, u64)| count - before.get(&thread).unwrap_or(&0);
    let sum: u64 = read()?.into_iter().map(added).sum();
    Ok(Counts::from([(WAKE_UPS.to_owned(), sum as f64)]))
}

/// By name. Tracing wakes threads too, so it has a run of its own.
fn system_calls(pids: &[u32], folder: &Path, work: impl FnOnce() -> Result<()>) -> Result<Counts> {
    let summary = folder.join("strace.summary");
    let mut arguments = Vec::from(["-f", "-c", "-U", "name,calls", "-o"].map(String::from));
    arguments.push(summary.display().to_string());
    arguments.extend(pids.iter().map(|pid| format!("--attach={pid}")));
    let mut strace = Node::new("strace", "strace", arguments, folder.join("strace.log"));
    strace.start()?;
    for pid in pids {
        wait_until("strace has attached to all threads", TIMEOUT, || {
            Ok(thread_fields(*pid, "TracerPid:")?.values().all(|tracer| *tracer != 0))
        })?;
    }
    work()?;
    strace.terminate(TIMEOUT)?;
    let row = |line: &str| {
        let (name, calls) = line.split_once(' ')?;
        Some((name.to_owned(), calls.trim().parse().ok()?))
    };
    Ok(fs::read_to_string(summary)?.lines().filter_map(row).collect())
}

/// What `measure` counts for each write, less what it counts while the masters are idle for as long.
fn per_write(
    session: &mut Session,
    measure: impl Fn(&mut dyn FnMut() -> Result<()>) -> Result<Counts>,
) -> Result<Counts> {
    let mut duration = Duration::ZERO;
    let mut counts = measure(&mut || {
        let start = Instant::now();
        for _ in 0..WRITES {
            session.set("/lone", &[b'a'; 256])?;
            thread::sleep(PAUSE);
        }
        duration = start.elapsed();
        Ok(())
    })?;
    let idle = measure(&mut || {
        thread::sleep(duration);
        Ok(())
    })?;
    for (name, count) in &mut counts {
        *count = (*count - idle.get(name).unwrap_or(&0.0)) / f64::from(WRITES);
    }
    Ok(counts)
}

fn round(cluster: &Cluster, session: &mut Session) -> Result<Counts> {
    let pids = Vec::from_iter(cluster.masters.iter().filter_map(Node::pid));
    let mut counts = per_write(session, |work| system_calls(&pids, cluster.folder(), work))?;
    counts.extend(per_write(session, |work| wake_ups(&pids, work))?);
    Ok(counts)
}

#[test]
#[ignore = "needs root and strace"]
fn a_lone_write_stays_within_its_budget_of_system_calls_and_wake_ups() -> Result<()> {
    let mut cluster = zookeeper::store().start()?;
    let leader = cluster.wait_for_leader()?;
    let mut session = Session::open(cluster.zk_port(leader))?;
    session.create("/lone", b"", PERSISTENT)?;
    let rounds = (0..ROUNDS).map(|_| round(&cluster, &mut session));
    let rounds: Vec<Counts> = rounds.collect::<Result<_>>()?;
    println!("for each write: {rounds:#.2?}");
    let least = |name| {
        let counts = rounds.iter().map(|counts| counts.get(name).copied().unwrap_or(0.0));
        counts.fold(f64::INFINITY, f64::min)
    };
    ensure!(least("fdatasync") >= 2.0, "a majority must sync each write");
    for (name, budget) in BUDGETS {
        ensure!(least(name) <= budget, "{name}: {:.1} exceeds {budget}", least(name));
    }
    cluster.passed()
}
