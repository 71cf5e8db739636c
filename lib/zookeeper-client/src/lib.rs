//! A ZooKeeper client for `mesoraft zk`, the Kubernetes manager and the chaos workloads.
//!
//! A [`Connection`] pipelines requests, and returns replies and events in the order in which the server sent them. It never
//! retries or reconnects, so its user knows which outcomes are unknown. It must not share its encoder and decoder with the server
//! that it is used to check.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod connection;
mod node;
mod request;
mod response;

pub use connection::{Connection, Error, Incoming, Session};
pub use node::{Acl, ImportBatch, Mode, Node, NodeBatch, Room, Stat};
pub use request::{ANY_VERSION, Request};
pub use response::{Code, Response};
