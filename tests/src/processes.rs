//! Looking at and signalling processes of this machine by id.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::cluster::PATIENCE;
use crate::node::Node;
use crate::wait::wait_until;

/// Raises this process's limit of open files, often 1024, to the hard limit and returns that.
pub fn raise_open_files() -> Result<u64> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    Ok(hard)
}

/// Unit of times in `/proc`, the same on all machines that Linux runs on today. Source: proc(5), `USER_HZ`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Sends the signal to the process.
pub fn signal(pid: u32, signal: Signal) -> Result<()> {
    let raw = i32::try_from(pid).with_context(|| format!("{pid} is not a process id"))?;
    kill(Pid::from_raw(raw), signal).with_context(|| format!("cannot send {signal} to process {pid}"))
}

/// Holds the threads whose names begin with `prefix` in their next system call, until the result is dropped.
pub fn freeze_threads(node: &Node, prefix: &str) -> Result<Node> {
    let mut arguments = vec!["--inject=all:delay_enter=600s".to_owned()];
    let mut threads = 0;
    for thread in std::fs::read_dir(format!("/proc/{}/task", node.pid().context("it has exited")?))?.flatten() {
        if std::fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.starts_with(prefix)) {
            arguments.push(format!("--attach={}", thread.file_name().display()));
            threads += 1;
        }
    }
    let mut tracer = Node::new("strace", "strace", arguments, node.log().with_extension("strace"));
    tracer.start()?;
    // It reports each thread, also one that has exited meanwhile.
    wait_until("the threads are held", PATIENCE, || {
        Ok(tracer.log_text().matches("attach").count() >= threads.max(1))
    })?;
    Ok(tracer)
}

/// Whether the process exists and is not merely waiting to be reaped.
pub fn is_alive(pid: u32) -> bool {
    let Ok(stat) = fs::read_to_string(format!("/proc/{pid}/stat")) else {
        return false;
    };
    // The state follows the command in parentheses, which may hold anything.
    let state = stat
        .rsplit(')')
        .next()
        .and_then(|rest| rest.trim_start().chars().next());
    !matches!(state, None | Some('Z' | 'X'))
}

/// A process that has left a file named after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trace {
    /// Its id, which another process has sometime after its end.
    pub pid: u32,
    /// When it left the file.
    pub left_at: SystemTime,
}

impl Trace {
    /// How much later than its file a process may seem to have started: clocks are coarse, and ids are not used again at once.
    const TOLERANCE: Duration = Duration::from_secs(1);

    /// The process that left `file`. Errors: there is no such file.
    pub fn read(file: &Path, pid: u32) -> Result<Self> {
        let left_at = fs::metadata(file).and_then(|metadata| metadata.modified());
        let left_at = left_at.with_context(|| format!("cannot look at {}", file.display()))?;
        Ok(Trace { pid, left_at })
    }

    /// Whether this very process runs, not another one that has its id by now.
    pub fn is_alive(&self) -> bool {
        is_alive(self.pid) && started_at(self.pid).is_some_and(|at| at <= self.left_at + Self::TOLERANCE)
    }
}

/// When the process started, by the wall clock.
fn started_at(pid: u32) -> Option<SystemTime> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let ticks: f64 = stat.rsplit(')').next()?.split_whitespace().nth(19)?.parse().ok()?;
    let uptime = fs::read_to_string("/proc/uptime").ok()?;
    let uptime: f64 = uptime.split_whitespace().next()?.parse().ok()?;
    let age = uptime - ticks / TICKS_PER_SECOND;
    SystemTime::now().checked_sub(Duration::try_from_secs_f64(age.max(0.0)).ok()?)
}

/// The process that started this one, or that adopted it.
pub fn parent(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit(')').next()?.split_whitespace().nth(1)?.parse().ok()
}

/// The process and everything that it started, at any remove.
pub fn descendants(pid: u32) -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all: Vec<(u32, u32)> = entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter_map(|pid| Some((pid, parent(pid)?)))
        .collect();
    let mut found = vec![pid];
    let mut next = 0;
    while let Some(member) = found.get(next).copied() {
        next += 1;
        found.extend(all.iter().filter(|(_, parent)| *parent == member).map(|(pid, _)| *pid));
    }
    found
}

/// What the process has used of processors so far, without its children.
pub fn processor_time(pid: u32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("no process {pid}"))?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks = fields.skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(Duration::from_secs_f64(ticks / TICKS_PER_SECOND))
}

/// Memory of the process that is in RAM, in bytes.
pub fn resident_bytes(pid: u32) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).with_context(|| format!("no process {pid}"))?;
    let line = status
        .lines()
        .find(|line| line.starts_with("VmRSS:"))
        .context("no VmRSS in the process status")?;
    let kibibytes: u64 = line.split_whitespace().nth(1).context("VmRSS has no value")?.parse()?;
    Ok(kibibytes * 1024)
}

/// What the agents of a cluster in `folder` have started, whatever has become of them: supervisors, which name it in their arguments, with
/// all they run, and everything that works below it.
pub fn tasks_below(folder: &Path) -> Vec<u32> {
    let folder_text = folder.display().to_string();
    let is_supervisor = |pid: u32| {
        let arguments = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let arguments = String::from_utf8_lossy(&arguments);
        arguments.contains("agent-executor") && arguments.contains(&folder_text)
    };
    let works_below = |pid: u32| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(folder));
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let found = pids.map(|pid| {
        if is_supervisor(pid) {
            descendants(pid)
        } else if works_below(pid) {
            vec![pid]
        } else {
            Vec::new()
        }
    });
    found.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_process_with_the_same_id_is_another_one() {
        let folder = tempfile::tempdir().unwrap();
        let own = std::process::id();
        let trace = Trace::read(folder.path(), own).unwrap();
        assert!(trace.is_alive());
        let former = Trace {
            left_at: trace.left_at - Duration::from_secs(24 * 3600 * 365),
            ..trace
        };
        assert!(!former.is_alive(), "this process did not run a year ago");
    }
}
