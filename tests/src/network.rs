//! A network of the test's own, for addresses that the loopback device of the machine does not have.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, unshare};

/// Moves this thread, and every process that it starts from now on, into a new network that knows itself as 127.0.0.1 and `address`.
/// Only root may.
pub fn enter_own(address: &str) -> Result<()> {
    enter_new()?;
    ip(&["address", "add", address, "dev", "lo"])
}

/// The same with 127.0.0.1 only.
pub fn enter_new() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot have a network of its own: run this test as root")?;
    ip(&["link", "set", "lo", "up"])
}

/// Configures the network of this thread.
pub(crate) fn ip(arguments: &[&str]) -> Result<()> {
    let done = Command::new("ip").args(arguments).status().context("cannot start ip")?;
    ensure!(done.success(), "ip {arguments:?}: {done}");
    Ok(())
}
