//! The seeded simulation: whole masters, agents and frameworks in one process on simulated time, network and disks.
//!
//! One seed decides everything; the same seed gives the same run to the last byte. `run` is one seed, `many` all cores
//! full of them, `planted` shows that defects are found.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod alone;
mod checks;
mod cluster;
mod commands;
mod coverage;
mod excuses;
mod expected;
mod faults;
mod guarantees;
mod imported;
mod lifecycle;
mod load;
mod mechanisms;
mod network;
mod oracle;
mod partial;
mod plan;
mod random;
mod run;
mod scheduler;
mod time;
mod trace;

use std::process::ExitCode;

fn main() -> ExitCode {
    if !cfg!(tokio_unstable) {
        eprintln!("use `cargo xtask simulate`: tokio's scheduling follows the seed only with --cfg tokio_unstable");
        return ExitCode::from(2);
    }
    commands::main()
}
