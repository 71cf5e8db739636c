//! The files in the folder of a local Kubernetes cluster.

use std::fs;
use std::io::Write;
use std::path::Path;

use anyhow::Context;
use tokio::process::Command;

pub(crate) const KUBELET_CONFIG: &str = include_str!("kubelet.yaml");
pub(crate) const HOST_IMAGE: &str = include_str!("host-image.yaml");

/// Writes a file that only its owner can read.
pub(crate) fn write(data: &Path, name: &str, text: &str) -> anyhow::Result<()> {
    let path = data.join(name);
    let file = crate::private::file().write(true).truncate(true).open(&path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Replaces or removes a symbolic link.
pub(crate) fn link(data: &Path, name: &str, target: Option<&Path>) -> anyhow::Result<()> {
    let link = data.join(name);
    if link.is_symlink() {
        fs::remove_file(&link)?;
    }
    if let Some(target) = target {
        let target = target
            .canonicalize()
            .with_context(|| format!("cannot find {}", target.display()))?;
        std::os::unix::fs::symlink(target, link)?;
    }
    Ok(())
}

pub(crate) fn kubectl(data: &Path) -> Command {
    let mut kubectl = Command::new(data.join("bin/kubectl"));
    kubectl.args(["--cache-dir=cache", "--kubeconfig=kubeconfig"]);
    kubectl.current_dir(data).env("NO_PROXY", super::HOST);
    kubectl
}

/// The command that applies `objects.yaml`.
pub(crate) fn apply_objects(data: &Path) -> Command {
    let mut apply = kubectl(data);
    apply.args(["apply", "--server-side", "--force-conflicts", "--validate=false"]);
    apply.arg("--filename=objects.yaml");
    apply
}
