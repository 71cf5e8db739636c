//! The ZooKeeper protocol, and a [`Detector`] that finds the leading master with it. The server is in the crate `detection`.
//!
//! Whatever comes from the network is bounded and never panics.
//!
//! | file | holds |
//! | --- | --- |
//! | `codec/` | bytes to requests and replies, and back |
//! | `protocol/` | all requests and responses of ZooKeeper 3.9, for the store and its clients |
//! | `path.rs`, `url.rs` | `/mesos`, `zk://host:2181/mesos` |
//! | `detector/` | the client |
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod codec;
mod detector;
mod path;
pub mod protocol;
mod url;

pub use detector::{Detector, LeaderNode};
pub use path::{InvalidPath, ZnodePath};
pub use url::{InvalidUrl, ZkUrl};
