//! The IPC namespace and `/dev/shm` that the containers of a task group share.

use std::path::Path;

use nix::sched::CloneFlags;

use super::lease::{self, Lease};
use super::namespace;

/// The directory of these leases.
pub(super) const LEASES: &str = "ipc";
pub(super) const NAMESPACE: &str = "namespace";
pub(super) const SHM: &str = "shm";

pub(super) fn join(state: &Path, group: &str, shm_bytes: u64) -> Result<Lease, String> {
    let lease = Lease::acquire(state.join(LEASES).join(group))?;
    let _setup = lease::lock(&lease.path("setup"))?;
    if !namespace::exists(&lease.path(NAMESPACE)) {
        // Another member may have crashed halfway.
        remove(&lease)?;
        namespace::mount_tmpfs(&lease.path(SHM), &format!("mode=1777,size={shm_bytes}"))?;
        namespace::create(CloneFlags::CLONE_NEWIPC, "ipc", &lease.path(NAMESPACE))?;
    }
    Ok(lease)
}

pub(super) fn remove(lease: &Lease) -> Result<(), String> {
    namespace::unmount(&lease.path(NAMESPACE))?;
    namespace::unmount(&lease.path(SHM))
}
