//! `cargo-deny`, installed on first use: licences, sources and security advisories of the dependencies.

use std::process::Command;

use anyhow::Result;

use crate::shell;

const VERSION: &str = "0.19.0";

/// The checks whose result depends on the commit alone.
pub(crate) fn lint() -> Result<Command> {
    check(&["licenses", "bans", "sources"])
}

/// Checks against the RustSec database, which it downloads. Not a lint, because a new advisory fails an old commit.
pub(crate) fn advisories() -> Result<bool> {
    shell::succeeds(&mut check(&["advisories"])?)
}

fn check(checks: &[&str]) -> Result<Command> {
    let prefix = shell::target().join(format!("cargo-deny-{VERSION}"));
    let program = prefix.join("bin/cargo-deny");
    if !program.exists() {
        shell::must(installation().arg(&prefix))?;
    }
    let mut command = Command::new(program);
    command.arg("check").args(checks).current_dir(shell::root());
    Ok(command)
}

/// Takes the destination as its last argument. conda-forge's binary saves minutes of compiling.
fn installation() -> Command {
    if !shell::quietly(Command::new("micromamba").arg("--version")) {
        return shell::cargo([
            "install",
            "--locked",
            "--debug",
            "cargo-deny",
            "--version",
            VERSION,
            "--root",
        ]);
    }
    shell::conda_forge(&format!("cargo-deny={VERSION}"))
}
