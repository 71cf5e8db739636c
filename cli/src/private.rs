//! Files and directories that hold state or secrets: only their owner has access, whatever the umask.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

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
