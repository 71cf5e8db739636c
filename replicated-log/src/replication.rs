//! openraft's network: the entries, heartbeats, votes and snapshots that it sends, and the follower that receives them.
//!
//! `client` is the leader's side, with two shortcuts: `head_start` and `commits`. `follower` and `snapshot_receiver` are the other
//! side. Both tell `liveness` what they hear, and let `integrity` check it.

pub(crate) mod client;
pub(crate) mod commits;
pub(crate) mod follower;
pub(crate) mod head_start;
pub(crate) mod snapshot_receiver;
