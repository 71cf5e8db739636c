//! The share of this host that makes up one machine: the processes, files, mounts and cgroups of one agent.
//!
//! A process belongs to it if it is a supervisor for the agent's work directory, has the machine's
//! [`STARTS_VARIABLE`] in its environment, or descends from such a process. A power-off also kills what is in the agent's
//! cgroups. No other process is ever signalled.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::containers::{Containers, RUNTIME_STATE};
use crate::lifecycle::{Process, STARTS_VARIABLE, TASK_VARIABLE, TOKEN_FILE};

/// The agent's subcommand for supervisors; its first argument is the work directory.
const SUPERVISOR: &str = "agent-executor";
/// The default of `--cgroups_hierarchy`.
const CGROUPS: &str = "/sys/fs/cgroup";
/// The one cgroup below an agent's that belongs to no task.
const SUPERVISORS_CGROUP: &str = "supervisors";
/// Time for killed processes to disappear, and their cgroups to become empty.
const KILL_LIMIT: Duration = Duration::from_secs(30);
const KILL_POLL: Duration = Duration::from_millis(20);
/// The bit of `CAP_SYS_ADMIN` in a capability set.
const CAP_SYS_ADMIN: u64 = 1 << 21;

/// Whether this process may mount file systems.
pub(super) fn can_mount() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let set = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    set.and_then(|set| u64::from_str_radix(set.trim(), 16).ok())
        .is_some_and(|set| set & CAP_SYS_ADMIN != 0)
}

#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) work_dir: PathBuf,
    /// The file to which each task appends its id. It is not on the disk that gets full or wiped.
    pub(super) starts: PathBuf,
    /// The agent names its cgroups after its port.
    pub(super) port: u16,
    /// Set if tasks have images.
    pub(super) containers: Option<Arc<Containers>>,
}

#[derive(Clone, Debug)]
struct Entry {
    parent: i32,
    arguments: Vec<String>,
    environment: BTreeMap<String, String>,
}

impl Entry {
    /// `None` if it has exited.
    fn read(pid: i32) -> Option<Entry> {
        let words = |file: &str| {
            let bytes = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            text.split_terminator('\0').map(str::to_owned).collect::<Vec<_>>()
        };
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
        if matches!(fields.next()?, "Z" | "X") {
            return None;
        }
        let pair = |word: &String| word.split_once('=').map(|(name, value)| (name.into(), value.into()));
        Some(Entry {
            parent: fields.next()?.parse().ok()?,
            arguments: words("cmdline"),
            environment: words("environ").iter().filter_map(pair).collect(),
        })
    }

    fn workload(&self) -> Option<Process> {
        self.environment.get(STARTS_VARIABLE)?;
        match self.environment.get(TASK_VARIABLE) {
            Some(task) => Some(Process::Task(task.clone())),
            None => Some(Process::Executor(self.environment.get("MESOS_EXECUTOR_ID")?.clone())),
        }
    }
}

impl Host {
    fn processes(&self) -> Result<BTreeMap<i32, Entry>> {
        let names = fs::read_dir("/proc").context("cannot list the processes")?.flatten();
        let pids = names.filter_map(|it| it.file_name().to_str()?.parse().ok());
        let mut all: BTreeMap<i32, Entry> = pids.filter_map(|pid| Some((pid, Entry::read(pid)?))).collect();
        let is_marked = |entry: &Entry| {
            let supervises = matches!(&entry.arguments[..], [_, word, path, ..]
                if word == SUPERVISOR && self.work_dir == Path::new(path));
            supervises || entry.environment.get(STARTS_VARIABLE).map(Path::new) == Some(&self.starts)
        };
        let mut ours: BTreeSet<i32> = all
            .iter()
            .filter(|(_, it)| is_marked(it))
            .map(|(pid, _)| *pid)
            .collect();
        while let Some((child, _)) = all
            .iter()
            .find(|(pid, it)| !ours.contains(pid) && ours.contains(&it.parent))
        {
            ours.insert(*child);
        }
        all.retain(|pid, _| ours.contains(pid));
        Ok(all)
    }

    /// The tasks and executors, without their children.
    pub(super) fn workloads(&self) -> Result<Vec<Process>> {
        let all = self.processes()?;
        let top = |entry: &Entry| {
            let of_parent = all.get(&entry.parent).and_then(Entry::workload);
            entry.workload().filter(|own| Some(own) != of_parent.as_ref())
        };
        Ok(all.values().filter_map(top).collect())
    }

    pub(super) fn started_tasks(&self) -> Result<Vec<String>> {
        let text = read_if_exists(&self.starts)?.unwrap_or_default();
        Ok(text.lines().map(str::to_owned).collect())
    }

    pub(super) fn read_volume(&self, role: &str, id: &str) -> Result<Option<String>> {
        read_if_exists(&self.work_dir.join("volumes/roles").join(role).join(id).join(TOKEN_FILE))
    }

    /// The agent's own cgroup in each hierarchy.
    fn cgroup_roots(&self) -> Vec<PathBuf> {
        let mut hierarchies = directories(Path::new(CGROUPS));
        hierarchies.push(CGROUPS.into());
        let name = format!("mesoraft-agent-{}", self.port);
        let roots = hierarchies.into_iter().map(|it| it.join(&name));
        roots.filter(|it| it.is_dir()).collect()
    }

    pub(super) fn leftovers(&self) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for (pid, entry) in self.processes()? {
            // An agent keeps one supervisor ready for its next task. One that has a task logs to the work directory.
            let log = fs::read_link(format!("/proc/{pid}/fd/2")).unwrap_or_default();
            let has_agent =
                Entry::read(entry.parent).is_some_and(|it| it.arguments.get(1).is_some_and(|it| it == "agent"));
            if !has_agent || log.starts_with(&self.work_dir) {
                found.push(format!("process {pid} ({})", entry.arguments.join(" ")));
            }
        }
        found.extend(self.mounts()?.iter().map(|point| format!("mount {point}")));
        let groups = self.cgroup_roots().into_iter().flat_map(|root| directories(&root));
        let groups = groups.filter(|group| !group.ends_with(SUPERVISORS_CGROUP));
        found.extend(groups.map(|group| format!("cgroup {}", group.display())));
        if let Some(containers) = &self.containers {
            found.extend(containers.leftovers(&self.work_dir)?);
        }
        Ok(found)
    }

    fn mounts(&self) -> Result<Vec<String>> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").context("cannot list the mounts")?;
        let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
        let points = points.filter(|point| Path::new(point).starts_with(&self.work_dir));
        Ok(points.map(str::to_owned).collect())
    }

    /// Stops all processes, and those that they start meanwhile: a child cannot be recognised once its parent is dead.
    fn freeze(&self, deadline: Instant) -> Result<BTreeSet<i32>> {
        let mut stopped = BTreeSet::new();
        loop {
            let mut pids: BTreeSet<i32> = self.processes()?.into_keys().collect();
            // A container that was created but not started has neither the environment nor a supervisor as its parent.
            pids.extend(self.cgroup_roots().iter().flat_map(|root| members(root)));
            if pids.is_subset(&stopped) || Instant::now() > deadline {
                return Ok(&stopped | &pids);
            }
            signal_all(&pids, Signal::SIGSTOP)?;
            stopped.extend(pids);
        }
    }

    /// Ends the processes and removes the cgroups and mounts, as a loss of power does. The agent must not run.
    pub(super) fn power_off(&self) -> Result<()> {
        let deadline = Instant::now() + KILL_LIMIT;
        loop {
            // All are stopped first, so that no supervisor records the death of its task.
            let pids = self.freeze(deadline)?;
            signal_all(&pids, Signal::SIGKILL)?;
            let removed = self.cgroup_roots().iter().try_for_each(|root| remove_cgroup(root));
            if pids.is_empty() && removed.is_ok() {
                return self.mounts()?.iter().rev().try_for_each(|point| unmount(point));
            }
            if Instant::now() > deadline {
                removed.context("cannot remove a cgroup")?;
                bail!("the processes {pids:?} do not end");
            }
            std::thread::sleep(KILL_POLL);
        }
    }

    /// The kernel's boot id cannot be changed, so this changes the one with which the agent compares it. It writes in
    /// place, which also works on a full disk.
    pub(super) fn change_boot_id(&self) -> Result<()> {
        let path = self.work_dir.join("meta/boot_id");
        let file = OpenOptions::new().write(true).open(&path);
        match file.and_then(|mut file| file.write_all(b"earlier-")) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            written => written.with_context(|| format!("cannot write {}", path.display())),
        }
    }

    /// Copies the records and volumes, except those of containerd and the firewall, which the machines share.
    pub(super) fn boot_image_of(&self, original: &Host) -> Result<()> {
        for part in ["meta", "volumes"] {
            let from = original.work_dir.join(part);
            copy(&from, &self.work_dir.join(part)).with_context(|| format!("cannot copy {}", from.display()))?;
        }
        self.change_boot_id()
    }

    /// A real reinstallation also erases containerd's state and the firewall. The machines share those, so the agent's
    /// records of them stay, and the new agent cleans up.
    pub(super) fn wipe(&self) -> Result<()> {
        let (state, aside) = (
            self.work_dir.join(RUNTIME_STATE),
            self.work_dir.with_extension("runtime"),
        );
        let keeps_state = self.containers.is_some() && state.exists();
        let wipe = || {
            if keeps_state {
                fs::rename(&state, &aside)?;
            }
            fs::remove_dir_all(&self.work_dir)?;
            if keeps_state {
                fs::create_dir_all(&state)?;
                fs::rename(&aside, &state)?;
            }
            io::Result::Ok(())
        };
        wipe().with_context(|| format!("cannot empty {}", self.work_dir.display()))
    }
}

/// Copies directories and regular files, of which running supervisors may remove some meanwhile.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let copied = from.symlink_metadata().and_then(|kind| {
        if kind.is_file() {
            fs::copy(from, to)?;
        } else if kind.is_dir() && !from.ends_with(RUNTIME_STATE) {
            fs::create_dir_all(to)?;
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                copy(&from.join(&name), &to.join(&name))?;
            }
        }
        Ok(())
    });
    match copied {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        copied => copied,
    }
}

fn signal_all(pids: &BTreeSet<i32>, signal: Signal) -> Result<()> {
    pids.iter().try_for_each(|pid| match kill(Pid::from_raw(*pid), signal) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(error) => bail!("cannot send {signal} to process {pid}: {error}"),
    })
}

fn unmount(point: &str) -> Result<()> {
    match umount2(point, MntFlags::MNT_DETACH) {
        // It has gone with its parent or a peer.
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(error) => bail!("cannot unmount {point}: {error}"),
    }
}

fn read_if_exists(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read
            .map(Some)
            .with_context(|| format!("cannot read {}", path.display())),
    }
}

/// The subdirectories, without links.
fn directories(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    directories.map(|entry| entry.path()).collect()
}

/// The processes of a cgroup and its descendants. One that is being removed has none.
fn members(group: &Path) -> Vec<i32> {
    let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    // 0 stands for a process of another PID namespace, and a signal to it would hit this process group.
    let own = text.lines().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid > 0);
    own.chain(directories(group).iter().flat_map(|child| members(child)))
        .collect()
}

fn remove_cgroup(group: &Path) -> io::Result<()> {
    directories(group).iter().try_for_each(|child| remove_cgroup(child))?;
    fs::remove_dir(group)
}
