//! Builds the clients made of mesos-go, an old Go library: its own commands as they are, and our framework on top of it.
//!
//! `tests/clients/mesos-go` pins what they need. The programs lie under `target/clients/mesos-go`; Go's own cache sees to it
//! that a second call compiles nothing.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::{packages, shell};

/// Commands that mesos-go brings; each makes a program of its last name.
const COMMANDS: [&str; 7] = [
    "v0/examples/executor",
    "v0/examples/scheduler",
    "v0/examples/zkdetect",
    "v1/cmd/example-executor",
    "v1/cmd/example-scheduler",
    "v1/cmd/msh",
    "v1/cmd/mwatch",
];

/// Makes sure that the programs are there; returns their folder.
pub(crate) fn build() -> Result<PathBuf> {
    packages::ensure(packages::GO)?;
    let folder = shell::target().join("clients/mesos-go");
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let mut command = Command::new("go");
    // The flags of `tests/kube/build.sh`, so that most of the standard library is compiled once. Unlike there cgo stays: msh needs it.
    command
        .env("GOGC", "400")
        .args(["build", "-trimpath", "-gcflags=all=-dwarf=false", "-ldflags=-w", "-o"])
        .arg(&folder)
        .args(["./durable", "./v0-executor"])
        .args(COMMANDS.map(|name| format!("github.com/mesos/mesos-go/api/{name}")))
        .current_dir(shell::root().join("tests/clients/mesos-go"));
    shell::must(&mut command)?;
    Ok(folder)
}
