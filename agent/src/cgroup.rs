//! Control groups of one process: limits before it starts, a sure kill at its end.
//!
//! Must never be required: without a writable hierarchy the supervisor falls back to process groups.

mod v1;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

pub(crate) use self::v1::prepare as prepare_v1;
use crate::spec::{CPU_PERIOD_MICROS, CgroupSpec};

/// Controllers the agent asks for; each is optional.
const CONTROLLERS: [&str; 3] = ["memory", "pids", "cpu"];

/// How long killed processes may take to go; the default of Mesos's `--cgroups_destroy_timeout`.
const DESTROY_TIMEOUT: Duration = Duration::from_secs(60);

/// Version 1 does not tell when a group has become empty.
const DESTROY_POLL: Duration = Duration::from_millis(5);

/// See [`linked`].
const LINK_PREFIX: &str = "linked-";

/// Where processes of an agent are kept.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups {
    /// Below it each process has a group with limits; `None` where the host allows none.
    pub(crate) limits: Option<Root>,
    /// Without `limits`, the same for containers that containerd runs: Docker limits them whatever `--isolation` says.
    pub(crate) containers: Option<Root>,
    /// Why memory is not limited, although `--isolation` asks for that.
    pub(crate) unlimited_memory: Option<String>,
    /// Why root cannot give tasks namespaces of their own on this host.
    pub(crate) no_namespaces: Option<String>,
    /// Where supervisors go; see [`crate::supervisor::shelter`].
    pub(crate) supervisors: Vec<PathBuf>,
}

/// The group of an agent; its fields are those of [`CgroupSpec`].
#[derive(Clone, Debug)]
pub(crate) struct Root {
    pub(crate) path: PathBuf,
    pub(crate) v1_paths: Vec<PathBuf>,
}

impl Root {
    /// A version 2 hierarchy may lack the controller, as on kernels that are booted without it.
    pub(crate) fn limits_memory(&self) -> bool {
        !self.v1_paths.is_empty() || self.path.join("memory.max").exists()
    }
}

fn create_root(mount: &Path, name: &str) -> Result<PathBuf, String> {
    let root = mount.join(format!("mesoraft-agent-{name}"));
    fs::create_dir_all(&root).map_err(|error| format!("cannot create {}: {error}", root.display()))?;
    Ok(root)
}

/// Finds a place for the groups of this agent, creating `<mount>/mesoraft-agent-<name>`.
///
/// Answers `Err` with the reason when the host has no writable unified hierarchy with at least one useful controller.
pub(crate) fn prepare(mount: &Path, name: &str) -> Result<Root, String> {
    let offered = fs::read_to_string(mount.join("cgroup.controllers"))
        .map_err(|error| format!("{} is not a cgroup v2 hierarchy: {error}", mount.display()))?;
    let wanted: Vec<&str> = CONTROLLERS
        .into_iter()
        .filter(|name| offered.split_whitespace().any(|have| have == *name))
        .collect();
    if wanted.is_empty() {
        return Err(format!(
            "{} offers none of the controllers {CONTROLLERS:?}",
            mount.display()
        ));
    }
    let root = create_root(mount, name)?;
    for directory in [mount, &root] {
        for controller in &wanted {
            fs::write(directory.join("cgroup.subtree_control"), format!("+{controller}"))
                .map_err(|error| format!("cannot enable {controller} in {}: {error}", directory.display()))?;
        }
    }
    Ok(Root {
        path: root,
        v1_paths: Vec::new(),
    })
}

/// The group of one process, with the groups that the process makes below it.
#[derive(Debug)]
pub(crate) struct Cgroup<'a>(pub(crate) &'a CgroupSpec);

impl<'a> Cgroup<'a> {
    /// Creates the group and sets its limits.
    pub(crate) fn create(spec: &'a CgroupSpec) -> io::Result<Self> {
        let group = Cgroup(spec);
        let _lock = spec.parent.as_deref().map(lock).transpose()?;
        if let Some(parent) = &spec.parent {
            Cgroup(parent).prepare_for_members()?;
        }
        group.directories().try_for_each(fs::create_dir_all)?;
        group.set_limits(spec.memory_bytes)?;
        Ok(group)
    }

    /// The first member of a task group creates the shared group, and the last one removes it.
    fn prepare_for_members(&self) -> io::Result<()> {
        // runc removes a member's group by itself, so the shared one may be left in only some hierarchies.
        if self.0.path.exists() {
            self.directories().try_for_each(fs::create_dir_all)?;
            self.update_limits()?;
        } else {
            Cgroup::create(self.0)?;
        }
        if self.is_v1() {
            // Not the default before Linux 5.11.
            return write_where_known(self.directories(), "memory.use_hierarchy", "1");
        }
        let offered = unless_gone(fs::read_to_string(self.0.path.join("cgroup.controllers")))?;
        let enable = |name| fs::write(self.0.path.join("cgroup.subtree_control"), format!("+{name}"));
        offered
            .split_whitespace()
            .filter(|name| CONTROLLERS.contains(name))
            .try_for_each(enable)
    }

    /// Gives a group in use these limits. That of memory is never lowered, as in Mesos: the kernel would kill for it, and an
    /// executor does not free the memory of a task the moment that ends.
    pub(crate) fn resize(&self) -> io::Result<()> {
        let _lock = lock(self.0)?;
        self.update_limits()
    }

    fn update_limits(&self) -> io::Result<()> {
        let file = if self.is_v1() { v1::MEMORY_LIMIT } else { "memory.max" };
        let present = unless_gone(fs::read_to_string(self.0.path.join(file)))?;
        let present = present.trim().parse::<u64>().ok();
        self.set_limits(
            present
                .zip(self.0.memory_bytes)
                .map(|(present, wanted)| present.max(wanted)),
        )
    }

    fn set_limits(&self, memory_bytes: Option<u64>) -> io::Result<()> {
        let spec = self.0;
        if self.is_v1() {
            return v1::set_limits(spec, memory_bytes);
        }
        // Hosts differ in the controllers they have; without one there is no such limit.
        let enabled = fs::read_to_string(spec.path.join("cgroup.controllers")).ok();
        let is_enabled = |file: &str| {
            let controller = file.split('.').next();
            let mut names = enabled.iter().flat_map(|enabled| enabled.split_whitespace());
            enabled.is_none() || names.any(|name| Some(name) == controller)
        };
        let set = |file: &str, value: Option<String>| match value {
            Some(value) if is_enabled(file) => fs::write(spec.path.join(file), value),
            _ => Ok(()),
        };
        let text = |value: Option<u64>| value.map(|value| value.to_string());
        set("memory.max", text(memory_bytes).or_else(|| Some("max".to_owned())))?;
        set("cpu.weight", text(spec.cpu_weight))?;
        let quota = text(spec.cpu_max_micros).unwrap_or_else(|| "max".to_owned());
        // A kernel may lack CPU bandwidth control, which matters only if there is a cap.
        let has_cap = spec.cpu_max_micros.is_some() || spec.path.join("cpu.max").exists();
        set("cpu.max", has_cap.then(|| format!("{quota} {CPU_PERIOD_MICROS}")))?;
        if spec.limits_swap {
            write_where_known([&spec.path], "memory.swap.max", memory_bytes.map_or("max", |_| "0"))?;
        }
        set("pids.max", text(spec.pids_max))
    }

    fn is_v1(&self) -> bool {
        !self.0.v1_paths.is_empty()
    }

    /// The group in each hierarchy.
    fn directories(&self) -> impl Iterator<Item = &'a PathBuf> {
        let unified = (!self.is_v1()).then_some(&self.0.path);
        self.0.v1_paths.iter().chain(unified)
    }

    /// Moves the calling process into the group, so that what it starts is born there.
    pub(crate) fn enter(&self) -> io::Result<()> {
        self.adopt(Pid::this())
    }

    /// Moves the calling process out again, into a neighbour that has no limits.
    pub(crate) fn leave(&self) -> io::Result<()> {
        let top = Cgroup(self.0.parent.as_deref().unwrap_or(self.0));
        top.directories().try_for_each(|directory| {
            let neighbour = directory.with_file_name("supervisors");
            fs::create_dir_all(&neighbour)?;
            fs::write(neighbour.join("cgroup.procs"), "0")
        })
    }

    /// Moves a process into the group.
    pub(crate) fn adopt(&self, pid: Pid) -> io::Result<()> {
        let join = |group: &Path| fs::write(group.join("cgroup.procs"), pid.to_string());
        self.directories().try_for_each(|directory| match join(directory) {
            // In version 2, a group that delegates controllers to its children takes no processes.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                let leaf = directory.join("adopted");
                fs::create_dir_all(&leaf).and_then(|()| join(&leaf))
            }
            result => result,
        })
    }

    /// Kills every process in the group, below it and in [`linked`] groups, and waits until they are gone.
    pub(crate) fn kill(&self) -> io::Result<()> {
        // Before Linux 5.14 and with version 1 the kernel cannot kill a whole group. There it keeps the victims from forking.
        for (file, value) in [("cgroup.kill", "1"), ("pids.max", "0")] {
            write_where_known(self.directories(), file, value)?;
        }
        write_where_known(&linked(&self.0.path)?, "cgroup.kill", "1")?;
        let deadline = Instant::now() + DESTROY_TIMEOUT;
        loop {
            let processes = self.processes()?;
            if processes.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(io::Error::other(format!("{} processes did not exit", processes.len())));
            }
            for process in processes {
                match kill(process, Signal::SIGKILL) {
                    Ok(()) | Err(Errno::ESRCH) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            std::thread::sleep(DESTROY_POLL);
        }
    }

    pub(crate) fn processes(&self) -> io::Result<Vec<Pid>> {
        let mut processes = Vec::new();
        let mut groups = deepest_first(&self.0.path)?;
        for target in linked(&self.0.path)? {
            groups.extend(deepest_first(&target)?);
        }
        for group in groups {
            let listed = unless_gone(fs::read_to_string(group.join("cgroup.procs")))?;
            // 0 stands for a process of another pid namespace.
            let ids = listed.lines().filter_map(|line| line.parse().ok()).filter(|id| *id > 0);
            processes.extend(ids.map(Pid::from_raw));
        }
        Ok(processes)
    }

    /// Whether the kernel killed something in the group for want of memory. A group below it that has reached a limit of
    /// its own, such as a pod, does not count.
    pub(crate) fn memory_limit_reached(&self) -> bool {
        let happened = |file: &str, event: &str| {
            let events = fs::read_to_string(self.0.path.join(file)).ok()?;
            let mut counts = events.lines().filter_map(|line| line.split_once(' '));
            Some(counts.any(|(name, count)| name == event && count != "0"))
        };
        if self.is_v1() {
            return happened("memory.oom_control", "oom_kill") == Some(true);
        }
        // Before Linux 5.2 there is only one file, and its counts are local.
        let is_local = |event| happened("memory.events.local", event).unwrap_or(true);
        happened("memory.events", "oom_kill") == Some(true) && (is_local("oom") || is_local("oom_kill"))
    }

    /// Removes the group and those below it; fails while something still lives in them.
    pub(crate) fn remove(&self) -> io::Result<()> {
        let _lock = self.0.parent.as_deref().map(lock).transpose()?;
        for directory in self.directories() {
            for group in deepest_first(directory)? {
                unless_gone(fs::remove_dir(group))?;
            }
        }
        let Some(parent) = &self.0.parent else { return Ok(()) };
        Cgroup(parent)
            .directories()
            .try_for_each(|directory| match unless_gone(fs::remove_dir(directory)) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
                removed => removed,
            })
    }
}

/// Serializes changes to a group that the agent and several supervisors use.
fn lock(group: &CgroupSpec) -> io::Result<fs::File> {
    let root = fs::File::open(group.path.parent().unwrap_or(&group.path))?;
    root.lock()?;
    Ok(root)
}

/// The systemd slices that belong to a container, although systemd cannot place them inside it. The container claims the
/// top-level `NAME.slice` by creating the child group `linked-NAME.slice`, which takes the agent's own privileges.
pub(crate) fn linked(container: &Path) -> io::Result<Vec<PathBuf>> {
    let entries: Vec<fs::DirEntry> = unless_gone(fs::read_dir(container).and_then(Iterator::collect))?;
    let target = |entry: &fs::DirEntry| {
        let name = entry.file_name();
        let slice = name
            .to_str()?
            .strip_prefix(LINK_PREFIX)
            .filter(|name| name.ends_with(".slice"))?;
        Some(container.parent()?.with_file_name(slice))
    };
    Ok(entries.iter().filter_map(target).collect())
}

/// Writes a file in those of the directories whose hierarchy has it.
fn write_where_known<'a>(
    directories: impl IntoIterator<Item = &'a PathBuf>,
    file: &str,
    value: &str,
) -> io::Result<()> {
    let files = directories.into_iter().map(|directory| directory.join(file));
    files
        .filter(|file| file.exists())
        .try_for_each(|file| fs::write(file, value))
}

/// A group and all below it, each before its parent.
fn deepest_first(group: &Path) -> io::Result<Vec<PathBuf>> {
    let entries: Vec<_> = unless_gone(fs::read_dir(group).and_then(Iterator::collect))?;
    let mut groups = Vec::new();
    for entry in entries {
        if entry.file_type()?.is_dir() {
            groups.extend(deepest_first(&entry.path())?);
        }
    }
    groups.push(group.to_owned());
    Ok(groups)
}

/// A container runtime removes the groups it has made at the same time. Files that were open then answer ENODEV.
fn unless_gone<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ENOENT | Errno::ENODEV) => Ok(T::default()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    // Plain files stand in for the kernel's: what is written where. `agent/tests/cgroups.rs` uses a real hierarchy.

    #[test]
    fn controllers_that_are_offered_are_enabled_for_the_groups_of_the_agent() {
        let mount = tempfile::tempdir().unwrap();
        fs::write(mount.path().join("cgroup.controllers"), "cpuset cpu io\n").unwrap();
        let root = prepare(mount.path(), "5051").unwrap().path;
        assert_eq!(root, mount.path().join("mesoraft-agent-5051"));
        for directory in [mount.path(), &root] {
            let enabled = fs::read_to_string(directory.join("cgroup.subtree_control")).unwrap();
            assert_eq!(enabled, "+cpu");
        }
    }

    #[test]
    fn a_host_without_a_useful_hierarchy_is_told_why() {
        let mount = tempfile::tempdir().unwrap();
        let error = prepare(mount.path(), "5051").unwrap_err();
        assert!(error.contains("is not a cgroup v2 hierarchy"), "{error}");
        fs::write(mount.path().join("cgroup.controllers"), "hugetlb\n").unwrap();
        let error = prepare(mount.path(), "5051").unwrap_err();
        assert!(error.contains("offers none of the controllers"), "{error}");
    }

    #[test]
    fn memory_of_a_group_in_use_is_raised_and_never_lowered() {
        let group = tempfile::tempdir().unwrap();
        let spec = |memory_bytes| CgroupSpec {
            path: group.path().to_owned(),
            memory_bytes,
            ..Default::default()
        };
        Cgroup::create(&spec(Some(100))).unwrap();
        for (wanted, expected) in [
            (Some(300), "300"),
            (Some(200), "300"),
            (None, "max"),
            (Some(400), "max"),
        ] {
            Cgroup(&spec(wanted)).resize().unwrap();
            assert_eq!(fs::read_to_string(group.path().join("memory.max")).unwrap(), expected);
        }
    }

    #[test]
    fn limits_that_are_given_are_set_and_no_others() {
        let root = tempfile::tempdir().unwrap();
        let spec = CgroupSpec {
            path: root.path().join("task"),
            v1_paths: Vec::new(),
            memory_bytes: Some(1 << 25),
            cpu_weight: None,
            cpu_max_micros: Some(150_000),
            pids_max: Some(100),
            ..Default::default()
        };
        let cgroup = Cgroup::create(&spec).unwrap();
        let read = |name: &str| fs::read_to_string(spec.path.join(name)).ok();
        assert_eq!(read("memory.max").as_deref(), Some("33554432"));
        assert_eq!(read("pids.max").as_deref(), Some("100"));
        assert_eq!(read("cpu.max").as_deref(), Some("150000 100000"));
        assert_eq!(read("cpu.weight"), None);
        fs::remove_file(spec.path.join("pids.max")).unwrap();
        fs::write(spec.path.join("cgroup.controllers"), "memory cpu\n").unwrap();
        Cgroup::create(&spec).unwrap();
        assert_eq!(read("pids.max"), None, "the host has no such controller");
        for (events, expected) in [
            ("max 3\noom 1\noom_kill 0\n", false),
            ("max 3\noom 1\noom_kill 1\n", true),
        ] {
            fs::write(spec.path.join("memory.events"), events).unwrap();
            assert_eq!(cgroup.memory_limit_reached(), expected, "{events}");
        }
        for (local, expected) in [("oom 0\noom_kill 0\n", false), ("oom 1\noom_kill 0\n", true)] {
            fs::write(spec.path.join("memory.events.local"), local).unwrap();
            assert_eq!(cgroup.memory_limit_reached(), expected, "{local}");
        }
    }
}
