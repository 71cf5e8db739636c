//! Replicas of the log in one process: on real disks and connections, and on simulated ones.
//!
//! One program: each would compile the whole log anew for its state machine.

#![allow(clippy::unwrap_used)]

mod admin;
mod autopilot;
mod conditions;
mod counters;
mod disk_errors;
mod identity;
mod kills;
mod layers;
mod membership;
mod moved;
mod partition;
mod refusals;
mod repair;
mod simulated;
mod simulated_disk;
mod single_replica;
mod stale_read;
mod support;
mod three_replicas;
