//! A control plane from the combined binary of `tests/kube`, which runs beside the agents and needs no download.

mod kubelets;

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, bail};
use tokio::process::Command;

use super::{framework, free_ports, member};
use crate::commands::local::Args;
use crate::commands::local::machines::{Machines, files, run};
use crate::commands::local::plan::Plan;
use crate::output::say;

/// Where the control plane's program comes from, below the folder of the sources.
const SOURCES: &str = "tests/kube";
const PROGRAM: &str = "target/clients/kube/kube";
/// Names another program instead.
const VARIABLE: &str = "MESORAFT_KUBE";

pub(super) async fn add(
    plan: &mut Plan,
    data: &Path,
    program: &Path,
    has_kubelets: bool,
    flags: &Args,
) -> anyhow::Result<Option<Machines>> {
    // API server, etcd, its peers, controllers, kubelet API, health and metrics, extender.
    let ports = free_ports(plan, 7).await?;
    run(Command::new(program)
        .arg("prepare")
        .arg(data)
        .args(ports[..4].iter().map(u16::to_string)))
    .await?;
    files::link(data, "bin/kubectl", Some(program))?;
    let ((first, last), [of_etcd, mut of_api]) = (flags.node_port_range, super::etcd::flags(data, ports[1], ports[2])?);
    of_api.push(format!("--service-node-port-range={first}-{last}"));
    for (name, port, further) in [
        ("etcd", ports[1], of_etcd),
        ("kube-apiserver", ports[0], of_api),
        ("kube-controller-manager", ports[3], Vec::new()),
    ] {
        let args = [
            vec!["run".to_owned(), name.to_owned(), data.display().to_string()],
            further,
        ]
        .concat();
        let mut process = member(data, name, port, args);
        process.program = Some(program.to_owned());
        plan.members.push(process);
    }
    plan.members.push(framework(plan, data, ports[4], ports[5]));
    if !has_kubelets {
        return Ok(None);
    }
    let machines = kubelets::add(plan, program, data, ports[6], flags.image_dir.as_deref()).await?;
    kubelets::seed(data, ports[0]);
    Ok(Some(machines))
}

/// The binary that the user has named, by its path or on the `PATH`.
pub(super) fn named() -> Option<PathBuf> {
    let (name, path) = (
        std::env::var_os(VARIABLE)?,
        std::env::var_os("PATH").unwrap_or_default(),
    );
    let found = std::env::split_paths(&path)
        .map(|folder| folder.join(&name))
        .find(|file| file.is_file());
    Some(
        found
            .filter(|_| !name.as_encoded_bytes().contains(&b'/'))
            .unwrap_or_else(|| name.into()),
    )
}

/// The source tree above this binary or the current directory.
pub(super) fn checkout() -> Option<PathBuf> {
    let starts = [std::env::current_exe(), std::env::current_dir()];
    let mut folders = starts.iter().flatten().flat_map(|start| start.ancestors());
    folders
        .find(|folder| folder.join(SOURCES).join("go.mod").exists())
        .map(Path::to_owned)
}

/// The program: the one that is named, one that was built before, or a new one.
pub(super) async fn program() -> anyhow::Result<PathBuf> {
    if let Some(path) = named() {
        return Ok(std::path::absolute(path)?);
    }
    let Some(root) = checkout() else {
        bail!(
            "this cluster runs the build of {SOURCES}: start it in the source directory, or set {VARIABLE} to the binary"
        );
    };
    let program = root.join(PROGRAM);
    // That of an earlier release has no kubelet.
    let asked = Command::new(&program).args(["kubelet", "--version"]).output().await;
    if asked.is_ok_and(|output| output.status.success()) {
        return Ok(program);
    }
    say("Building the Kubernetes control plane (first run only); this takes several minutes.");
    let script = root.join(SOURCES).join("build.sh");
    // The script would say it in its own words.
    let version = Command::new("go").arg("version").stdout(Stdio::null()).status().await;
    if let Err(error) = version {
        bail!(
            "--kubernetes: cannot start Go ({error}): install Go 1.27 or later from https://go.dev/dl, or build \
             {SOURCES} elsewhere and set {VARIABLE} to the binary"
        );
    }
    let built = Command::new(&script).arg(&program).status().await;
    let built = built.with_context(|| format!("cannot start {}", script.display()))?;
    if !built.success() {
        bail!("--kubernetes: {} failed with {built}", script.display());
    }
    Ok(program)
}
