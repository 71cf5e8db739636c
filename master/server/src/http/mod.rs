//! The HTTP edge: routes, redirects to the leader, decoding of requests and encoding of answers.
//!
//! Nothing here decides anything about the cluster; it asks the actor or reads a published view.

mod answer;
mod caller;
pub(crate) mod detours;
mod endpoint_format;
pub(crate) mod event_streams;
mod files;
mod gateway;
mod gauges;
mod guard;
mod help;
mod identities;
mod kubernetes;
mod legacy;
mod limits;
mod logging;
mod maintenance;
pub(crate) mod metrics;
mod operations;
mod operator;
mod proxy;
mod quota;
mod raft_status;
mod redirect;
mod registry_json;
mod reservations;
mod roles;
mod routes;
mod scheduler;
mod service;
mod settings;
mod snapshot;
mod state;
pub(crate) mod stream_end;
pub(crate) mod sums;
mod system;
#[cfg(test)]
mod tests;
mod version_info;
mod view;
pub(crate) mod visible;
mod web;
mod weights;
pub(crate) mod zookeeper;

pub(crate) use routes::firewall_warnings;
pub(crate) use service::Edge;
