//! Namespaces and mounts that outlive the process that creates them.

use std::fs::{self, File};
use std::path::Path;

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::statfs::{NSFS_MAGIC, statfs};

use super::cannot;

pub(super) const NONE: Option<&str> = None;

/// Runs `work` on a thread that has unshared `flags`.
pub(crate) fn unshared<T: Send>(
    flags: CloneFlags,
    work: impl FnOnce() -> Result<T, String> + Send,
) -> Result<T, String> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            unshare(flags).map_err(|error| format!("cannot create a namespace, which needs root: {error}"))?;
            work()
        });
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Creates a namespace, whose name in `/proc` is `kind`, and mounts it at `path`.
pub(super) fn create(flag: CloneFlags, kind: &str, path: &Path) -> Result<(), String> {
    File::create(path).map_err(cannot("create", path))?;
    unshared(flag, || bind(&Path::new("/proc/thread-self/ns").join(kind), path))
}

/// False after a reboot, which leaves only the mount point.
pub(super) fn exists(path: &Path) -> bool {
    statfs(path).is_ok_and(|found| found.filesystem_type() == NSFS_MAGIC)
}

pub(super) fn bind(source: &Path, target: &Path) -> Result<(), String> {
    mount(Some(source), target, NONE, MsFlags::MS_BIND, NONE).map_err(cannot("mount", target))
}

pub(super) fn mount_tmpfs(path: &Path, options: &str) -> Result<(), String> {
    fs::create_dir_all(path).map_err(cannot("create", path))?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("tmpfs"), path, Some("tmpfs"), flags, Some(options)).map_err(cannot("mount", path))
}

/// Unmounts `path` and everything below it, if it is mounted.
pub(crate) fn unmount(path: &Path) -> Result<(), String> {
    match umount2(path, MntFlags::MNT_DETACH) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        // Then it could not be mounted either.
        Err(Errno::EPERM) if !nix::unistd::geteuid().is_root() => Ok(()),
        Err(error) => Err(cannot("unmount", path)(error)),
    }
}
