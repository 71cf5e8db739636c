//! Measures whether the run gets the CPU time that it asks for. Without it, a time bound says nothing about the cluster.
//!
//! The kernel counts how long each thread was ready to run and had to wait for a CPU. An interval is starved if a thread of
//! the runner or of a master waited for a large part of it, or if the runner's timer was late by as much, as in a paused VM.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::sleep;

use super::arena::Arena;
use crate::history::Micros;
use crate::history::note::Note;

const INTERVAL: Micros = 1_000_000;
/// On an otherwise idle machine with two cores, the threads of a run wait for less than this in each interval.
const WAIT_MAX: Micros = INTERVAL / 3;

/// Runs until it is dropped.
pub(super) async fn measure(arena: &Arena) {
    let (mut since, mut before) = (arena.recorder.now(), BTreeMap::new());
    loop {
        sleep(Duration::from_micros(INTERVAL)).await;
        let mut waits = waits_of(std::process::id().cast_signed());
        for master in &arena.cluster.masters {
            waits.extend(master.pid().await.into_iter().flat_map(waits_of));
        }
        let now = arena.recorder.now();
        let waited = |(thread, wait): (&PathBuf, &Micros)| wait.saturating_sub(*before.get(thread).unwrap_or(&0));
        let longest = waits.iter().map(waited).max().unwrap_or(0);
        tracing::debug!(longest, "measured the waits for a CPU");
        if longest.max((now - since).saturating_sub(INTERVAL)) >= WAIT_MAX {
            arena.recorder.note(&Note::Starved { since });
        }
        (since, before) = (now, waits);
    }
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
