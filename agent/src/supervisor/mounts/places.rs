//! Finds the mount point of a volume, and creates it where that changes nothing on the host but the task's own directories.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::sys::stat::{FileStat, fstat};

use super::table::mount_id;
use super::{View, mirror};
use crate::beneath::{self, Found, Leaf, Links};

/// How a mount point comes to be where there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    /// It is made there.
    Make,
    /// It is made in a mirror of the directory.
    Mirror,
    /// Not at all: a mirror would hide what others write there later, and the directory is the host's.
    Refuse,
}

/// A volume or the sandbox, and what may be done about a directory that is missing in it.
pub(super) struct Mounted {
    path: PathBuf,
    source: FileStat,
    missing: Missing,
}

impl Mounted {
    pub(super) fn new(path: PathBuf, source: &OwnedFd, missing: Missing) -> Result<Self, String> {
        let source = stat(source)?;
        Ok(Mounted { path, source, missing })
    }

    /// Whether a directory below its path really is in it: later volumes cover paths, and tasks rename them.
    fn contains(&self, directory: &OwnedFd) -> Result<bool, String> {
        let top = resolve(&self.path, Links::Never)?.handle;
        Ok(beneath::is_same(&stat(&top)?, &self.source) && mount_id(&top)? == mount_id(directory)?)
    }
}

impl View<'_> {
    /// [`View::place`] for a volume, which must not cover the paths by which the remaining ones are mounted.
    pub(super) fn mount_point(&mut self, container_path: &Path, leaf: Leaf) -> Result<(OwnedFd, PathBuf), String> {
        let (place, path) = self.place(container_path, leaf)?;
        if self.hidden().starts_with(&path) || path == Path::new("/proc") {
            return Err(reserved(&path));
        }
        Ok((place, path))
    }

    /// Opens a path of the container, which is created if it is missing, and returns its real path.
    pub(super) fn place(&mut self, container_path: &Path, leaf: Leaf) -> Result<(OwnedFd, PathBuf), String> {
        let found = match self.sandbox.join(container_path).strip_prefix(&self.sandbox) {
            Ok(inside) => resolve(&self.real_sandbox.join(inside), Links::Never),
            // The links of an image mean its own files.
            Err(_) if self.former_root.is_some() => resolve(container_path, Links::All),
            Err(_) => resolve(container_path, Links::Owned),
        }?;
        if found.path.starts_with(self.hidden()) || is_of_process(&found.path) {
            return Err(reserved(&found.path));
        }
        match (found.exists(), found.is_directory(), leaf) {
            (true, true, Leaf::File) => Err("a file cannot be mounted over a directory".into()),
            (true, false, Leaf::Directory | Leaf::OpenDirectory) => {
                Err("a directory cannot be mounted over a file".into())
            }
            (true, ..) => Ok((found.handle, found.path)),
            (false, false, _) => Err(format!("'{}' is not a directory", found.path.display())),
            (false, true, _) => {
                let parent = self.parent_of_missing(found.handle, &found.path)?;
                Ok((
                    self.create(parent, &found.missing, leaf)?,
                    found.path.join(found.missing),
                ))
            }
        }
    }

    /// Creates `missing` without leaving the mount of `parent`: a task may rename another volume into its way.
    fn create(&self, mut parent: OwnedFd, missing: &Path, leaf: Leaf) -> Result<OwnedFd, String> {
        let mount = mount_id(&parent)?;
        let mut names = missing.iter().peekable();
        while let Some(name) = names.next() {
            let leaf = if names.peek().is_some() { Leaf::Directory } else { leaf };
            parent = beneath::make_in(parent, Path::new(name), leaf, self.owner)?;
            if mount_id(&parent)? != mount {
                return Err(format!("'{}' is now on a different mount", name.display()));
            }
        }
        Ok(parent)
    }

    /// Returns a directory in which a mount point may be made, which is a mirror of it where the host's must not change.
    fn parent_of_missing(&mut self, directory: OwnedFd, path: &Path) -> Result<OwnedFd, String> {
        match self.missing_in(&directory, path)? {
            Missing::Make => return Ok(directory),
            Missing::Refuse => {
                return Err(format!(
                    "'{}' belongs to the host, which has no such mount point there",
                    path.display()
                ));
            }
            Missing::Mirror => {}
        }
        let stage = self.scratch.join(format!("mirror-{}", self.own_devices.len()));
        self.own_devices.push(mirror::replace(&directory, &stage)?);
        let mirrored = resolve(path, Links::Never)?;
        if mirrored.exists() && self.own_devices.last() == Some(&stat(&mirrored.handle)?.st_dev) {
            return Ok(mirrored.handle);
        }
        // The path leads elsewhere now, or is `/` itself.
        Err(format!(
            "the host has no such mount point, and '{}' cannot be mirrored",
            path.display()
        ))
    }

    fn missing_in(&self, directory: &OwnedFd, path: &Path) -> Result<Missing, String> {
        if self.own_devices.contains(&stat(directory)?.st_dev) {
            return Ok(Missing::Make);
        }
        let above = self.mounted.iter().filter(|mounted| path.starts_with(&mounted.path));
        Ok(match above.max_by_key(|mounted| mounted.path.components().count()) {
            None => Missing::Mirror,
            Some(nearest) if nearest.missing == Missing::Make && !nearest.contains(directory)? => Missing::Refuse,
            Some(nearest) => nearest.missing,
        })
    }
}

fn resolve(path: &Path, links: Links) -> Result<Found, String> {
    beneath::resolve(Path::new("/"), path, links).map_err(|error| format!("cannot open '{}': {error}", path.display()))
}

fn stat(handle: &OwnedFd) -> Result<FileStat, String> {
    fstat(handle).map_err(|error| format!("cannot inspect an open file: {error}"))
}

/// Whether a path is in `/proc/[pid]`, through which handles are used.
fn is_of_process(path: &Path) -> bool {
    let first = path
        .strip_prefix("/proc")
        .ok()
        .and_then(|rest| rest.iter().next()?.to_str());
    first.is_some_and(|name| name.parse::<u32>().is_ok())
}

fn reserved(path: &Path) -> String {
    format!("'{}' is reserved for the agent", path.display())
}
