//! Prepares a machine for the pod network. The flannel add-on relies on the names in this file.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, symlink};
use std::path::Path;
use std::process::Command;

use flate2::read::GzDecoder;
use kubernetes_api::NodeRelease;

use super::remove;
use crate::kubelet_mode::node::at;
use crate::kubelet_mode::node::runtime::CniDirectories;
use crate::kubelet_mode::node::services::home;

/// A link to the runtime's configuration directory, so that one DaemonSet fits all machines.
const CONFIGURATIONS: &str = "cni-conf";
const CONFIGURATION: &str = "05-mesoraft.conflist";
/// Has a file for each plugin that a node has installed, with the checksum of its archive.
const RECEIPTS: &str = "cni-receipts";
const OVERLAY: &str = "flannel.1";

pub(super) fn prepare(directories: &CniDirectories, release: &NodeRelease) -> io::Result<()> {
    let (configurations, receipts, link) = (&directories.configurations, home(RECEIPTS), home(CONFIGURATIONS));
    let plugins = directories
        .plugins
        .first()
        .ok_or_else(|| io::Error::other("the runtime has no CNI bin_dir"))?;
    for (directory, mode) in [(plugins, 0o755), (configurations, 0o755), (&receipts, 0o700)] {
        DirBuilder::new()
            .recursive(true)
            .mode(mode)
            .create(directory)
            .map_err(at(directory))?;
    }
    let checksum = release.files.get(NodeRelease::CNI_PLUGINS).map_or("", String::as_str);
    File::open(NodeRelease::CNI_PLUGINS)
        .and_then(|archive| install(GzDecoder::new(archive), checksum, plugins, &receipts))
        .map_err(|error| {
            io::Error::other(format!(
                "cannot install the CNI plugins in {}: {error}",
                plugins.display()
            ))
        })?;
    // No pod may get an address of the previous node's subnet.
    remove(&configurations.join(CONFIGURATION))?;
    remove(&link)?;
    symlink(configurations, &link).map_err(at(&link))?;
    if !Path::new("/proc/sys/net/bridge").exists() {
        attempt("modprobe", &["br_netfilter"]);
    }
    Ok(())
}

/// Removes the routes to the nodes of another cluster.
pub(super) fn remove_overlay() {
    if Path::new("/proc/sys/net/ipv4/conf").join(OVERLAY).exists() {
        attempt("ip", &["link", "delete", OVERLAY]);
    }
}

/// For steps that not every pod network needs.
fn attempt(program: &str, arguments: &[&str]) {
    let path = format!(
        "{}:/usr/sbin:/sbin",
        std::env::var("PATH").unwrap_or_else(|_| "/usr/bin".to_owned())
    );
    match Command::new(program).args(arguments).env("PATH", path).status() {
        Ok(status) if status.success() => {}
        Ok(status) => tracing::warn!(program, ?arguments, %status, "a command failed"),
        Err(error) => tracing::warn!(program, %error, "cannot start a command"),
    }
}

/// Keeps the plugins that a package or an operator has installed.
fn install(archive: impl Read, checksum: &str, directory: &Path, receipts: &Path) -> io::Result<()> {
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let is_program = entry.header().entry_type().is_file() && entry.header().mode()? & 0o100 != 0;
        let path = entry.path()?.into_owned();
        let Some(name) = path.file_name().filter(|_| is_program) else {
            continue;
        };
        let (target, receipt) = (directory.join(name), receipts.join(name));
        if target.exists() && !fs::read_to_string(&receipt).is_ok_and(|installed| installed != checksum) {
            continue;
        }
        let partial = target.with_extension("partial");
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o755)
            .open(&partial)?;
        io::copy(&mut entry, &mut file)?;
        file.sync_all()?;
        fs::rename(partial, target)?;
        fs::write(receipt, checksum)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_plugins_are_upgraded_and_others_are_kept() {
        let (directory, receipts) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(directory.path().join("bridge"), "packaged").unwrap();
        for version in ["1", "2"] {
            let mut archive = tar::Builder::new(Vec::new());
            for (name, mode) in [("./bridge", 0o755), ("./ptp", 0o755), ("./LICENSE", 0o644)] {
                let mut header = tar::Header::new_gnu();
                header.set_mode(mode);
                header.set_size(1);
                archive.append_data(&mut header, name, version.as_bytes()).unwrap();
            }
            install(
                &archive.into_inner().unwrap()[..],
                version,
                directory.path(),
                receipts.path(),
            )
            .unwrap();
            let read = |name| fs::read_to_string(directory.path().join(name)).unwrap_or_default();
            assert_eq!(["bridge", "ptp", "LICENSE"].map(read), ["packaged", version, ""]);
        }
    }
}
