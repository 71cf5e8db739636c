//! Toil from PyPI. Its Mesos support requires Python 3.10, so it has its own environment.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::pip;
use crate::shell;

/// Makes sure that Toil is installed in `target/clients/toil`; returns the interpreter of its environment.
pub(crate) fn install() -> Result<PathBuf> {
    let list = shell::root().join("tests/clients/toil.txt");
    let requirements = fs::read(&list).with_context(|| format!("cannot read {}", list.display()))?;
    let folder = shell::target().join("clients/toil");
    let (python, ready) = (folder.join("venv/bin/python"), folder.join("ready"));
    if python.exists() && fs::read(&ready).is_ok_and(|installed| installed == requirements) {
        return Ok(python);
    }
    println!("setting up Toil in {}", folder.display());
    if folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    // Only in a virtual environment does Toil start its executor by an absolute path.
    shell::must(
        Command::new(interpreter(&folder)?)
            .args(["-m", "venv"])
            .arg(folder.join("venv")),
    )?;
    shell::must(
        pip(&python)
            .args(["install", "--quiet", "--no-deps", "--requirement"])
            .arg(&list),
    )?;
    fs::write(&ready, requirements).with_context(|| format!("cannot write {}", ready.display()))?;
    Ok(python)
}

/// The machine's Python 3.10, or else one from conda-forge, installed below `folder`.
fn interpreter(folder: &Path) -> Result<PathBuf> {
    if shell::quietly(Command::new("python3.10").args(["-c", "import ensurepip, venv"])) {
        return Ok("python3.10".into());
    }
    let prefix = folder.join("python");
    shell::must(shell::conda_forge("python=3.10").arg(&prefix))
        .context("Toil needs Python 3.10: put python3.10 or micromamba on the PATH")?;
    Ok(prefix.join("bin/python"))
}
