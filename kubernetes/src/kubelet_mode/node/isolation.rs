//! Settings besides memory limits that keep pods from harming each other, the executor and other frameworks' tasks.

use std::io;
use std::path::Path;

use nix::unistd::Pid;

use super::groups::{Driver, Groups, children, members, read, set};

/// The same as for any task of a mesoraft agent.
const POD_PIDS_MAX: u64 = 32_768;
/// The kubelet's own `oom_score_adj`.
const DAEMON_OOM_SCORE: &str = "-999";
const CPU_WEIGHT_MAX: u64 = 10_000;

/// The default limit for the threads of one pod. It leaves at least half of the machine's to others.
pub(super) fn pod_pids_max() -> io::Result<u64> {
    let mut limit = POD_PIDS_MAX;
    for file in ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"] {
        limit = number(Path::new(file))?.map_or(limit, |total| limit.min(total / 2));
    }
    Ok(limit)
}

/// Applies the settings. Call it regularly: pods and tasks come and go, and systemd resets cgroup files.
pub(super) fn keep(groups: &Groups) -> io::Result<()> {
    // A kubelet that an earlier release has started has no `podPidsLimit`.
    for pod in groups.pods_in("pids")?.values() {
        let file = pod.join("pids.max");
        if number(&file)?.is_none() {
            set(&file, &pod_pids_max()?.to_string())?;
        }
    }
    if groups.driver == Driver::Systemd {
        balance_cpu(groups)?;
    }
    Ok(())
}

/// Mesos makes a container that may burst a preferred victim of the OOM killer. Here the pods burst, not the executor.
pub(super) fn protect_executor(groups: &Groups) -> io::Result<()> {
    // The parent is the shell whose death would end the container.
    let inside = [members(&groups.container())?, members(&groups.daemons())?].concat();
    for pid in [Pid::this(), Pid::parent()].iter().filter(|pid| inside.contains(pid)) {
        let file = Path::new("/proc").join(pid.to_string()).join("oom_score_adj");
        // Without CAP_SYS_RESOURCE, a score cannot go below the one that a privileged ancestor has set.
        for score in [DAEMON_OOM_SCORE, "0"] {
            match set(&file, score) {
                Ok(()) => break,
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// The pods' slice competes with the cgroup of all the agent's tasks, and the kubelet weights it as if it had the
/// whole agent. This gives the two the ratio of their allocations.
fn balance_cpu(groups: &Groups) -> io::Result<()> {
    let weight = |group: &Path| number(&group.join("cpu.weight")).map(Option::unwrap_or_default);
    let (container, all_tasks) = (groups.container(), groups.all_tasks());
    let siblings = children(&all_tasks)?.into_iter();
    let others = siblings.filter(|group| *group != container && !group.ends_with("supervisors"));
    let others = others.map(|group| weight(&group)).sum::<io::Result<u64>>()?;
    let (own, outer) = (weight(&container)?, weight(&all_tasks)?);
    let balanced = (outer * own).checked_div(others).unwrap_or(own.max(outer));
    set(
        &groups.kubepods().join("cpu.weight"),
        &balanced.clamp(1, CPU_WEIGHT_MAX).to_string(),
    )
}

fn number(file: &Path) -> io::Result<Option<u64>> {
    Ok(read(file)?.trim().parse().ok())
}
