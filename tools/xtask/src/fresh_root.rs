//! A minimal installation of this host's distribution, which the tests of the packages boot as their servers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::{packages, shell};

/// What a server has before mesoraft comes. The second line is what the manual installs for Kubernetes: the servers are offline.
const PACKAGES: &str = "systemd,systemd-sysv,dbus,openssh-server,openssh-client,ca-certificates,man-db,\
                        containerd,curl,iproute2,iptables,kmod,nftables";

/// Builds it, unless it is there already.
pub(crate) fn build() -> Result<PathBuf> {
    let root = shell::target().join("fresh-root");
    // The program is linked against the libraries of this host.
    let host = fs::read_to_string("/etc/os-release")?;
    let suite = host.lines().find_map(|line| line.strip_prefix("VERSION_CODENAME="));
    let suite = suite.context("/etc/os-release names no release of Debian")?;
    bootstrap(&root, suite, PACKAGES)?;
    Ok(root)
}

/// Installs a Debian release into `root`, unless that is done. Returns a file that is written after each installation.
pub(crate) fn bootstrap(root: &Path, suite: &str, included: &str) -> Result<PathBuf> {
    packages::ensure(packages::SERVERS)?;
    let (stamp, wanted) = (root.with_extension("done"), format!("{suite} {included}"));
    if root.exists() && fs::read_to_string(&stamp).is_ok_and(|done| done == wanted) {
        return Ok(stamp);
    }
    fs::write(&stamp, "")?;
    shell::must(Command::new("rm").args(["-rf", "--one-file-system"]).arg(root))?;
    // In a mount namespace, so that an interrupted run leaves nothing mounted.
    let mut bootstrap = Command::new("unshare");
    bootstrap.args(["--mount", "mmdebstrap", "--variant=apt", "--dpkgopt=force-unsafe-io"]);
    shell::must(bootstrap.args(["--include", included, suite]).arg(root))?;
    fs::write(&stamp, wanted)?;
    Ok(stamp)
}
