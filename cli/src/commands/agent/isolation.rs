//! `--isolation`: the isolators of Apache Mesos, of which this agent has none as such.

/// Isolators that add to what a container has, or do what is done here anyway. All others keep tasks from something.
const HARMLESS_ISOLATORS: &[&str] = &[
    "posix/cpu",
    "posix/mem",
    "posix/disk",
    "posix/rlimits",
    "cgroups/all",
    "cgroups/blkio",
    "cgroups/cpu",
    "cgroups/cpuset",
    "cgroups/hugetlb",
    "cgroups/mem",
    "cgroups/net_cls",
    "cgroups/perf_event",
    "cgroups/pids",
    "filesystem/posix",
    "filesystem/linux",
    "docker/runtime",
    "docker/volume",
    "appc/runtime",
    "csi/volume",
    "disk/du",
    "disk/xfs",
    "environment_secret",
    "gpu/nvidia",
    "network/cni",
    "volume/host_path",
    "volume/image",
    "volume/sandbox_path",
    "volume/secret",
];

/// What a list of isolators asks of this agent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Isolation {
    pub(super) limits_memory: bool,
}

/// Errors: the first isolator whose absence would let tasks do more than the operator means them to.
pub(super) fn parse(list: &str) -> Result<Isolation, String> {
    let mut names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
    if let Some(name) = names.clone().find(|name| !HARMLESS_ISOLATORS.contains(name)) {
        return Err(format!("{name}: the agent does not enforce it"));
    }
    let limits_memory = names.any(|name| matches!(name, "cgroups/mem" | "cgroups/all"));
    Ok(Isolation { limits_memory })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_asked_for_and_what_confines_tasks_otherwise_is_refused() {
        assert!(parse("cgroups/cpu, cgroups/mem").unwrap().limits_memory);
        assert!(!parse("posix/cpu,posix/mem").unwrap().limits_memory);
        assert_eq!(
            parse("cgroups/cpu,linux/seccomp").unwrap_err(),
            "linux/seccomp: the agent does not enforce it"
        );
    }
}
