//! Earlier revisions of this project, from its git history.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::shell;

/// A release whose binary tests run.
pub(crate) struct Release {
    pub(crate) commit: &'static str,
    /// Names its binary, which is otherwise built.
    pub(crate) variable: &'static str,
    /// Below `target/clients`.
    directory: &'static str,
}

/// The last release, 0.7.0.
pub(crate) const PREVIOUS: Release = Release {
    commit: "0e515520",
    variable: "MESORAFT_PREVIOUS_BIN",
    directory: "previous",
};

/// It writes the data that cannot be a sample, because that has private keys and certificates that expire.
pub(crate) const RELEASE_0_6: Release = Release {
    commit: "e640d85",
    variable: "MESORAFT_0_6_BIN",
    directory: "0.6.0",
};

/// The full hash.
pub(crate) fn commit(revision: &str) -> Result<String> {
    let name = format!("{revision}^{{commit}}");
    shell::output(git().args(["rev-parse", "--quiet", "--verify", "--end-of-options", &name]))
        .with_context(|| format!("unknown revision '{revision}'"))
}

/// Extracts a commit, unless that has been done, and returns its directory.
fn export(commit: &str) -> Result<PathBuf> {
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

impl Release {
    /// The binary that its variable names, or else a build.
    pub(crate) fn binary(&self) -> Result<PathBuf> {
        self.build(&["--no-default-features"])
    }

    /// The same with the Kubernetes commands, which take minutes more to compile.
    pub(crate) fn binary_with_kubernetes(&self) -> Result<PathBuf> {
        self.build(&[])
    }

    fn build(&self, flags: &[&str]) -> Result<PathBuf> {
        let variable = self.variable;
        if let Some(path) = std::env::var_os(variable) {
            return fs::canonicalize(&path).with_context(|| format!("{variable}={}", path.display()));
        }
        let commit = commit(self.commit).with_context(|| format!("fetch the whole history, or set {variable}"))?;
        let target = shell::target().join("clients").join(self.directory);
        let mut build = shell::cargo(["build", "--locked", "--profile=quick"]);
        shell::must(
            build
                .args(flags)
                .current_dir(export(&commit)?)
                .env("CARGO_TARGET_DIR", &target),
        )?;
        Ok(target.join("quick/mesoraft"))
    }
}

pub(crate) fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(shell::root());
    git
}
