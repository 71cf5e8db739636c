//! The machine a run takes place on, and what its processes left in their logs.

use std::fs::{self, File};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};

use super::network::NetworkKind;

/// What a program of this workspace prints when a thread of it panics.
const PANIC: &str = "panicked at";

/// Cores, memory and kernel in one line.
pub(crate) fn describe() -> String {
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kilobytes = memory.lines().find_map(|line| {
        line.strip_prefix("MemTotal:")?
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    });
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let gibibytes = kilobytes.unwrap_or(0) >> 20;
    format!("{cores} cores, {gibibytes} GiB of memory, Linux {}", kernel.trim())
}

/// The machine's own network, for a thread that has left it.
#[derive(Debug)]
pub struct Home(Option<File>);

impl Home {
    /// Takes this thread back, for what is no part of the run.
    ///
    /// # Errors
    /// The system refused.
    pub fn come_back(self) -> Result<()> {
        match self.0 {
            Some(home) => setns(home, CloneFlags::CLONE_NEWNET).context("cannot return to the host network namespace"),
            None => Ok(()),
        }
    }
}

/// Gives this process name spaces of its own: what a run mounts and, with name spaces as its network, every device and
/// address of it end with its last process, however it ends. To be called before there is another thread.
///
/// # Errors
/// There can be no network name space; [`faults_of`](super::faults_of) says so before.
pub fn enter_name_spaces(network: NetworkKind) -> Result<Home> {
    enter_mounts();
    if network == NetworkKind::Proxies {
        return Ok(Home(None));
    }
    let home = File::open("/proc/thread-self/ns/net").context("cannot open the host network namespace")?;
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
    Ok(Home(Some(home)))
}

static HAS_OWN_MOUNTS: AtomicBool = AtomicBool::new(false);

/// Whether what this process mounts is hidden from the host.
pub(super) fn has_own_mounts() -> bool {
    HAS_OWN_MOUNTS.load(Ordering::Relaxed)
}

/// Only for root: without it nothing is mounted that would need it.
fn enter_mounts() {
    if !nix::unistd::geteuid().is_root() {
        return;
    }
    let none: Option<&str> = None;
    let entered = unshare(CloneFlags::CLONE_NEWNS)
        .and_then(|()| mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none));
    HAS_OWN_MOUNTS.store(entered.is_ok(), Ordering::Relaxed);
    if let Err(error) = entered {
        // In a container without the right to: what is mounted is unmounted at the end as well.
        tracing::info!(%error, "cannot create a mount namespace");
    }
}

/// A sentence for each panic in a log of the directory.
pub(crate) fn panics(directory: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(directory) else {
        return Vec::new();
    };
    let logs = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    let mut found = Vec::new();
    for log in logs {
        let bytes = fs::read(&log).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let name = log.file_stem().unwrap_or_default().to_string_lossy();
        found.extend(
            text.lines()
                .filter(|line| line.contains(PANIC))
                .map(|line| format!("{name}: {line}")),
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_has_cores_memory_and_a_kernel() {
        let text = describe();
        assert!(
            text.contains(" cores, ") && !text.starts_with("0 ") && text.contains("Linux "),
            "{text}"
        );
    }
}
