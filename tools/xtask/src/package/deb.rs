//! Debian packages, built by `dpkg-deb`. Source: deb-control(5).

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use super::tree::{SETTINGS, Tree, source};
use super::{Release, SUMMARY, debian_libraries};
use crate::shell;

/// The package `mesoraft`.
pub(super) fn program(release: &Release) -> Result<PathBuf> {
    let tree = Tree::at(release.staging.join("deb"));
    Tree::at(tree.root.join("usr")).add_product(release, "/usr")?;
    tree.add_settings()?;
    tree.write(
        "DEBIAN/conffiles",
        &SETTINGS.map(|name| format!("/etc/mesoraft/{name}\n")).concat(),
    )?;
    for script in ["postinst", "prerm", "postrm"] {
        tree.copy(&source(&format!("debian/{script}")), &format!("DEBIAN/{script}"))?;
    }
    let fields = format!(
        "Section: admin\n\
         Depends: {}, ca-certificates, systemd | systemd-sysusers\n\
         Recommends: bzip2, curl, unzip, xz-utils\n\
         Suggests: containerd, containernetworking-plugins, iproute2, iptables, kmod, nftables\n\
         Description: {SUMMARY}\n \
         The masters agree on frameworks, agents and tasks through a Raft log.\n \
         Agents and frameworks written for Apache Mesos connect unchanged.\n",
        libraries(release)?
    );
    build(release, &tree, "mesoraft", &fields)
}

/// The package `mesoraft-dbgsym`. Debuggers and backtraces find its file by the program's build id.
pub(super) fn symbols(release: &Release) -> Result<PathBuf> {
    let notes = shell::output(
        Command::new("readelf")
            .arg("--notes")
            .arg(&release.program)
            .env("LC_ALL", "C"),
    )?;
    let id = notes
        .lines()
        .find_map(|line| line.trim().strip_prefix("Build ID: ")?.split_at_checked(2));
    let (folder, name) = id.context("the program has no build id: link it with --build-id")?;
    let tree = Tree::at(release.staging.join("dbgsym"));
    fs::set_permissions(&release.symbols, fs::Permissions::from_mode(0o644))?;
    tree.copy(
        &release.symbols,
        &format!("usr/lib/debug/.build-id/{folder}/{name}.debug"),
    )?;
    let fields = format!(
        "Section: debug\nDepends: mesoraft (= {})\nDescription: debug symbols for mesoraft\n",
        version(release)
    );
    build(release, &tree, "mesoraft-dbgsym", &fields)
}

/// For dpkg, `1.0.0~rc1` comes before `1.0.0` and `1.0.0-rc1` after it.
fn version(release: &Release) -> String {
    release.version.replace('-', "~")
}

/// The packages of the libraries that the program links, each with the oldest version that will do.
fn libraries(release: &Release) -> Result<String> {
    // dpkg-shlibdeps only runs in a source package.
    Tree::at(release.staging.clone()).write("debian/control", "Source: mesoraft\n")?;
    let said = shell::output(
        Command::new("dpkg-shlibdeps")
            .arg(format!("-l{}", debian_libraries()))
            .args(["-O", "deb/usr/bin/mesoraft"])
            .current_dir(&release.staging),
    )?;
    let list = said.strip_prefix("shlibs:Depends=");
    Ok(list
        .with_context(|| format!("dpkg-shlibdeps names no libraries: '{said}'"))?
        .to_owned())
}

fn build(release: &Release, tree: &Tree, name: &str, fields: &str) -> Result<PathBuf> {
    let (version, architecture) = (version(release), &release.architecture);
    let usage = shell::output(Command::new("du").args(["-sk", "--apparent-size"]).arg(&tree.root))?;
    let kibibytes = usage.split_whitespace().next().context("du printed nothing")?;
    let maintainer = std::env::var("DEBEMAIL").unwrap_or_else(|_| "mesoraft maintainers".to_owned());
    let control = format!(
        "Package: {name}\nVersion: {version}\nArchitecture: {architecture}\nMaintainer: {maintainer}\n\
         Installed-Size: {kibibytes}\nPriority: optional\n{fields}"
    );
    tree.write("DEBIAN/control", &control)?;
    tree.normalize_modes()?;
    let file = release.out.join(format!("{name}_{version}_{architecture}.deb"));
    let compression = if release.is_quick { "-Znone" } else { "-Zxz" };
    shell::must(
        Command::new("dpkg-deb")
            .args(["--root-owner-group", compression, "--build"])
            .args([&tree.root, &file]),
    )?;
    Ok(file)
}
