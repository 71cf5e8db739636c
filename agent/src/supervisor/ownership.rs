//! Gives the sandbox and the volumes to the users that write to them. Nothing changes recursively, or for root.
//!
//! Source: the isolators `filesystem/linux` and `volume/sandbox_path` of Mesos.

use std::path::Path;

use crate::beneath::{self, Leaf};
use crate::spec::{ProcessSpec, VolumeSource};
use crate::user::Identity;

fn chown(path: &Path, owner: &Identity) -> Result<(), String> {
    std::os::unix::fs::chown(path, Some(owner.uid), Some(owner.gid))
        .map_err(|error| format!("cannot chown {} to uid {}: {error}", path.display(), owner.uid))
}

pub(super) fn give_to_task(spec: &ProcessSpec, user: &Identity) -> Result<(), String> {
    let volumes = spec
        .links
        .iter()
        .map(|(_, volume)| volume)
        .filter(|it| spec.may_take_over(it));
    volumes.chain([&spec.sandbox]).try_for_each(|path| chown(path, user))
}

/// A default executor has no process, so its first members do this for it.
pub(super) fn give_to_executor(spec: &ProcessSpec, user: &Identity, is_root: bool) -> Result<(), String> {
    let mut volumes = spec
        .ownership
        .executor_volumes
        .iter()
        .filter(|it| spec.may_take_over(it));
    volumes.try_for_each(|path| chown(path, user))?;
    // Root can write to these anyway, and a later member may not be root. An image may have another user.
    for volume in spec.volumes.iter().filter(|_| is_root && spec.container.is_none()) {
        if let VolumeSource::Directory {
            root,
            path,
            is_open: false,
        } = &volume.source
            && *root != spec.sandbox
        {
            beneath::make(root, path, Leaf::Directory, Some(user))?;
        }
    }
    Ok(())
}
