//! Clusters of the binary alone: the README's demo, which kills three leaders, and a short chaos run.
//!
//! Cargo builds a binary for `cargo test` only if its package has an integration test. The cluster tests rely on that.

use std::process::Command;

use anyhow::{Result, ensure};

/// `local` takes ports up to 100 + masters above its first one.
const PORTS: u16 = 105;

fn succeeds(arguments: &[&str], verdict: &str) -> Result<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_mesoraft")).args(arguments).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.success() && text.contains(verdict),
        "{}: {text}",
        output.status
    );
    Ok(())
}

fn demo(masters: u16) -> Result<()> {
    let port = format!("--port={}", local_cluster::ports::free_ports(PORTS));
    succeeds(
        &["local", "--demo", &format!("--masters={masters}"), &port],
        "Nothing was lost",
    )
}

#[test]
fn three_masters_lose_nothing() -> Result<()> {
    demo(3)
}

#[test]
fn five_masters_lose_nothing() -> Result<()> {
    demo(5)
}

#[test]
#[cfg(feature = "chaos")]
fn a_short_chaos_run_passes_its_checkers() -> Result<()> {
    let folder = tempfile::tempdir()?.keep();
    let arguments = [
        "chaos",
        "run",
        "--seconds=15",
        "--leader_kills=2",
        "--masters=3",
        "--agents=4",
        "--faults=kill",
        "--faults_per_minute=50",
        "--workloads=tasks,events,registers",
        &format!("--work_dir={}", folder.join("work").display()),
    ];
    succeeds(&arguments, "verdict: everything held")?;
    Ok(std::fs::remove_dir_all(folder)?)
}
