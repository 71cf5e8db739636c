//! Launches the processes of a cluster on one machine, for `mesoraft local`, chaos runs and the cluster tests.
//!
//! It knows the product only by its command line, so the cluster tests can use it and still share no code with what they
//! test. What happens when a process exits is up to the caller.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod arguments;
mod launch;
pub mod network;
pub mod ports;

pub use launch::{Launch, command, run};
