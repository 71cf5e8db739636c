//! The IPC namespace and `/dev/shm` that the containers of a task group share.

use std::path::PathBuf;

use nix::sched::CloneFlags;

use super::lease::{self, Lease};
use super::namespace;

/// The directory of these leases.
pub(crate) const LEASES: &str = "ipc";
pub(crate) const NAMESPACE: &str = "namespace";
pub(crate) const SHM: &str = "shm";
/// The group's own `/tmp` and `/var/tmp`.
pub(crate) const TEMPORARY: &str = "temporary";

/// Without a size, `/dev/shm` may take half of the memory.
pub(crate) fn join(directory: PathBuf, shm_bytes: Option<u64>) -> Result<Lease, String> {
    let lease = Lease::acquire(directory)?;
    let _setup = lease::lock(&lease.path("setup"))?;
    if !namespace::exists(&lease.path(NAMESPACE)) {
        // Another member may have crashed halfway.
        remove(&lease)?;
        let size = shm_bytes.map_or_else(|| "50%".to_owned(), |bytes| bytes.to_string());
        namespace::mount_tmpfs(&lease.path(SHM), &format!("mode=1777,size={size}"))?;
        namespace::create(CloneFlags::CLONE_NEWIPC, "ipc", &lease.path(NAMESPACE))?;
    }
    Ok(lease)
}

pub(super) fn remove(lease: &Lease) -> Result<(), String> {
    let temporary = lease.path(TEMPORARY);
    crate::beneath::remove(&temporary).map_err(super::cannot("remove", &temporary))?;
    namespace::unmount(&lease.path(NAMESPACE))?;
    namespace::unmount(&lease.path(SHM))
}
