//! A ZooKeeper client for `mesoraft zk`, the Kubernetes manager and the chaos workloads.
//!
//! A [`Connection`] pipelines requests, and returns replies and events in the order in which the server sent them. It never
//! retries or reconnects, so its user knows which outcomes are unknown.

mod call;
mod connection;
mod node;
mod response;

pub use call::{ANY_VERSION, Call};
pub use connection::{Connection, Error, Incoming, Session};
pub use node::{ImportBatch, Mode, Node, NodeBatch, Room};
pub use response::Response;
pub use zookeeper_tree::{Acl, Code, Stat};
