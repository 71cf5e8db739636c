//! The JSON types that the Kubernetes manager shares with the commands and the masters. No I/O.
//!
//! They are stored, and cross releases: a new field needs a default.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod details;
mod nodes;
mod overview;
mod requests;
mod spec;
mod status;
mod version;

pub use access::{AUTHORIZE_PATH, Access, Grant, Verb};
pub use details::{Backups, Database, Details};
pub use nodes::{NodeRelease, NodesConfig, ProgramExit};
pub use overview::{OVERVIEW_PATH, Overview};
pub use requests::{Changes, RotatedKeys, User};
pub use spec::{Network, Spec, split_flag};
pub use status::{ComponentStatus, Manager, MemberStatus, NodeCounts, Phase, Status, Wait};
pub use version::Version;

/// The managers' subtree of the ZooKeeper store.
pub const ROOT: &str = "/mesoraft-kubernetes";
/// An ephemeral node with the active [`Manager`].
pub const LEADER: &str = "/mesoraft-kubernetes/leader";
/// Has an ephemeral child for each running [`Manager`].
pub const MANAGERS: &str = "/mesoraft-kubernetes/managers";
/// Has a child with the [`Status`] of each cluster, which is stale while there is no [`LEADER`].
pub const STATUSES: &str = "/mesoraft-kubernetes/status";

/// Whether the text is valid as the value of a label, and as a key without a prefix.
pub fn is_label(text: &str) -> bool {
    let is_edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    let is_inner = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    text.len() <= 63 && is_edge(text.chars().next()) && is_edge(text.chars().last()) && text.chars().all(is_inner)
}
