//! The only way in which the agent and its supervisors use a path that a task or an image controls.
//!
//! Every step is taken from the handle of the directory before it, and the kernel never follows a symbolic link: links are read and
//! checked here. Handles are `O_PATH`, so that no device or named pipe is opened, and what was checked is what is used
//! ([`path_of`]). `openat2` is not used: kernels before 5.6 lack it, and it neither applies [`Links::Owned`] nor says how much of a
//! path exists.

mod make;
#[cfg(test)]
mod tests;

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat, readlinkat};
use nix::libc::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG, S_IROTH, S_IWOTH};
use nix::sys::stat::{FileStat, Mode, fstat};
use nix::unistd::{UnlinkatFlags, geteuid, unlinkat};

pub(crate) use self::make::{Leaf, append, make, make_in};

/// Symbolic links in one path, as in Linux.
const LINKS_MAX: u32 = 40;

const HANDLE: OFlag = OFlag::O_PATH.union(OFlag::O_CLOEXEC);

/// Which symbolic links are followed. None may lead out of the root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Links {
    Never,
    All,
    /// Those of root, and those that lead to something of their own owner, who gains nothing by them.
    Owned,
}

/// The longest part of a path that exists.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) handle: OwnedFd,
    /// Where it is; without links below the root.
    pub(crate) path: PathBuf,
    /// The rest of the path; empty if all of it exists.
    pub(crate) missing: PathBuf,
    stat: FileStat,
    /// The directories above it, from the root on.
    parents: Vec<FileStat>,
}

/// Resolves `path` below `root`, which is trusted. An absolute path or link has to begin with `root`.
///
/// Errors: a link that `links` does not allow, or a way out of `root`.
pub(crate) fn resolve(root: &Path, path: &Path, links: Links) -> io::Result<Found> {
    let mut walk = Walk {
        root,
        links,
        followed: 0,
        at: Found::root(root)?,
    };
    walk.at.missing = walk.descend(path)?;
    Ok(walk.at)
}

impl Found {
    fn root(root: &Path) -> io::Result<Self> {
        let handle = open(root, HANDLE | OFlag::O_DIRECTORY, Mode::empty())?;
        Ok(Found {
            stat: fstat(&handle)?,
            handle,
            path: root.to_owned(),
            missing: PathBuf::new(),
            parents: Vec::new(),
        })
    }

    /// Whether the whole path exists.
    pub(crate) fn exists(&self) -> bool {
        self.missing.as_os_str().is_empty()
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.stat.st_mode & S_IFMT == S_IFDIR
    }

    /// Whether this is a regular file.
    pub(crate) fn is_file(&self) -> bool {
        self.stat.st_mode & S_IFMT == S_IFREG
    }

    /// Whether this may be a hard link to a private file of another user, which `fs.protected_hardlinks=0` lets anybody make.
    pub(crate) fn is_foreign_hard_link(&self) -> bool {
        let is_owners = |parent: &FileStat| parent.st_uid == self.stat.st_uid && parent.st_mode & S_IWOTH == 0;
        self.is_file()
            && self.stat.st_nlink > 1
            && self.stat.st_mode & S_IROTH == 0
            && !self.parents.last().is_some_and(is_owners)
    }

    /// Errors: `NotFound` unless the whole path exists.
    pub(crate) fn existing(self) -> io::Result<Self> {
        self.exists().then_some(self).ok_or_else(|| Errno::ENOENT.into())
    }

    /// Opens a regular file for reading.
    pub(crate) fn read(self) -> io::Result<File> {
        let found = self.existing()?;
        if !found.is_file() {
            return Err(io::Error::other(format!("{} is not a file", found.path.display())));
        }
        // A lease of its owner must not block the caller.
        File::options()
            .read(true)
            .custom_flags(OFlag::O_NONBLOCK.bits())
            .open(path_of(&found.handle))
    }
}

struct Walk<'a> {
    root: &'a Path,
    links: Links,
    followed: u32,
    at: Found,
}

impl Walk<'_> {
    /// Goes along `path` as far as it exists, and returns the rest.
    fn descend(&mut self, mut path: &Path) -> io::Result<PathBuf> {
        if path.is_absolute() {
            path = path.strip_prefix(self.root).map_err(|_| self.escape())?;
            self.at = Found::root(self.root)?;
        }
        let mut parts = path.components();
        while let Some(part) = parts.next() {
            let missing = match part {
                _ if !self.at.is_directory() => PathBuf::from(part.as_os_str()),
                Component::Normal(name) => self.enter(name)?,
                Component::ParentDir => self.leave().map(|()| PathBuf::new())?,
                _ => continue,
            };
            if !missing.as_os_str().is_empty() {
                return Ok(missing.components().chain(parts).collect());
            }
        }
        Ok(PathBuf::new())
    }

    fn enter(&mut self, name: &OsStr) -> io::Result<PathBuf> {
        let handle = match entry(&self.at.handle, name) {
            Err(Errno::ENOENT) => return Ok(name.into()),
            handle => handle?,
        };
        let stat = fstat(&handle)?;
        if stat.st_mode & S_IFMT != S_IFLNK {
            self.at.parents.push(std::mem::replace(&mut self.at.stat, stat));
            self.at.handle = handle;
            self.at.path.push(name);
            return Ok(PathBuf::new());
        }
        let link = self.at.path.join(name);
        let rejected = |why: &str| io::Error::other(format!("'{}' is a symbolic link{why}", link.display()));
        if self.links == Links::Never {
            return Err(rejected(""));
        }
        self.followed += 1;
        if self.followed > LINKS_MAX {
            return Err(Errno::ELOOP.into());
        }
        let missing = self.descend(Path::new(&readlinkat(&handle, "")?))?;
        let owner = stat.st_uid;
        // An agent that is not root has no more rights than its tasks.
        if self.links == Links::Owned && geteuid().is_root() && owner != 0 && owner != self.at.stat.st_uid {
            return Err(rejected(&format!(" of uid {owner} to a file of another user")));
        }
        Ok(missing)
    }

    fn leave(&mut self) -> io::Result<()> {
        match self.at.parents.pop() {
            Some(parent) => {
                self.at.handle = ascend(&self.at.handle, &parent)?;
                self.at.stat = parent;
                self.at.path.pop();
                Ok(())
            }
            None if self.root == Path::new("/") => Ok(()),
            None => Err(self.escape()),
        }
    }

    fn escape(&self) -> io::Error {
        io::Error::other(format!("the path escapes {}", self.root.display()))
    }
}

/// The handle of an entry of a directory; of a symbolic link, that of the link itself.
pub(crate) fn entry(directory: &OwnedFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    let flags = HANDLE | OFlag::O_NOFOLLOW;
    // Only a lookup that asks for a directory triggers an automount.
    match openat(directory, name, flags | OFlag::O_DIRECTORY, Mode::empty()) {
        Err(Errno::ENOTDIR) => openat(directory, name, flags, Mode::empty()),
        opened => opened,
    }
}

/// Goes back to the directory from which this one was entered. Keeping its handle instead would cost one for each level.
fn ascend(directory: &OwnedFd, expected: &FileStat) -> io::Result<OwnedFd> {
    let parent = openat(directory, "..", HANDLE, Mode::empty())?;
    if !is_same(&fstat(&parent)?, expected) {
        return Err(io::Error::other("a directory was moved while it was in use"));
    }
    Ok(parent)
}

/// Whether both are of one file.
pub(crate) fn is_same(one: &FileStat, other: &FileStat) -> bool {
    (one.st_dev, one.st_ino) == (other.st_dev, other.st_ino)
}

/// The type bits of the mode of what is open.
pub(crate) fn kind(handle: impl AsFd) -> Result<u32, Errno> {
    Ok(fstat(handle)?.st_mode & S_IFMT)
}

/// A path to exactly what is open, however names have changed since.
pub(crate) fn path_of(handle: &impl AsRawFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()))
}

/// Removes `path` with everything in it, if it is there. The directories above it are trusted.
///
/// The standard library's removal takes a stack frame and a file descriptor for each level, and a task chooses the depth.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::EINVAL)?;
    match Found::root(parent).and_then(|parent| remove_in(&parent.handle, name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// [`remove`] for an entry of an open directory.
pub(crate) fn remove_in(directory: &OwnedFd, name: &OsStr) -> io::Result<()> {
    if Path::new(name).file_name() != Some(name) {
        return Err(io::Error::other(format!("'{}' is not a file name", name.display())));
    }
    let (mut directory, mut names) = (directory.try_clone()?, vec![name.to_owned()]);
    // For each level above: the directory, the name that was entered, and the names that are left.
    let mut levels: Vec<(FileStat, OsString, Vec<OsString>)> = Vec::new();
    loop {
        let Some(name) = names.pop() else {
            let Some((parent, name, left)) = levels.pop() else {
                return Ok(());
            };
            (directory, names) = (ascend(&directory, &parent)?, left);
            unlinkat(&directory, name.as_os_str(), UnlinkatFlags::RemoveDir)?;
            continue;
        };
        match unlinkat(&directory, name.as_os_str(), UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => {}
            Err(Errno::EISDIR) => {
                let below = open_directory(&directory, &name)?;
                levels.push((fstat(&directory)?, name, names));
                names = names_in(&below)?;
                directory = below;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// The names in an open directory.
pub(crate) fn names_in(directory: &OwnedFd) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(path_of(directory))?;
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

fn open_directory(parent: &OwnedFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(parent, name, flags, Mode::empty())
}
