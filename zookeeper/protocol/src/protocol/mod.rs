//! The complete client protocol of ZooKeeper 3.9, in both directions.
//!
//! Frames, the handshake, reply headers and events are in [`codec`](crate::codec).
//! Source: `zookeeper.jute` and `ZooDefs.OpCode`.

pub(crate) mod fields;
mod request;
mod response;

pub use request::{Request, SetWatches};
pub use response::{Response, encode_event};
pub use zookeeper_tree::{Acl, Code, Create, Operation, Stat, Written};
