//! Finding the leading master as everybody in the Mesos world does: in a directory of a ZooKeeper ensemble.
//!
//! Both ends are here. [`Server`] lets a master answer the ZooKeeper protocol itself, read-only, with one directory that
//! holds one node: the leading master. [`Detector`] finds that node, in ours or in a real ensemble. The same
//! server, with a replicated tree, is the ZooKeeper store. What clients demand of it is in the comments beside each rule.
//!
//! Nothing here knows what the data of a node mean, who leads, or why: the owner of a [`Server`] tells it by a [`Tree`]. Whatever
//! comes from the network is bounded and never panics.
//!
//! | file | holds |
//! | --- | --- |
//! | `codec/` | bytes to requests and replies, and back |
//! | `protocol/` | all requests and responses of ZooKeeper 3.9, for the store and its clients |
//! | `path.rs`, `url.rs` | `/mesos`, `zk://host:2181/mesos` |
//! | `tree.rs` | what is served: a pure value |
//! | `store/` | sessions, reads and watches, with or without a replicated tree |
//! | `server/`, `socket.rs` | the port |
//! | `detector/` | the client |
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod codec;
mod compat;
mod detector;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod path;
pub mod protocol;
mod server;
#[doc(hidden)]
pub mod socket;
#[doc(hidden)]
pub mod store;
mod tree;
mod url;

pub use detector::{Detector, LeaderNode};
pub use path::{InvalidPath, ZnodePath};
pub use server::{Delegate, Limits, Server, Serving, Statistics};
pub use tree::{Announcement, Tree};
pub use url::{InvalidUrl, ZkUrl};
