//! The control group of all pods. It lies inside the executor's: the limits of Mesos hold for pods, and an agent that destroys the
//! container ends them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::at;

/// Where the kubelet expects the hierarchies.
pub(super) const MOUNT: &str = "/sys/fs/cgroup";
const PODS: &str = "pods";
/// Where the kubelet puts pods below its root, by quality of service.
const CLASSES: [&str; 3] = ["kubepods", "kubepods/burstable", "kubepods/besteffort"];

/// The groups of one executor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Groups {
    /// The executor's group, relative to a hierarchy.
    container: PathBuf,
    /// Version 2.
    is_unified: bool,
}

impl Groups {
    /// Finds the group that is named after the container in the text of `/proc/self/cgroup`.
    pub(super) fn of(own: &str, container_id: &str) -> Option<Self> {
        let path_of = |controller: &str| {
            let mut lines = own.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
            lines.find_map(|(names, path)| names.split(',').any(|name| name == controller).then_some(path))
        };
        let path = Path::new(path_of("memory").or_else(|| path_of(""))?);
        let container = path
            .ancestors()
            .find(|group| group.file_name().is_some_and(|name| name == container_id))?;
        Some(Groups {
            container: container.to_owned(),
            is_unified: path_of("memory").is_none(),
        })
    }

    /// The kubelet's `--cgroup-root`.
    pub(super) fn root(&self) -> PathBuf {
        self.below(Path::new("/"))
    }

    fn below(&self, hierarchy: &Path) -> PathBuf {
        hierarchy.join(&self.container).join(PODS)
    }

    fn memory(&self) -> PathBuf {
        self.below(&Path::new(MOUNT).join(if self.is_unified { "" } else { "memory" }))
    }

    fn hierarchies(&self) -> io::Result<Vec<PathBuf>> {
        match self.is_unified {
            true => Ok(vec![MOUNT.into()]),
            false => children(Path::new(MOUNT)),
        }
    }

    /// Makes the root of pods with every controller, which the kubelet demands and does not do itself.
    pub(super) fn create(&self) -> io::Result<()> {
        if self.is_unified {
            self.vacate()?;
        }
        for mut parent in self.hierarchies()? {
            for name in &self.container.join(PODS) {
                let group = parent.join(name);
                fs::create_dir_all(&group).map_err(at(&group))?;
                self.inherit(&parent, &group)?;
                parent = group;
            }
        }
        Ok(())
    }

    /// In version 2 a group that hands controllers down can have no processes of its own.
    fn vacate(&self) -> io::Result<()> {
        let container = Path::new(MOUNT).join(&self.container);
        let leaf = container.join("daemons");
        fs::create_dir_all(&leaf).map_err(at(&leaf))?;
        let members = read(&container.join("cgroup.procs"))?;
        members
            .lines()
            .try_for_each(|pid| write(&leaf.join("cgroup.procs"), pid))
    }

    fn inherit(&self, parent: &Path, group: &Path) -> io::Result<()> {
        if self.is_unified {
            for controller in read(&parent.join("cgroup.controllers"))?.split_whitespace() {
                write(&parent.join("cgroup.subtree_control"), &format!("+{controller}"))?;
            }
            return Ok(());
        }
        // A new cpuset has neither processors nor memory.
        for file in ["cpuset.cpus", "cpuset.mems"] {
            if group.join(file).exists() && read(&group.join(file))?.trim().is_empty() {
                write(&group.join(file), &read(&parent.join(file))?)?;
            }
        }
        Ok(())
    }

    /// Limits the memory of all pods together. Version 1 refuses a limit below what cannot be reclaimed.
    pub(super) fn limit(&self, megabytes: u64) -> io::Result<()> {
        let file = if self.is_unified {
            "memory.max"
        } else {
            "memory.limit_in_bytes"
        };
        write(&self.memory().join(file), &(megabytes << 20).to_string())
    }

    /// The groups of pods by uid.
    pub(super) fn pods(&self) -> io::Result<BTreeMap<String, PathBuf>> {
        let mut pods = BTreeMap::new();
        for class in CLASSES {
            let named = |group: PathBuf| Some((group.file_name()?.to_str()?.strip_prefix("pod")?.to_owned(), group));
            pods.extend(children(&self.memory().join(class))?.into_iter().filter_map(named));
        }
        Ok(pods)
    }

    /// Kills every process of every pod. True if there was none.
    pub(super) fn kill_all(&self) -> io::Result<bool> {
        kill_below(&self.memory())
    }

    /// Removes the groups; the agent does so only in the hierarchies that it uses itself.
    pub(super) fn remove(&self) -> io::Result<()> {
        for hierarchy in self.hierarchies()? {
            remove_below(&self.below(&hierarchy))?;
            let container = hierarchy.join(&self.container);
            if processes(&container)?.is_empty() {
                remove_below(&container)?;
            }
        }
        Ok(())
    }
}

/// The processes in a group and below it.
pub(super) fn processes(group: &Path) -> io::Result<Vec<Pid>> {
    let listed = unless_gone(fs::read_to_string(group.join("cgroup.procs"))).map_err(at(group))?;
    // A process of another namespace is listed as 0, which `kill` takes for the caller's own process group.
    let pids = listed.lines().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid > 0);
    let mut found: Vec<Pid> = pids.map(Pid::from_raw).collect();
    for child in children(group)? {
        found.extend(processes(&child)?);
    }
    Ok(found)
}

/// Kills them. True if there was none.
pub(super) fn kill_below(group: &Path) -> io::Result<bool> {
    let found = processes(group)?;
    for pid in &found {
        match kill(*pid, Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(found.is_empty())
}

fn remove_below(group: &Path) -> io::Result<()> {
    children(group)?.iter().try_for_each(|child| remove_below(child))?;
    unless_gone(fs::remove_dir(group)).map_err(at(group))
}

fn children(group: &Path) -> io::Result<Vec<PathBuf>> {
    let entries: Vec<fs::DirEntry> = unless_gone(fs::read_dir(group).and_then(Iterator::collect)).map_err(at(group))?;
    let folders = entries
        .iter()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    Ok(folders.map(fs::DirEntry::path).collect())
}

/// The kubelet removes groups at any moment; a file that was open by then answers ENODEV.
fn unless_gone<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ENOENT | Errno::ENODEV) => Ok(T::default()),
        _ => Err(error),
    })
}

fn read(file: &Path) -> io::Result<String> {
    fs::read_to_string(file).map_err(at(file))
}

fn write(file: &Path, text: &str) -> io::Result<()> {
    fs::write(file, text).map_err(at(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_that_is_named_after_the_container_is_ours() {
        let found = |own: &str| Groups::of(own, "c1").map(|groups| (groups.root(), groups.is_unified));
        assert_eq!(
            found("4:memory:/mesos/c1\n1:cpu,cpuacct:/\n0::/"),
            Some(("/mesos/c1/pods".into(), false))
        );
        assert_eq!(found("0::/mesos/c1/daemons"), Some(("/mesos/c1/pods".into(), true)));
        assert_eq!(found("4:memory:/system.slice/agent.service\n0::/mesos/c1"), None);
        assert_eq!(found("0::/"), None);
    }
}
