//! Hides the sandboxes, volumes, temporary files and terminals of other tasks from a process that sees the host's files.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::mount::MsFlags;
use nix::sched::{CloneFlags, setns};
use nix::sys::stat::{Mode, fstat, umask};

use super::places::{Missing, Mounted};
use super::{View, bind, kernel, mount_memory, move_mount, open_path, separate};
use crate::beneath::{self, Leaf, Links, path_of};
use crate::containers::namespace;
use crate::spec::Privacy;
use crate::supervisor::init::Init;

const TEMPORARY: [(&str, &str); 2] = [("/tmp", "tmp"), ("/var/tmp", "var")];
/// Below a hidden directory: what it hides, for root alone. A bind mount cannot reach into another namespace.
const ORIGINAL: &str = ".agent/original";
/// A hidden directory holds only mount points.
const COVER_BYTES: usize = 4096;

impl View<'_> {
    /// Must follow the opening of the volumes' sources, which may be among what it hides.
    pub(super) fn hide(&mut self, privacy: &Privacy) -> Result<(), String> {
        let opened = |path: &PathBuf| open_path(path).map(|handle| (path.clone(), handle));
        // One that cannot be created is on a broken disk, and has nothing to hide.
        let present = privacy.hidden.iter().filter(|it| fs::create_dir_all(it).is_ok());
        let hidden = present.map(opened).collect::<Result<Vec<_>, _>>()?;
        let own = privacy.own.iter().map(opened).collect::<Result<Vec<_>, _>>()?;
        if let Some(stored) = &privacy.temporary {
            self.replace_temporary(stored)?;
        }
        for (path, original) in hidden {
            // Put together elsewhere, because a copy of the original would otherwise include its cover.
            let stage = self.scratch.join("cover");
            let create = |path: &Path| {
                let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
                created.map_err(|error| format!("cannot create {}: {error}", path.display()))
            };
            create(&stage).and_then(|()| mount_memory(&stage, COVER_BYTES))?;
            if privacy.gets_more {
                create(&stage.join(ORIGINAL)).and_then(|()| bind(&path_of(&original), &stage.join(ORIGINAL)))?;
            }
            move_mount(&stage, &path_of(&mount_point(&path)?))?;
        }
        for (path, handle) in own {
            bind(&path_of(&handle), &path_of(&mount_point(&path)?))?;
        }
        hide_terminals_and_queues()
    }

    fn replace_temporary(&mut self, stored: &Path) -> Result<(), String> {
        let failed = |error: std::io::Error| format!("cannot prepare the task's own /tmp: {error}");
        let scratch = open_path(&self.scratch)?;
        let mut replaced = Vec::new();
        for (path, name) in TEMPORARY.into_iter().filter(|(path, _)| Path::new(path).is_dir()) {
            let own = stored.join(name);
            fs::create_dir_all(&own)
                .and_then(|()| fs::set_permissions(&own, Permissions::from_mode(0o1777)))
                .map_err(failed)?;
            let path = Path::new(path).canonicalize().map_err(failed)?;
            replaced.push((published_in(&path).map_err(failed)?, path, open_path(&own)?));
        }
        replaced.dedup_by(|one, other| one.1 == other.1);
        for (published, path, own) in replaced {
            bind(&path_of(&own), &path)?;
            for (path, handle) in published {
                // Root may remove its directory at any moment.
                let is_present = || fs::metadata(path_of(&handle)).is_ok_and(|it| it.nlink() > 0);
                let bound = bind(&path_of(&handle), &path_of(&mount_point(&path)?));
                bound.or_else(|error| if is_present() { Err(error) } else { Ok(()) })?;
            }
            self.mounted.push(Mounted::new(path, &own, Missing::Make)?);
        }
        // The work directory may be a temporary one.
        match self.scratch.exists() {
            true => Ok(()),
            false => bind(&path_of(&scratch), &path_of(&mount_point(&self.scratch)?)),
        }
    }
}

/// The directories that root has made for all users, such as `.X11-unix`. No task of another user can create one.
fn published_in(directory: &Path) -> std::io::Result<Vec<(PathBuf, OwnedFd)>> {
    let (parent, mut published) = (OwnedFd::from(File::open(directory)?), Vec::new());
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // What cannot be opened has just been removed.
        if entry.file_type().is_ok_and(|it| it.is_dir())
            && let Ok(handle) = beneath::entry(&parent, &entry.file_name())
            && fstat(&handle).is_ok_and(|it| it.st_uid == 0 && it.st_mode & 0o170_001 == 0o040_001)
        {
            published.push((entry.path(), handle));
        }
    }
    Ok(published)
}

/// The members of a task group share their `/tmp`, so another one may have put a link into the way.
fn mount_point(path: &Path) -> Result<OwnedFd, String> {
    let found = beneath::resolve(Path::new("/"), path, Links::Owned);
    let found = found.map_err(|error| format!("cannot open {}: {error}", path.display()))?;
    beneath::make_in(found.handle, &found.missing, Leaf::Directory, None)
}

/// Tasks of the same user could open each other's terminals and message queues by their names.
fn hide_terminals_and_queues() -> Result<(), String> {
    let device = |path: &str| fs::metadata(path).ok().map(|it| it.dev());
    let mounts = [
        ("devpts", "/dev/pts", "newinstance,ptmxmode=0666,mode=0620"),
        ("mqueue", "/dev/mqueue", ""),
    ];
    let mut mounted = mounts
        .into_iter()
        .filter(|(_, path, _)| device(path).is_some() && device(path) != device("/dev"));
    mounted.try_for_each(|(kind, path, options)| kernel::mount_new(kind, Path::new(path), MsFlags::MS_NOEXEC, options))
}

/// Shows volumes to a running executor, and hides others from it again. Does nothing if it has exited.
pub(crate) fn change_volumes(pid: i32, privacy: &Privacy, shown: &[&Path], hidden: &[&Path]) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("cannot enter the mount namespace of the executor: {error}");
    let namespace = |name: &str| File::open(format!("/proc/{pid}/ns/{name}"));
    let (files, users) = match namespace("mnt").and_then(|files| Ok((files, namespace("user")?.metadata()?))) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened.map_err(failed)?,
    };
    // There it could have rearranged the paths that root is about to use.
    if users.ino() != fs::metadata("/proc/self/ns/user").map_err(failed)?.ino() {
        return Err("cannot mount a volume for an executor that has entered a user namespace".to_owned());
    }
    namespace::unshared(CloneFlags::CLONE_FS, || {
        setns(files, CloneFlags::CLONE_NEWNS).map_err(|error| failed(error.into()))?;
        // Only for this thread. Whatever the agent's mask is, the executor has to pass the new directories.
        umask(Mode::S_IWGRP | Mode::S_IWOTH);
        hidden.iter().try_for_each(|volume| namespace::unmount(volume))?;
        for volume in shown {
            let mut roots = privacy.hidden.iter();
            let original = roots.find_map(|root| Some(root.join(ORIGINAL).join(volume.strip_prefix(root).ok()?)));
            let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
            if let Some(original) = original.filter(|it| identity(it) != identity(volume)) {
                fs::create_dir_all(volume).map_err(failed)?;
                bind(&original, volume)?;
            }
        }
        Ok(())
    })
}

/// Errors: why root cannot give a task its own namespaces here, as in a container without `CAP_SYS_ADMIN`.
pub(crate) fn probe(directory: &Path) -> Result<(), String> {
    let flags = CloneFlags::CLONE_FS | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWPID;
    namespace::unshared(flags, || {
        separate().and_then(|()| Init::start_shell(Some(directory)).map(drop))
    })
}
