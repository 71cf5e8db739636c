//! A container image as an OCI archive, built by `umoci`: the program and the libraries it links, without a shell.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::tree::Tree;
use super::{Release, SUMMARY, debian_libraries, tar};
use crate::shell;

/// The id that images without a distribution commonly run as.
const USER: u32 = 65532;
const WORK_DIR: &str = "var/lib/mesoraft";

pub(super) fn archive(release: &Release) -> Result<PathBuf> {
    let layer = layer(release)?;
    let umoci = |words: &[&str]| {
        let mut command = Command::new("umoci");
        command.args(words).current_dir(&release.staging);
        command
    };
    let image = format!("--image=oci:mesoraft:{}", release.version);
    shell::must(&mut umoci(&["init", "--layout=oci"]))?;
    shell::must(&mut umoci(&["new", &image]))?;
    shell::must(umoci(&["raw", "add-layer", &image]).arg(layer))?;
    shell::must(&mut umoci(&[
        "config",
        &image,
        "--config.entrypoint=/usr/bin/mesoraft",
        "--config.cmd=--help",
        "--config.env=PATH=/usr/bin",
        "--config.env=SSL_CERT_FILE=/usr/lib/ssl/cert.pem",
        "--config.exposedports=5050/tcp",
        "--config.exposedports=5150/tcp",
        &format!("--config.user={USER}:{USER}"),
        &format!("--config.env=MESOS_WORK_DIR=/{WORK_DIR}"),
        &format!("--config.volume=/{WORK_DIR}"),
        &format!("--config.label=org.opencontainers.image.version={}", release.version),
        &format!("--config.label=org.opencontainers.image.description={SUMMARY}"),
    ]))?;
    shell::must(&mut umoci(&["gc", "--layout=oci"]))?;
    let file = release.out.join(format!("{}.oci.tar", release.name()));
    shell::must(tar(&file, &release.staging.join("oci")).args(["oci-layout", "index.json", "blobs"]))?;
    Ok(file)
}

fn layer(release: &Release) -> Result<PathBuf> {
    let tree = Tree::at(release.staging.join("image"));
    tree.copy(&release.program, "usr/bin/mesoraft")?;
    tree.copy(&shell::root().join("LICENSE"), "usr/share/doc/mesoraft/copyright")?;
    tree.write(
        "etc/passwd",
        &format!("root:x:0:0::/:\nmesoraft:x:{USER}:{USER}::/{WORK_DIR}:\n"),
    )?;
    tree.write("etc/group", &format!("root:x:0:\nmesoraft:x:{USER}:\n"))?;
    add_libraries(&tree, &release.program)?;
    tree.write("usr/lib/ssl/cert.pem", &public_authorities()?)?;
    tree.normalize_modes()?;
    let layer = release.staging.join("layer.tar");
    shell::must(tar(&layer, &tree.root).arg("."))?;
    // tar sets owners, so that building needs no root.
    for (folder, owner, mode) in [(WORK_DIR, USER, "700"), ("tmp", 0, "1777")] {
        fs::create_dir_all(tree.root.join(folder))?;
        let mut append = Command::new("tar");
        append.args(["--append", "--mode", mode, "--file"]).arg(&layer);
        append.args([format!("--owner={owner}"), format!("--group={owner}")]);
        shell::must(append.arg(folder).current_dir(&tree.root))?;
    }
    Ok(layer)
}

/// Those of the distribution, without any that were added on this host.
fn public_authorities() -> Result<String> {
    shell::output(Command::new("sh").args(["-c", "cat /usr/share/ca-certificates/mozilla/*.crt"]))
}

/// Adds this host's libraries with their licenses, and their versions where vulnerability scanners look for them.
fn add_libraries(tree: &Tree, program: &Path) -> Result<()> {
    let linked = shell::output(
        Command::new("ldd")
            .arg(program)
            .env("LD_LIBRARY_PATH", debian_libraries()),
    )?;
    let mut packages = BTreeSet::from(["ca-certificates".to_owned()]);
    for library in linked.split_whitespace().filter(|word| word.starts_with('/')) {
        tree.copy(Path::new(library), library)?;
        // dpkg knows a file under either /lib or /usr/lib.
        let pattern = format!("*{}", library.trim_start_matches("/usr"));
        let owners = shell::output(Command::new("dpkg-query").args(["--search", &pattern]))?;
        let owner = owners.lines().last().and_then(|line| line.split_once(": "));
        packages.insert(owner.with_context(|| format!("no package has {library}"))?.0.to_owned());
    }
    for package in &packages {
        let name = package.split(':').next().unwrap_or(package);
        let status = shell::output(Command::new("dpkg-query").args(["--status", package]))?;
        tree.write(&format!("var/lib/dpkg/status.d/{name}"), &(status + "\n"))?;
        let license = format!("/usr/share/doc/{name}/copyright");
        tree.copy(Path::new(&license), &license)?;
    }
    tree.copy(Path::new("/etc/os-release"), "etc/os-release")
}
