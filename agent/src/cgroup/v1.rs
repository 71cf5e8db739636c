//! What differs with control groups of version 1: a hierarchy for each controller, and other names and units of limits.

use std::io;
use std::path::Path;

use super::{CgroupSpec, Root, create_root, write_where_known};
use crate::spec::CPU_WEIGHT_PER_CPU;

pub(super) const MEMORY_LIMIT: &str = "memory.limit_in_bytes";

/// Limits the sum of memory and swap. Old kernels without swap accounting have the file, but reject writes.
const SWAP_LIMIT: &str = "memory.memsw.limit_in_bytes";

/// Used where the host has them, beside that of memory.
const OTHER_CONTROLLERS: [&str; 3] = ["cpu", "cpuacct", "pids"];

/// `cpu.shares` of one whole cpu, the kernel's default.
const CPU_SHARES_PER_CPU: u64 = 1024;

/// Creates the group of an agent in the hierarchies that are mounted below `mounts`.
///
/// Errors: why the host has none for it.
pub(crate) fn prepare(mounts: &Path, name: &str) -> Result<Root, String> {
    let hierarchy = |controller: &str| {
        // Controllers that share a hierarchy are links to it.
        let mount = mounts.join(controller).canonicalize().ok()?;
        mount.join("tasks").exists().then_some(mount)
    };
    let memory =
        hierarchy("memory").ok_or_else(|| format!("{} has no cgroup v1 hierarchy 'memory'", mounts.display()))?;
    let path = create_root(&memory, name)?;
    let mut v1_paths = vec![path.clone()];
    for mount in OTHER_CONTROLLERS.into_iter().filter_map(hierarchy) {
        v1_paths.push(create_root(&mount, name)?);
    }
    v1_paths.sort();
    v1_paths.dedup();
    Ok(Root { path, v1_paths })
}

pub(super) fn set_limits(spec: &CgroupSpec, memory_bytes: Option<u64>) -> io::Result<()> {
    let memory = memory_bytes.map_or_else(|| "-1".to_owned(), |bytes| bytes.to_string());
    let write = |file, value: &str| write_where_known(&spec.v1_paths, file, value);
    // The kernel rejects a memory limit above this one.
    write(SWAP_LIMIT, "-1").or_else(|error| if spec.limits_swap { Err(error) } else { Ok(()) })?;
    write(MEMORY_LIMIT, &memory)?;
    if spec.limits_swap {
        write(SWAP_LIMIT, &memory)?;
    }
    if spec.cpu_max_micros.is_none() {
        write("cpu.cfs_quota_us", "-1")?;
    }
    let shares = spec
        .cpu_weight
        .map(|weight| weight * CPU_SHARES_PER_CPU / CPU_WEIGHT_PER_CPU);
    for (file, value) in [
        ("cpu.shares", shares),
        ("cpu.cfs_quota_us", spec.cpu_max_micros),
        ("pids.max", spec.pids_max),
    ] {
        if let Some(value) = value {
            write(file, &value.to_string())?;
        }
    }
    Ok(())
}
