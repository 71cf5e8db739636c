//! The first command of the README: real masters on default settings, real tasks, three killed leaders.
//!
//! Cargo builds a binary for `cargo test` only if its package has an integration test. The cluster tests rely on that.

use std::process::Command;

use anyhow::{Result, ensure};

/// `local` takes ports up to 100 + masters above its first one.
const PORTS: u16 = 105;

fn demo(masters: u16) -> Result<()> {
    let output = Command::new(env!("CARGO_BIN_EXE_mesoraft"))
        .args(["local", "--demo", &format!("--masters={masters}")])
        .arg(format!("--port={}", test_ports::free_ports(PORTS)))
        .output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.success() && text.contains("Nothing was lost"),
        "{}: {text}",
        output.status
    );
    Ok(())
}

#[test]
fn three_masters_lose_nothing() -> Result<()> {
    demo(3)
}

#[test]
fn five_masters_lose_nothing() -> Result<()> {
    demo(5)
}
