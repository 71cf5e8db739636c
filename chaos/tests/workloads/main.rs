//! Each workload against real masters in this process, for a short while; what they wrote down is then looked at. The same on a
//! simulated network, and by two checkers.
//!
//! One program: each would link whole masters anew.

#![allow(clippy::unwrap_used)]

mod agents;
mod cluster;
mod events;
mod fleet_failover;
mod frameworks;
mod in_simulation;
mod registers;
mod reservations;
mod resources_and_upkeep;
mod tasks;
mod three_masters_on_a_simulated_network;
mod two_checkers_agree;
