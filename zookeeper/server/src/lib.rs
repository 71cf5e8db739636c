//! Finding the leading master as everybody in the Mesos world does: in a directory of a ZooKeeper ensemble.
//!
//! [`Server`] lets a master answer the ZooKeeper protocol itself, read-only, with one directory that
//! holds one node: the leading master. `Detector`, of `zookeeper-protocol`, finds it in ours or in a real ensemble. The same
//! server, with a replicated tree, is the ZooKeeper store. What clients demand of it is in the comments beside each rule.
//!
//! Nothing here knows what the data of a node mean, who leads, or why: the owner of a [`Server`] tells it by a [`Tree`]. Whatever
//! comes from the network is bounded and never panics.
//!
//! | file | holds |
//! | --- | --- |
//! | `tree.rs` | what is served: a pure value |
//! | `store/` | sessions, reads and watches, with or without a replicated tree |
//! | `server/`, `socket.rs` | the port |
#![cfg_attr(test, allow(clippy::unwrap_used))]

#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod server;
mod socket;
mod store;
mod tree;

pub use server::{Delegate, Limits, Server, Serving, Statistics};
pub use store::{AppliedBatch, ENTRY_HEADER, ImportError, Members, Settings, Store, describe_limit};
pub use tree::{Announcement, Tree};
use zookeeper_protocol::{ZnodePath, codec, protocol};
