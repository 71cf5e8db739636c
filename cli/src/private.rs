//! Files and directories that hold state or secrets: only their owner has access, whatever the umask.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use anyhow::Context;
use nix::sys::stat::{Mode, umask};
use tempfile::TempDir;

const DIRECTORY: u32 = 0o700;
const FILE: u32 = 0o600;

/// Options with which a missing file is created.
pub(crate) fn file() -> OpenOptions {
    let mut options = File::options();
    options.create(true).mode(FILE);
    options
}

/// Missing parents are created too.
pub(crate) fn create_directory(path: &Path) -> anyhow::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY)
        .create(path)
        .with_context(|| format!("cannot create {}", path.display()))
}

/// `None` if it does not exist.
pub(crate) fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text
            .map(Some)
            .with_context(|| format!("cannot read {}", path.display())),
    }
}

/// It need not exist.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

/// Replaces a file atomically and durably, unless it has this text. It keeps its mode and owner; a new one is private, and
/// belongs to the owner of its directory.
pub(crate) fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    if fs::read(path).is_ok_and(|present| present == text.as_bytes()) {
        return Ok(());
    }
    let write = || -> io::Result<()> {
        let directory = std::path::absolute(path)?.with_file_name("");
        let (mut file, former) = (
            tempfile::NamedTempFile::new_in(&directory)?,
            path.symlink_metadata().ok().filter(fs::Metadata::is_file),
        );
        file.write_all(text.as_bytes())?;
        former
            .iter()
            .try_for_each(|it| file.as_file().set_permissions(it.permissions()))?;
        if nix::unistd::geteuid().is_root() {
            let owner = former.map_or_else(|| directory.metadata(), Ok)?;
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        file.as_file().sync_all()?;
        file.persist(path)?;
        File::open(directory)?.sync_all()
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// A new directory in `parent`, which is removed when it is dropped.
pub(crate) fn temporary_directory(prefix: &str, parent: &Path) -> io::Result<TempDir> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(prefix).permissions(Permissions::from_mode(DIRECTORY));
    builder.tempdir_in(parent)
}

/// Makes everything private that this process creates from now on, also through libraries, and closes `directory` if an earlier
/// release has left it open.
pub(crate) fn keep_state_in(directory: &Path) {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
    let closed = fs::metadata(directory).and_then(|found| match found.permissions().mode() & 0o077 {
        0 => Ok(()),
        _ => fs::set_permissions(directory, Permissions::from_mode(DIRECTORY)),
    });
    // It may belong to another user, such as the volume of a container.
    if let Err(error) = closed
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %directory.display(), "cannot make the directory private; run chmod 700 on it");
    }
}
