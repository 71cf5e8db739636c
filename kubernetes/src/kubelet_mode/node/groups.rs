//! The cgroup of all pods. An agent that destroys the executor's container must end them too.
//!
//! With the cgroupfs driver it lies inside the container. The systemd driver can only create slices, so there it is the
//! usual `kubepods.slice`, and the container has a link to it that the agent follows.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::at;

/// Where the kubelet expects the hierarchies.
pub(super) const MOUNT: &str = "/sys/fs/cgroup";
const PODS: &str = "pods";
const SLICE: &str = "kubepods.slice";
/// An empty cgroup of this name makes a mesoraft agent treat the slice as a part of the container.
const LINK: &str = "linked-kubepods.slice";

/// How the kubelet and the runtime create cgroups. The two must agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Driver {
    #[default]
    Cgroupfs,
    Systemd,
}

impl Driver {
    pub(super) fn name(self) -> &'static str {
        match self {
            Driver::Cgroupfs => "cgroupfs",
            Driver::Systemd => "systemd",
        }
    }

    /// The parents of pods below `kubepods`, by quality of service.
    fn classes(self) -> [&'static str; 3] {
        match self {
            Driver::Cgroupfs => ["", "burstable", "besteffort"],
            Driver::Systemd => ["", "kubepods-burstable.slice", "kubepods-besteffort.slice"],
        }
    }

    fn pod_uid(self, group: &Path) -> Option<String> {
        let name = group.file_name()?.to_str()?;
        Some(match self {
            Driver::Cgroupfs => name.strip_prefix("pod")?.to_owned(),
            Driver::Systemd => name.strip_suffix(".slice")?.split_once("-pod")?.1.replace('_', "-"),
        })
    }
}

/// The groups of one executor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Groups {
    /// The executor's group, relative to a hierarchy.
    container: PathBuf,
    /// Version 2.
    pub(super) is_unified: bool,
    #[serde(default)]
    pub(super) driver: Driver,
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
            driver: Driver::default(),
        })
    }

    /// Fails if the runtime was switched to another driver under a running kubelet.
    pub(super) fn check_driver(&self, found: Option<Driver>) -> io::Result<()> {
        match found.filter(|found| *found != self.driver) {
            None => Ok(()),
            Some(found) => Err(io::Error::other(format!(
                "the runtime's cgroup driver has changed from {} to {}: drain and reactivate the agent",
                self.driver.name(),
                found.name()
            ))),
        }
    }

    /// The kubelet's `--cgroup-root`.
    pub(super) fn root(&self) -> PathBuf {
        match self.driver {
            Driver::Cgroupfs => self.below(Path::new("/")),
            Driver::Systemd => "/".into(),
        }
    }

    fn below(&self, hierarchy: &Path) -> PathBuf {
        match self.driver {
            Driver::Cgroupfs => hierarchy.join(&self.container).join(PODS),
            Driver::Systemd => hierarchy.join(SLICE),
        }
    }

    fn hierarchy(&self, controller: &str) -> PathBuf {
        Path::new(MOUNT).join(if self.is_unified { "" } else { controller })
    }

    /// The cgroup that limits all pods. Like the following ones, it is in the memory hierarchy.
    pub(super) fn memory(&self) -> PathBuf {
        self.below(&self.hierarchy("memory"))
    }

    /// The executor's container.
    pub(super) fn container(&self) -> PathBuf {
        self.hierarchy("memory").join(&self.container)
    }

    /// The container's own processes, if they had to leave it.
    pub(super) fn daemons(&self) -> PathBuf {
        self.container().join("daemons")
    }

    /// The parent of all containers of the agent.
    pub(super) fn all_tasks(&self) -> PathBuf {
        self.container().with_file_name("")
    }

    /// The topmost cgroup that the kubelet creates.
    pub(super) fn kubepods(&self) -> PathBuf {
        self.kubepods_in("memory")
    }

    fn kubepods_in(&self, controller: &str) -> PathBuf {
        let all = self.below(&self.hierarchy(controller));
        match self.driver {
            Driver::Cgroupfs => all.join("kubepods"),
            Driver::Systemd => all,
        }
    }

    fn hierarchies(&self) -> io::Result<Vec<PathBuf>> {
        match self.is_unified {
            true => Ok(vec![MOUNT.into()]),
            false => children(Path::new(MOUNT)),
        }
    }

    /// Makes the root of pods with every controller, which the kubelet demands and does not do itself.
    pub(super) fn create(&self) -> io::Result<()> {
        if self.driver == Driver::Systemd {
            let link = self.container().join(LINK);
            return fs::create_dir_all(&link).map_err(at(&link));
        }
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
        let leaf = self.daemons();
        fs::create_dir_all(&leaf).map_err(at(&leaf))?;
        members(&self.container())?
            .iter()
            .try_for_each(|pid| write(&leaf.join("cgroup.procs"), &pid.to_string()))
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

    /// The groups of pods by uid.
    pub(super) fn pods(&self) -> io::Result<BTreeMap<String, PathBuf>> {
        self.pods_in("memory")
    }

    /// The same in the hierarchy of another controller.
    pub(super) fn pods_in(&self, controller: &str) -> io::Result<BTreeMap<String, PathBuf>> {
        let mut pods = BTreeMap::new();
        for class in self.driver.classes() {
            let named = |group: PathBuf| Some((self.driver.pod_uid(&group)?, group));
            pods.extend(
                children(&self.kubepods_in(controller).join(class))?
                    .into_iter()
                    .filter_map(named),
            );
        }
        Ok(pods)
    }

    /// Kills every process of every pod. True if there was none.
    pub(super) fn kill_all(&self) -> io::Result<bool> {
        kill_below(&self.memory())
    }

    /// Removes the groups; the agent does so only in the hierarchies that it uses itself.
    pub(super) fn remove(&self) -> io::Result<()> {
        if self.driver == Driver::Systemd {
            return stop_slice();
        }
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

/// systemd would recreate the cgroups of units that are still active.
fn stop_slice() -> io::Result<()> {
    // Stopping a transient unit a second time is an error.
    if !Path::new(MOUNT).join(SLICE).exists() {
        return Ok(());
    }
    let output = Command::new("systemctl").args(["stop", SLICE]).output();
    let output = output.map_err(at(Path::new("systemctl")))?;
    let said = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("cannot stop {SLICE}: {}", said.trim()))),
    }
}

/// The processes in a group itself.
pub(super) fn members(group: &Path) -> io::Result<Vec<Pid>> {
    let listed = read(&group.join("cgroup.procs"))?;
    // A process of another namespace is listed as 0, which `kill` takes for the caller's own process group.
    let pids = listed.lines().filter_map(|pid| pid.parse().ok()).filter(|pid| *pid > 0);
    Ok(pids.map(Pid::from_raw).collect())
}

/// The processes in a group and below it.
pub(super) fn processes(group: &Path) -> io::Result<Vec<Pid>> {
    let mut found = members(group)?;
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

pub(super) fn children(group: &Path) -> io::Result<Vec<PathBuf>> {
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

/// Empty if the cgroup does not exist.
pub(super) fn read(file: &Path) -> io::Result<String> {
    unless_gone(fs::read_to_string(file)).map_err(at(file))
}

/// Writes a value, unless the file has it already or the cgroup does not exist.
pub(super) fn set(file: &Path, value: &str) -> io::Result<()> {
    if read(file)?.trim() == value {
        return Ok(());
    }
    let opened = fs::File::options().write(true).open(file);
    unless_gone(opened.and_then(|mut opened| opened.write_all(value.as_bytes()))).map_err(at(file))
}

fn write(file: &Path, text: &str) -> io::Result<()> {
    fs::write(file, text).map_err(at(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_recognized_by_the_names_of_their_slices() {
        let uid = |name: &str| Driver::Systemd.pod_uid(Path::new(name));
        assert_eq!(uid("kubepods-pod12_ab.slice").unwrap(), "12-ab");
        assert_eq!(uid("kubepods-burstable-pod12_ab.slice").unwrap(), "12-ab");
        assert_eq!(uid("kubepods-burstable.slice"), None);
    }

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
