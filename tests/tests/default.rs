//! The cluster tests of `cargo test --workspace`, and the system tests that share their helpers.
//!
//! They are one program because cargo runs programs one after the other, and most of these tests wait.

mod authorization;
mod bad_input;
mod cluster;
mod commands;
mod containers;
mod data_directory;
mod health;
mod histories;
mod hostile_peers;
mod identities;
mod impostors;
mod limits;
mod log_in_sled;
mod manual;
mod procedures;
mod tls;
mod upgrade;
mod web_ui;
