//! The ZooKeeper store.

use serde::{Deserialize, Serialize};

use super::{List, Time};

/// The size of the store, and one of its nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ZkTree {
    pub nodes: u64,
    pub bytes: u64,
    pub sessions: u64,
    /// `None` if the master runs without `--zk_store`.
    pub node: Option<Znode>,
    /// The first [`ZkTree::PREVIEW_BYTES`] of the node's data, with invalid UTF-8 replaced.
    pub preview: String,
    /// `None`, and no preview either, unless the node's ACL lets every client read it.
    pub children: Option<List<Znode>>,
}

impl ZkTree {
    pub const PREVIEW_BYTES: usize = 4096;
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Znode {
    pub path: String,
    /// Such as `persistent` or `ephemeral`.
    pub kind: String,
    /// The owner of an ephemeral node.
    pub session: Option<String>,
    pub bytes: u64,
    pub children: u64,
    pub version: i32,
    pub created_at: Option<Time>,
    pub modified_at: Option<Time>,
    /// Entries such as `world:anyone:r`, without password hashes.
    pub acl: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ZkSession {
    /// Hexadecimal, as ZooKeeper clients log it.
    pub id: String,
    pub address: String,
    /// The node id of the master that the client last connected to.
    pub master: u64,
    pub timeout_micros: u64,
    pub opened_at: Time,
    pub ephemerals: u64,
    /// One of its ephemeral nodes that every client can list.
    pub example: Option<String>,
}
