//! The HTTP edge: routes, redirects to the leader, decoding of requests and encoding of answers.
//!
//! Nothing here decides anything about the cluster; it asks the actor or reads a published view.

mod legacy;
pub(crate) mod monitoring;
pub(crate) mod operator;
mod routes;
pub(crate) mod scheduler;
mod service;
pub(crate) mod shared;
#[cfg(test)]
mod tests;
mod web;

pub(crate) use routes::check_firewall;
pub(crate) use service::Edge;
