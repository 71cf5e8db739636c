//! Real agents and supervisors. The tests are one program, so that it is linked once and they all run in parallel.
#![allow(clippy::unwrap_used)]

mod cgroups;
mod executors;
mod hosts;
mod pods;
mod restarts;
mod sandbox;
mod support;
mod tasks;
