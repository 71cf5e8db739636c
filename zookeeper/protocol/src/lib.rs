//! The ZooKeeper protocol, and a [`Detector`] that finds the leading master with it. The server is in the crate `zookeeper-server`.
//!
//! Whatever comes from the network is bounded and never panics.
//!
//! | file | holds |
//! | --- | --- |
//! | `codec/` | frames, the handshake, reply headers and events |
//! | `protocol/` | all requests and responses of ZooKeeper 3.9, for the store and its clients |
//! | `path.rs`, `url.rs` | `/mesos`, `zk://host:2181/mesos` |
//! | `client/` | a client that pipelines calls |
//! | `detector/` | finds the leader |
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod client;
pub mod codec;
mod detector;
mod path;
pub mod protocol;
mod url;

pub use detector::{Detector, LeaderNode};
pub use path::{InvalidPath, ZnodePath};
pub use url::{InvalidUrl, ZkUrl};
