//! `/proc`, `/sys` and `/dev` of a container with an image.
//!
//! Source: Mesos `src/slave/containerizer/mesos/isolators/filesystem/linux.cpp`.

use std::fs::{self, File};
use std::path::Path;

use nix::mount::{MsFlags, mount};
use nix::unistd::geteuid;

use super::{SCRATCH_BYTES_MAX, bind, mount_memory, table};
use crate::beneath::{self, Leaf};

/// The parts of `/proc` that configure the host.
const READ_ONLY: [&str; 5] = ["bus", "fs", "irq", "sys", "sysrq-trigger"];

const DEVICES: [&str; 6] = ["full", "null", "random", "tty", "urandom", "zero"];

const DEVICE_LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
];

/// Mounts all three below `root`, which no other process can write to yet.
pub(super) fn mount_below(root: &Path) -> Result<(), String> {
    // This fails if the image has a symbolic link there.
    let directory = |name: &str| beneath::make(root, Path::new(name), Leaf::Directory, None).map(|_| root.join(name));
    mount_proc(&directory("proc")?).map_err(|error| format!("/proc: {error}"))?;
    // The host's, because runtimes such as the JVM read their limits from the cgroup mounts below it.
    bind_read_only(Path::new("/sys"), &directory("sys")?).map_err(|error| format!("/sys: {error}"))?;
    mount_dev(&directory("dev")?).map_err(|error| format!("/dev: {error}"))
}

fn mount_proc(at: &Path) -> Result<(), String> {
    if geteuid().is_root() {
        mount_new("proc", at, MsFlags::MS_NODEV | MsFlags::MS_NOEXEC, "")?;
    } else {
        // Only root gives a container a PID namespace.
        bind(Path::new("/proc"), at)?;
    }
    let mut paths = READ_ONLY.iter().map(|name| at.join(name)).filter(|path| path.exists());
    paths.try_for_each(|path| bind_read_only(&path, &path))
}

fn mount_dev(at: &Path) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("cannot populate it: {error}");
    mount_memory(at, SCRATCH_BYTES_MAX)?;
    // Bind mounts, because a user namespace cannot create device nodes.
    let add = |name: &str, source: &Path| {
        File::create_new(at.join(name)).map_err(failed)?;
        bind(source, &at.join(name))
    };
    for name in DEVICES {
        add(name, &Path::new("/dev").join(name))?;
    }
    // The task's terminal is in the host's `/dev/pts`. `ttyname` finds it under this name.
    let output = fs::read_link("/proc/self/fd/1").map_err(failed)?;
    if output.starts_with("/dev/pts") {
        add("console", &output)?;
    }
    for (name, target) in DEVICE_LINKS {
        std::os::unix::fs::symlink(target, at.join(name)).map_err(failed)?;
    }
    for (name, kind, flags, options) in [
        (
            "pts",
            "devpts",
            MsFlags::MS_NOEXEC,
            "newinstance,ptmxmode=0666,mode=0620",
        ),
        ("shm", "tmpfs", MsFlags::MS_NODEV, "mode=1777"),
    ] {
        fs::create_dir(at.join(name)).map_err(failed)?;
        mount_new(kind, &at.join(name), flags, options)?;
    }
    Ok(())
}

pub(super) fn mount_new(kind: &str, at: &Path, flags: MsFlags, options: &str) -> Result<(), String> {
    mount(Some(kind), at, Some(kind), flags | MsFlags::MS_NOSUID, Some(options))
        .map_err(|error| format!("cannot mount {kind}: {error}"))
}

fn bind_read_only(source: &Path, target: &Path) -> Result<(), String> {
    bind(source, target)?;
    table::make_reachable_read_only(target)
}
