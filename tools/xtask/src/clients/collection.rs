//! A directory of the repository whose subdirectories each list the packages of one test program.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::pip;
use crate::{packages, shell};

const COPY_DEPENDENCIES: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies";

/// Each subdirectory of `sources` is installed under the same name in `destination`, which is below `target`.
pub(crate) struct Collection {
    pub(crate) sources: &'static str,
    pub(crate) destination: &'static str,
}

impl Collection {
    /// Makes a virtual environment with the packages of `requirements.txt`.
    pub(crate) fn install_python(&self, name: &str) -> Result<()> {
        packages::ensure(packages::PYTHON)?;
        self.unless_installed(name, "requirements.txt", |folder, list| {
            shell::must(Command::new("python3").args(["-m", "venv"]).arg(folder))?;
            let mut pip = pip(&folder.join("bin/python"));
            shell::must(pip.args(["install", "--quiet", "--requirement"]).arg(list))
        })
    }

    /// Resolves the artifacts of `jars.txt` into `lib`, and compiles the Java sources beside it into `classes`.
    pub(crate) fn install_java(&self, name: &str) -> Result<()> {
        packages::ensure(packages::JAVA)?;
        self.unless_installed(name, "jars.txt", |folder, list| {
            fs::write(folder.join("pom.xml"), pom(&fs::read_to_string(list)?)?)?;
            shell::must(
                Command::new("mvn")
                    .args(["--quiet", "--batch-mode", COPY_DEPENDENCIES, "-DoutputDirectory=lib"])
                    .current_dir(folder),
            )
        })?;
        let mut files = Vec::new();
        for entry in fs::read_dir(self.sources(name))? {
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
                    "--release=25",
                    "-proc:none",
                    "-nowarn",
                    "-cp",
                    "lib/*",
                    "-d",
                    "classes",
                ])
                .args(files)
                .current_dir(self.destination().join(name)),
        )
    }

    fn sources(&self, name: &str) -> PathBuf {
        shell::root().join(self.sources).join(name)
    }

    pub(crate) fn destination(&self) -> PathBuf {
        shell::target().join(self.destination)
    }

    /// Calls `install` with an empty directory and the path of `list`, unless that list is installed already.
    fn unless_installed(&self, name: &str, list: &str, install: impl FnOnce(&Path, &Path) -> Result<()>) -> Result<()> {
        let (list, folder) = (self.sources(name).join(list), self.destination().join(name));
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
