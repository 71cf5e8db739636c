//! Creates files and directories below a directory that others may write to.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Component, Path};
use std::sync::atomic::{AtomicU32, Ordering};

use nix::errno::Errno;
use nix::fcntl::{OFlag, RenameFlags, openat, renameat2};
use nix::sys::stat::{Mode, fchmod, mkdirat};
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, unlinkat};

use super::{Found, Links, entry, kind, names_in, open_directory, path_of, remove_in, resolve};
use crate::user::Identity;

/// Mode of what is made for one user.
const OWN_MODE: Mode = Mode::from_bits_truncate(0o755);

/// Mode of a directory that containers of several users share.
const OPEN_MODE: Mode = Mode::from_bits_truncate(0o777);

/// Number for the next temporary name.
static TEMPORARY: AtomicU32 = AtomicU32::new(0);

/// What the last part of a path is to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leaf {
    /// A directory.
    Directory,
    /// A directory into which every user may write, if it is made here.
    OpenDirectory,
    /// A file; it is made empty.
    File,
}

/// Opens `path` below `root`; what is missing of it is made, and given to `owner`.
///
/// Errors: a sentence that names the part which is a link, or something else than asked for.
pub(crate) fn make(root: &Path, path: &Path, leaf: Leaf, owner: Option<&Identity>) -> Result<OwnedFd, String> {
    let directory = Found::root(root).map_err(|error| format!("cannot open {}: {error}", root.display()))?;
    make_in(directory.handle, path, leaf, owner).map_err(|error| format!("{error} below {}", root.display()))
}

/// [`make`] below an open directory.
pub(crate) fn make_in(root: OwnedFd, path: &Path, leaf: Leaf, owner: Option<&Identity>) -> Result<OwnedFd, String> {
    let mut names = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => names.push(name),
            Component::CurDir => {}
            _ => return Err(format!("'{}' is not a path inside the directory", path.display())),
        }
    }
    let mut directory = root;
    let Some((last, between)) = names.split_last() else {
        return Ok(directory);
    };
    let failed = |name: &OsStr, error: Errno| match error {
        Errno::ELOOP | Errno::ENOTDIR => {
            format!(
                "'{}' in '{}' is a symbolic link or not a directory",
                name.display(),
                path.display()
            )
        }
        error => format!("cannot create '{}' of '{}': {error}", name.display(), path.display()),
    };
    for name in between {
        directory = make_directory(&directory, name, OWN_MODE, owner).map_err(|error| failed(name, error))?;
    }
    match leaf {
        Leaf::Directory => make_directory(&directory, last, OWN_MODE, owner),
        Leaf::OpenDirectory => make_directory(&directory, last, OPEN_MODE, owner),
        Leaf::File => make_file(&directory, last, owner),
    }
    .map_err(|error| failed(last, error))
}

/// Opens the file `name` of `root` for output of `owner`. Anything of that name is replaced unless it is, or leads within `root` to, a
/// regular file of `owner`.
pub(crate) fn append(root: &Path, name: &str, owner: Option<&Identity>) -> io::Result<File> {
    if let Ok(found) = resolve(root, Path::new(name), Links::All) {
        let is_own = owner.map_or(found.stat.st_nlink == 1, |owner| owner.uid == found.stat.st_uid);
        if found.exists() && found.is_file() && is_own {
            return File::options().append(true).open(path_of(&found.handle));
        }
        if found.is_directory() && found.missing.file_name() == Some(found.missing.as_os_str()) {
            return Ok(create_file(&found.handle, found.missing.as_os_str(), owner)?.into());
        }
    }
    let (root, name) = (Found::root(root)?.handle, OsStr::new(name));
    remove_in(&root, name)?;
    Ok(create_file(&root, name, owner)?.into())
}

/// Opens a directory, which appears with its owner and mode if it is new: somebody else may be about to use it.
fn make_directory(parent: &OwnedFd, name: &OsStr, mode: Mode, owner: Option<&Identity>) -> Result<OwnedFd, Errno> {
    match open_directory(parent, name) {
        Err(Errno::ENOENT) => {}
        opened => return opened,
    }
    let temporary = loop {
        let number = TEMPORARY.fetch_add(1, Ordering::Relaxed);
        let temporary = OsString::from(format!(".{}-{number}~", std::process::id()));
        match mkdirat(parent, temporary.as_os_str(), OWN_MODE) {
            Ok(()) => break temporary,
            // Left behind by a former process of this id.
            Err(Errno::EEXIST) => {}
            Err(error) => return Err(error),
        }
    };
    let made = open_directory(parent, &temporary)?;
    // The owner of `parent` may have renamed a directory of somebody else to that name.
    if !names_in(&made).is_ok_and(|names| names.is_empty()) {
        return Err(Errno::ENOTEMPTY);
    }
    let prepared = give(&made, owner).and_then(|()| fchmod(&made, mode));
    let placed = prepared.and_then(|()| {
        renameat2(
            parent,
            temporary.as_os_str(),
            parent,
            name,
            RenameFlags::RENAME_NOREPLACE,
        )
    });
    match placed {
        Ok(()) => Ok(made),
        Err(error) => {
            unlinkat(parent, temporary.as_os_str(), UnlinkatFlags::RemoveDir)?;
            // Another container of the group was faster.
            if error == Errno::EEXIST {
                open_directory(parent, name)
            } else {
                Err(error)
            }
        }
    }
}

fn make_file(parent: &OwnedFd, name: &OsStr, owner: Option<&Identity>) -> Result<OwnedFd, Errno> {
    let found = match create_file(parent, name, owner) {
        Err(Errno::EEXIST) => entry(parent, name)?,
        created => return created,
    };
    match kind(&found)? {
        nix::libc::S_IFDIR => Err(Errno::EISDIR),
        nix::libc::S_IFLNK => Err(Errno::ELOOP),
        _ => Ok(found),
    }
}

/// Only a new file changes its owner: one that exists may be a hard link to any other.
fn create_file(parent: &OwnedFd, name: &OsStr, owner: Option<&Identity>) -> Result<OwnedFd, Errno> {
    let new = OFlag::O_WRONLY | OFlag::O_APPEND | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
    let created = openat(parent, name, new, Mode::from_bits_truncate(0o644))?;
    give(&created, owner).map(|()| created)
}

fn give(open: &OwnedFd, owner: Option<&Identity>) -> Result<(), Errno> {
    match owner {
        Some(owner) => fchown(open, Some(Uid::from_raw(owner.uid)), Some(Gid::from_raw(owner.gid))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn what_is_missing_is_made_and_found_again() {
        let root = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            make(root.path(), Path::new("a/b"), Leaf::OpenDirectory, None).unwrap();
            make(root.path(), Path::new("a/./c/file"), Leaf::File, None).unwrap();
        }
        let mode = |name: &str| root.path().join(name).metadata().unwrap().mode() & 0o7777;
        assert_eq!((mode("a"), mode("a/b")), (0o755, 0o777));
        assert!(root.path().join("a/c/file").is_file());
        let names: Vec<_> = std::fs::read_dir(root.path().join("a")).unwrap().collect();
        assert_eq!(names.len(), 2, "nothing temporary is left: {names:?}");
    }

    #[test]
    fn neither_links_nor_dots_lead_out() {
        let root = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        symlink(outside.path(), root.path().join("link")).unwrap();
        std::fs::write(root.path().join("file"), "").unwrap();
        let refused = |path: &str, leaf: Leaf, reason: &str| {
            let error = make(root.path(), Path::new(path), leaf, None).unwrap_err();
            assert!(error.contains(reason), "{path}: {error}");
        };
        for leaf in [Leaf::Directory, Leaf::File] {
            refused("../x", leaf, "not a path inside");
            refused("/etc", leaf, "not a path inside");
            for path in ["link", "link/x", "file/x"] {
                refused(path, leaf, "is a symbolic link or not a directory");
            }
        }
        refused("file", Leaf::Directory, "is a symbolic link or not a directory");
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
    }

    #[test]
    fn several_make_the_same_directory_at_once() {
        let root = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for number in 0..50 {
                        let path = format!("d{number}/e");
                        make(root.path(), Path::new(&path), Leaf::OpenDirectory, None).unwrap();
                    }
                });
            }
        });
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 50);
    }
}
