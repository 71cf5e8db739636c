//! Directories that look like the host's, but where only one process sees what is made in them.
//!
//! An empty file system in memory, with every entry of the original mounted on its namesake: what is in these stays the
//! host's. Only entries that are made later in the original directory itself are not seen.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::readlinkat;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::unistd::pivot_root;

use super::{NONE, SCRATCH_BYTES_MAX, bind, mount_memory, move_mount, open_path, take_after};
use crate::beneath::{self, path_of};

/// Most entries of a directory that are mounted one by one; the kernel bounds the mounts of a namespace.
const ENTRIES_MAX: usize = 4_096;

/// Puts a mirror of an open directory over it, built at `stage`; answers its device.
pub(super) fn replace(directory: &OwnedFd, stage: &Path) -> Result<u64, String> {
    fs::create_dir(stage).map_err(|error| format!("cannot create {}: {error}", stage.display()))?;
    mount_memory(stage, SCRATCH_BYTES_MAX)?;
    fill(directory, stage)?;
    let device = fs::metadata(stage).map_err(|error| error.to_string())?.dev();
    move_mount(stage, &path_of(directory))?;
    Ok(device)
}

/// Makes a mirror of `/`, built at `stage`, the root of this namespace.
pub(super) fn replace_root(stage: &Path) -> Result<(), String> {
    mount_memory(stage, SCRATCH_BYTES_MAX)?;
    // The directory it is mounted in is mirrored too; it must not appear within itself.
    let change = |flags: MsFlags, path: &Path| {
        mount(NONE, path, NONE, flags, NONE).map_err(|error| format!("cannot prepare a new root: {error}"))
    };
    change(MsFlags::MS_UNBINDABLE, stage)?;
    fill(&open_path(Path::new("/"))?, stage)?;
    let name = ".former-root";
    fs::create_dir(stage.join(name))
        .map_err(|error| format!("cannot create a mount point for the old root: {error}"))?;
    pivot_root(stage, &stage.join(name)).map_err(|error| format!("cannot change the root: {error}"))?;
    std::env::set_current_dir("/").map_err(|error| format!("cannot enter the new root: {error}"))?;
    let former = Path::new("/").join(name);
    umount2(&former, MntFlags::MNT_DETACH).map_err(|error| format!("cannot unmount the old root: {error}"))?;
    fs::remove_dir(&former).map_err(|error| format!("cannot remove the old root's mount point: {error}"))?;
    change(MsFlags::MS_PRIVATE, Path::new("/"))
}

fn fill(directory: &OwnedFd, mirror: &Path) -> Result<(), String> {
    let original = &path_of(directory);
    let failed = |error: std::io::Error| format!("cannot mirror a directory: {error}");
    take_after(mirror, &fs::metadata(original).map_err(failed)?)?;
    for (count, entry) in fs::read_dir(original).map_err(failed)?.enumerate() {
        if count >= ENTRIES_MAX {
            return Err(format!(
                "its directory has more than {ENTRIES_MAX} entries, and may not be changed"
            ));
        }
        let name = entry.map_err(failed)?.file_name();
        // By its handle: a task may replace the entry by a link at any moment.
        let source = match beneath::entry(directory, &name) {
            Err(Errno::ENOENT) => continue,
            source => source.map_err(|error| failed(error.into()))?,
        };
        let target = mirror.join(&name);
        // The mount of a FUSE or network file system may not say what it is.
        match beneath::kind(&source).unwrap_or(nix::libc::S_IFDIR) {
            nix::libc::S_IFLNK => {
                let link = readlinkat(&source, "").map_err(|error| failed(error.into()))?;
                symlink(link, &target).map_err(failed)?;
                continue;
            }
            nix::libc::S_IFDIR => fs::create_dir(&target).map_err(failed)?,
            _ => drop(File::create_new(&target).map_err(failed)?),
        }
        if let Err(error) = bind(&path_of(&source), &target) {
            // It may have gone just now; what is there has to be seen.
            if original.join(&name).symlink_metadata().is_ok() {
                return Err(format!("'{}' of its directory: {error}", name.display()));
            }
            beneath::remove(&target).map_err(failed)?;
        }
    }
    Ok(())
}
