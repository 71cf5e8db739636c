//! The programs that the ZooKeeper store is tested with: a real ZooKeeper, third-party test suites, Kafka and Flink.
//!
//! Each directory of `tests/zookeeper` is installed in the directory of the same name in `target/clients/zookeeper`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::pip;
use crate::{packages, shell};

const COPY_DEPENDENCIES: &str = "org.apache.maven.plugins:maven-dependency-plugin:2.8:copy-dependencies";

/// Installs everything that is missing and returns the directory.
pub(crate) fn install() -> Result<PathBuf> {
    for name in ["server", "suites", "kafka", "flink"] {
        install_java(name)?;
    }
    packages::ensure(packages::PYTHON)?;
    unless_installed("kazoo", "requirements.txt", |folder, list| {
        shell::must(Command::new("python3").args(["-m", "venv"]).arg(folder))?;
        let mut pip = pip(&folder.join("bin/python"));
        shell::must(pip.args(["install", "--quiet", "--requirement"]).arg(list))
    })?;
    Ok(destination())
}

/// Resolves the artifacts of `jars.txt` into `lib`, and compiles the Java sources beside it into `classes`.
pub(crate) fn install_java(name: &str) -> Result<()> {
    packages::ensure(packages::JAVA)?;
    unless_installed(name, "jars.txt", |folder, list| {
        fs::write(folder.join("pom.xml"), pom(&fs::read_to_string(list)?)?)?;
        shell::must(
            Command::new("mvn")
                .args(["--quiet", "--batch-mode", COPY_DEPENDENCIES, "-DoutputDirectory=lib"])
                .current_dir(folder),
        )
    })?;
    let mut files = Vec::new();
    for entry in fs::read_dir(sources(name))? {
        files.push(entry?.path());
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "java"));
    if files.is_empty() {
        return Ok(());
    }
    shell::must(
        Command::new("javac")
            .args([
                "-J-XX:TieredStopAtLevel=1",
                "-proc:none",
                "-nowarn",
                "-cp",
                "lib/*",
                "-d",
                "classes",
            ])
            .args(files)
            .current_dir(destination().join(name)),
    )
}

fn sources(name: &str) -> PathBuf {
    shell::root().join("tests/zookeeper").join(name)
}

fn destination() -> PathBuf {
    shell::target().join("clients/zookeeper")
}

/// Calls `install` with an empty directory and the path of `list`, unless that list is installed already.
fn unless_installed(name: &str, list: &str, install: impl FnOnce(&Path, &Path) -> Result<()>) -> Result<()> {
    let (list, folder) = (sources(name).join(list), destination().join(name));
    let wanted = fs::read(&list).with_context(|| format!("cannot read {}", list.display()))?;
    let ready = folder.join("ready");
    if fs::read(&ready).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    println!("setting up {}", folder.display());
    if folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    install(&folder, &list)?;
    fs::write(&ready, wanted).with_context(|| format!("cannot write {}", ready.display()))
}

/// A Maven project that depends on each `GROUP:ARTIFACT:VERSION[:CLASSIFIER]` in the list.
fn pom(list: &str) -> Result<String> {
    let mut dependencies = String::new();
    for line in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let parts: Vec<&str> = line.split(':').collect();
        if !(3..=4).contains(&parts.len()) {
            bail!("'{line}' is not GROUP:ARTIFACT:VERSION[:CLASSIFIER]");
        }
        dependencies.push_str("<dependency>");
        for (tag, value) in ["groupId", "artifactId", "version", "classifier"].iter().zip(parts) {
            dependencies.push_str(&format!("<{tag}>{value}</{tag}>"));
        }
        dependencies.push_str("</dependency>\n");
    }
    Ok(format!(
        "<project><modelVersion>4.0.0</modelVersion>\
         <groupId>mesoraft</groupId><artifactId>tests</artifactId><version>0</version>\n\
         <dependencies>\n{dependencies}</dependencies></project>\n"
    ))
}
