//! Earlier revisions of this project, from its git history.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::shell;

/// Names the binary of the last release.
pub(crate) const PREVIOUS_BIN: &str = "MESORAFT_PREVIOUS_BIN";
/// 0.5.0.
const PREVIOUS_RELEASE: &str = "13fa515";

/// The full hash.
pub(crate) fn commit(revision: &str) -> Result<String> {
    let name = format!("{revision}^{{commit}}");
    shell::output(git().args(["rev-parse", "--quiet", "--verify", "--end-of-options", &name]))
        .with_context(|| format!("unknown revision '{revision}'"))
}

/// Extracts a commit, unless that has been done, and returns its directory.
pub(crate) fn export(commit: &str) -> Result<PathBuf> {
    let sources = shell::target().join("revisions").join(commit);
    if !sources.exists() {
        let (archive, partial) = (sources.with_extension("tar"), sources.with_extension("partial"));
        fs::create_dir_all(&partial)?;
        shell::must(git().args(["archive", commit, "--output"]).arg(&archive))?;
        shell::must(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&partial))?;
        fs::remove_file(archive)?;
        fs::rename(partial, &sources)?;
    }
    Ok(sources)
}

/// The binary that [`PREVIOUS_BIN`] names, or else a build of the last release.
pub(crate) fn previous_release() -> Result<PathBuf> {
    build_previous(&["--no-default-features"])
}

/// The same with the Kubernetes commands, which take minutes more to compile.
pub(crate) fn previous_release_with_kubernetes() -> Result<PathBuf> {
    build_previous(&[])
}

fn build_previous(flags: &[&str]) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(PREVIOUS_BIN) {
        return fs::canonicalize(&path).with_context(|| format!("{PREVIOUS_BIN}={}", path.display()));
    }
    let commit = commit(PREVIOUS_RELEASE).with_context(|| format!("fetch the whole history, or set {PREVIOUS_BIN}"))?;
    let target = shell::target().join("clients/previous");
    let mut build = shell::cargo(["build", "--locked", "--profile=quick"]);
    shell::must(
        build
            .args(flags)
            .current_dir(export(&commit)?)
            .env("CARGO_TARGET_DIR", &target),
    )?;
    Ok(target.join("quick/mesoraft"))
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(shell::root());
    git
}
