//! The cluster tests that all need root or another toolchain. `cargo xtask test` builds them; `cargo test --workspace` does not.

mod agent_lost;
mod authentication;
mod availability;
mod clients;
mod detection;
mod events;
mod executor;
mod framework_lost;
mod install;
mod kubernetes;
mod kubernetes_clusters;
mod kubernetes_machines;
mod kubernetes_nodes;
mod kubernetes_tools;
mod kubernetes_under_fire;
mod leader_lost;
mod mesos_go;
mod prometheus;
mod quorum;
mod relays;
mod secrets;
mod singularity;
mod write_cost;
mod zookeeper_clients;
