//! Measures whether the run gets the CPU time that it asks for. Without it, a time bound says nothing about the cluster.
//!
//! The kernel counts how long each thread was ready to run and had to wait for a CPU. An interval is starved if a thread of
//! the runner or of a master waited for a large part of it, or if the runner's timer was late by as much, as in a paused VM.
//!
//! Idle time is subtracted from the wait. The processes of a run wake each other thousands of times a second, and those
//! short waits add up to most of an interval even while the CPUs are half idle.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;
use tokio::time::sleep;

use super::arena::Arena;
use crate::history::Micros;
use crate::history::note::Note;

const INTERVAL: Micros = 1_000_000;
const WAIT_MAX: Micros = INTERVAL / 3;
/// The unit of `/proc/stat` (`USER_HZ`).
const TICK: Micros = 10_000;

/// Runs until it is dropped.
pub(super) async fn measure(arena: &Arena) {
    let (mut since, mut before, mut idle_before) = (arena.recorder.now(), BTreeMap::new(), idle_time());
    loop {
        sleep(Duration::from_micros(INTERVAL)).await;
        let mut waits = waits_of(std::process::id().cast_signed());
        for master in &arena.cluster.masters {
            waits.extend(master.pid().await.into_iter().flat_map(waits_of));
        }
        let (now, idle_now) = (arena.recorder.now(), idle_time());
        let waited = |(thread, wait): (&PathBuf, &Micros)| wait.saturating_sub(*before.get(thread).unwrap_or(&0));
        let longest = waits.iter().map(waited).max().unwrap_or(0);
        let idle = idle_now.saturating_sub(idle_before);
        tracing::debug!(longest, idle, "measured the waits for a CPU");
        if is_starved(now - since, longest, idle) {
            arena.recorder.note(Note::Starved { since });
        }
        (since, before, idle_before) = (now, waits, idle_now);
    }
}

fn is_starved(elapsed: Micros, longest_wait: Micros, idle: Micros) -> bool {
    longest_wait.saturating_sub(idle) >= WAIT_MAX || elapsed.saturating_sub(INTERVAL) >= WAIT_MAX
}

/// The total idle time of the CPUs that the run may use. Under a cgroup's quota it cannot use that time, so none counts.
fn idle_time() -> Micros {
    let read = || {
        let affinity = sched_getaffinity(Pid::this()).ok()?;
        let cpus = (0..CpuSet::count()).filter(|cpu| affinity.is_set(*cpu) == Ok(true));
        let cpus: Vec<usize> = cpus.collect();
        let has_quota = std::thread::available_parallelism().ok()?.get() < cpus.len();
        let stat = fs::read_to_string("/proc/stat").ok()?;
        (!has_quota).then(|| idle_time_in(&stat, &cpus))
    };
    read().unwrap_or(0)
}

/// The fourth and fifth counter of a CPU are its idle time without and with pending I/O.
fn idle_time_in(stat: &str, cpus: &[usize]) -> Micros {
    let ticks = |line: &str| {
        let (cpu, counters) = line.strip_prefix("cpu")?.split_once(' ')?;
        let idle = counters.split_whitespace().skip(3).take(2);
        let idle: Option<u64> = idle.map(|it| it.parse::<u64>().ok()).sum();
        idle.filter(|_| cpu.parse().is_ok_and(|cpu| cpus.contains(&cpu)))
    };
    stat.lines().filter_map(ticks).sum::<u64>() * TICK
}

/// The total wait of each thread. There is none for a process that has ended, or on a kernel that does not count it.
fn waits_of(pid: i32) -> BTreeMap<PathBuf, Micros> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
    let wait = |thread: fs::DirEntry| {
        let counters = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        let nanoseconds: u64 = counters.split_whitespace().nth(1)?.parse().ok()?;
        Some((thread.path(), nanoseconds / 1_000))
    };
    threads.flatten().filter_map(wait).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_beside_an_idle_cpu_is_no_starvation() {
        assert!(is_starved(INTERVAL, 500_000, 0));
        assert!(!is_starved(INTERVAL, 500_000, 900_000));
        assert!(!is_starved(INTERVAL, 100_000, 0));
    }

    #[test]
    fn a_paused_machine_is_starved_although_it_was_idle() {
        assert!(is_starved(2 * INTERVAL, 0, 4 * INTERVAL));
    }

    #[test]
    fn only_the_cpus_of_the_run_count_as_idle() {
        let stat = "cpu  9 9 9 700 70 9 9 9 0 0\ncpu0 3 3 3 100 10 3 3 3 0 0\ncpu1 3 3 3 200 20 3 3 3 0 0\n\
                    cpu10 3 3 3 400 40 3 3 3 0 0\nintr 1 2 3 4 5 6\n";
        assert_eq!(idle_time_in(stat, &[1]), 2_200_000);
        assert_eq!(idle_time_in(stat, &[0, 10]), 5_500_000);
    }
}
