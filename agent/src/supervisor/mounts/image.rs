//! The files of an image as the root of this namespace: shared below, with a layer of its own for what the process changes.

use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::unistd::{geteuid, pivot_root};

use crate::spec::RootSpec;

/// Where the host's files are until the namespace is complete.
const FORMER: &str = ".former-root";

/// Files of the host that a container gets, because it shares the host's network.
pub(super) const NETWORK_FILES: [&str; 3] = ["/etc/resolv.conf", "/etc/hosts", "/etc/hostname"];

/// Changes the root to that of an image; `at` is an empty directory that nobody else uses. Answers where the host's files are.
pub(super) fn enter(root: &RootSpec, at: &Path) -> Result<PathBuf, String> {
    let failed = |error: std::io::Error| format!("cannot prepare the files of the image: {error}");
    fs::create_dir(at).map_err(failed)?;
    let (upper, work) = (root.changes.join("upper"), root.changes.join("work"));
    for directory in [&upper, &work] {
        fs::create_dir_all(directory).map_err(failed)?;
    }
    let mut options = format!(
        "lowerdir={},upperdir={},workdir={}",
        root.lower.display(),
        upper.display(),
        work.display()
    );
    // These separate options and lower directories.
    if options.matches(',').count() > 2 || options.contains(':') {
        return Err(format!(
            "cannot mount an image below {}: ',' or ':' in its path",
            root.changes.display()
        ));
    }
    if !geteuid().is_root() {
        options.push_str(",userxattr");
    }
    mount(
        Some("overlay"),
        at,
        Some("overlay"),
        MsFlags::MS_NODEV,
        Some(options.as_str()),
    )
    .map_err(|error| format!("this host cannot mount an image: {error}"))?;
    super::kernel::mount_below(at)?;
    fs::create_dir(at.join(FORMER)).map_err(failed)?;
    pivot_root(at, &at.join(FORMER)).map_err(|error| format!("cannot change the root: {error}"))?;
    std::env::set_current_dir("/").map_err(failed)?;
    Ok(Path::new("/").join(FORMER))
}
