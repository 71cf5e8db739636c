//! The end-to-end specifications of Kubernetes itself, as `tests/kube/conformance` holds them.

pub mod images;
mod results;

use std::fs::File;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

pub use self::results::Results;

/// Which specifications run, and how.
pub struct Selection<'a> {
    /// Regular expressions for their names; without any, all.
    pub patterns: &'a [&'a str],
    /// A label filter of Ginkgo.
    pub labels: &'a str,
    /// Parts of the names of those that do not, each with its reason.
    pub left_out: &'a [(&'a str, &'a str)],
    /// Specifications at the same time: they mostly wait.
    pub at_once: usize,
}

impl Selection<'_> {
    /// Adds a line to `results` as soon as a specification has ended, and skips those that have passed there. Failures are
    /// not errors: see [`Results`].
    pub fn run(&self, kubeconfig: &Path, results: &Path) -> Result<()> {
        File::options()
            .create(true)
            .append(true)
            .open(results)
            .with_context(|| format!("cannot open {}", results.display()))?;
        let folder = tempfile::tempdir()?;
        let kubectl = folder.path().join("kubectl");
        symlink(super::program()?, &kubectl)?;
        let status = Command::new(program("ginkgo")?)
            .env("KUBECACHEDIR", folder.path())
            .args(["--timeout=2h", "--no-color", "--silence-skips"])
            .arg(format!("--procs={}", self.at_once))
            .arg(format!("--label-filter={}", self.labels))
            .args(self.patterns.iter().map(|pattern| format!("--focus={pattern}")))
            .args(self.left_out.iter().map(|(part, _)| format!(r"--skip=\Q{part}\E")))
            .arg(program("conformance.test")?)
            .arg("--")
            .arg(format!("--results={}", results.canonicalize()?.display()))
            .arg(format!("--kubeconfig={}", kubeconfig.display()))
            .arg(format!("--kubectl-path={}", kubectl.display()))
            .args([
                "--provider=skeleton",
                "--num-nodes=3",
                "--dump-logs-on-failure=false",
                "--allowed-not-ready-nodes=-1",
            ])
            .status()?;
        println!("ginkgo: {status}");
        Ok(())
    }
}

fn program(name: &str) -> Result<PathBuf> {
    let path = super::program()?.with_file_name(name);
    ensure!(
        path.exists(),
        "{} is not there: `cargo xtask conformance` builds it",
        path.display()
    );
    Ok(path)
}
