//! Scenarios on real clusters. They share one program because cargo runs programs one after another, and these tests
//! mostly wait.

mod agents_on_real_hosts;
mod agents_out_of_use;
mod apache_agent;
mod captured_exchanges;
mod chaos;
mod command_line;
mod compatibility;
mod domains;
mod endpoints;
mod example_scheduler;
mod explain;
mod first_path;
mod flags;
mod follower_proxy;
mod hand_over;
mod hostile_master;
mod import;
mod kubernetes_manager;
mod maintenance;
mod members;
mod metrics;
mod providers;
mod quota;
mod relay;
mod releases;
mod reregistration;
mod reservations;
mod scheduler_api;
mod snapshot;
mod spans;
mod stalled_log;
mod stalls;
mod stuck;
mod zk_commands;
mod zk_store;
