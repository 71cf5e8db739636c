//! Builds the Kubernetes control plane that the tests run: all its programs, kubelet and kube-proxy in one
//! file. And runs Kubernetes's own specifications.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::clients::collection::Collection;
use crate::{packages, shell};

/// The libraries that have to accept a cluster's kubeconfig. The one for JavaScript is among the clients from npm.
const CLIENTS: Collection = Collection {
    sources: "tests/kube/clients",
    destination: "clients/kube/clients",
};
/// The page with what came of the specifications.
const PAGE: &str = "docs/kubernetes/conformance.md";
/// Runs them without kubelets.
const TASKS: &str = "--nodes=tasks";
/// The page for kubelets.
const NODES_PAGE: &str = "docs/kubernetes/nodes-conformance.md";
const HELM: &str = "kubernetes-helm=4.2.0";
const TRAEFIK: &str = "traefik=3.7.1";

/// The path of the control plane's program, which every function here returns. Tests find the other programs beside it.
fn location() -> Result<PathBuf> {
    packages::ensure(packages::GO)?;
    let folder = shell::target().join("clients/kube");
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    Ok(folder.join("kube"))
}

/// Lays out the downloads of managed clusters. Only etcd is compiled, because conda-forge's is too old for them.
pub(crate) fn build_mirror() -> Result<PathBuf> {
    packages::ensure(packages::NODES)?;
    let kube = location()?;
    go(&kube.with_file_name("etcd"), "go.etcd.io/etcd/server/v3")?;
    go(&kube.with_file_name("etcdutl"), "go.etcd.io/etcd/etcdutl/v3")?;
    shell::must(Command::new(shell::root().join("tests/kube/mirror.sh")).arg(kube.with_file_name("")))?;
    Ok(kube)
}

/// Compiles the programs of the add-ons, and installs Helm and Traefik.
pub(crate) fn build_addons() -> Result<PathBuf> {
    let kube = location()?;
    for (name, package) in [
        ("metrics-server", "./metrics-server"),
        ("coredns", "./coredns"),
        ("flanneld", "github.com/flannel-io/flannel"),
        (
            "kube-router",
            "github.com/cloudnativelabs/kube-router/v2/cmd/kube-router",
        ),
        ("local-path-provisioner", "github.com/rancher/local-path-provisioner"),
    ] {
        go(&kube.with_file_name(name), package)?;
    }
    for (name, package) in [("helm", HELM), ("traefik", TRAEFIK)] {
        let (program, prefix) = (kube.with_file_name(name), kube.with_file_name(format!("conda-{name}")));
        if !program.exists() {
            shell::must(shell::conda_forge(package).arg(&prefix))?;
            // Every machine of a test pulls Traefik's image, and a third of the program is debugging data.
            let installed = prefix.join("bin").join(name);
            shell::must(Command::new("strip").arg("-o").arg(program).arg(installed))?;
        }
    }
    Ok(kube)
}

pub(crate) fn install_clients() -> Result<PathBuf> {
    CLIENTS.install_java("fabric8")?;
    CLIENTS.install_java("java")?;
    CLIENTS.install_python("python")?;
    location()
}

/// Compiles the control plane's program.
pub(crate) fn build() -> Result<PathBuf> {
    go(&location()?, ".")
}

/// The same, with the conformance tests and the programs of their images.
pub(crate) fn build_for_specifications() -> Result<PathBuf> {
    packages::ensure(packages::NODES)?;
    packages::ensure(packages::CONFORMANCE)?;
    let kube = build()?;
    for (name, package) in [
        ("agnhost", "k8s.io/kubernetes/test/images/agnhost"),
        ("ginkgo", "github.com/onsi/ginkgo/v2/ginkgo"),
        ("conformance.test", "./conformance"),
    ] {
        go(&kube.with_file_name(name), package)?;
    }
    Ok(kube)
}

fn go(program: &Path, package: &str) -> Result<PathBuf> {
    let mut command = Command::new(shell::root().join("tests/kube/build.sh"));
    shell::must(command.arg(program).arg(package))?;
    Ok(program.to_path_buf())
}

/// Runs the specifications, or those that regular expressions select; the page is written anew if all were run.
pub(crate) fn conformance(arguments: &[String]) -> Result<bool> {
    let kube = build_for_specifications()?;
    build_addons()?;
    build_mirror()?;
    go(&kube.with_file_name("sample-apiserver"), "k8s.io/sample-apiserver")?;
    // With a test among the targets, dependencies have the features that `cargo xtask test` has compiled them with.
    let targets = [
        "build",
        "--workspace",
        "--bin=mesoraft",
        "--bin=kubernetes_conformance",
        "--test=system",
    ];
    shell::must(&mut shell::cargo(targets))?;
    let page = match arguments.iter().any(|argument| argument == TASKS) {
        _ if arguments.iter().any(|argument| !argument.starts_with("--")) => {
            shell::target().join("some-conformance.md")
        }
        true => shell::root().join(PAGE),
        false => shell::root().join(NODES_PAGE),
    };
    let results = shell::target()
        .join(page.file_name().unwrap_or_default())
        .with_extension("jsonl");
    let binaries = shell::target().join("debug");
    let mut command = Command::new(binaries.join("kubernetes_conformance"));
    command
        .args([&page, &results])
        .args(arguments)
        .env("MESORAFT_BIN", binaries.join("mesoraft"))
        .env("MESORAFT_KUBE", kube);
    let is_done = shell::succeeds(&mut command)?;
    println!("summary: {}\nevery result: {}", page.display(), results.display());
    Ok(is_done)
}
