//! Nodes and their metadata, and their JSON form in the masters' `/zookeeper` endpoints.

use std::fmt::{self, Display, Formatter};

use serde::{Deserialize, Serialize};
use zookeeper_tree::{Acl, Stat};

/// The lifetime of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Until it is deleted.
    #[default]
    Persistent,
    /// Until its session ends.
    Ephemeral,
    /// Until its last child is deleted.
    Container,
    /// Until it is childless and unchanged for this many milliseconds.
    Ttl(i64),
}

impl Display for Mode {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Mode::Persistent => formatter.write_str("persistent"),
            Mode::Ephemeral => formatter.write_str("ephemeral"),
            Mode::Container => formatter.write_str("container"),
            Mode::Ttl(millis) => write!(formatter, "TTL {millis} ms"),
        }
    }
}

/// A node, without its children.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types describe the fields")]
pub struct Node {
    pub path: String,
    pub mode: Mode,
    /// Null differs from empty. Base64 in JSON.
    #[serde(with = "base64_or_null")]
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl>,
    pub stat: Stat,
}

impl Node {
    /// The approximate size of the node in a batch, before any escaping.
    pub fn batch_bytes(&self) -> usize {
        let acl: usize = self.acl.iter().map(|acl| 32 + acl.scheme.len() + acl.id.len()).sum();
        256 + self.path.len() + self.data.as_ref().map_or(0, Vec::len) + acl
    }
}

/// A response of `GET /zookeeper/nodes`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeBatch {
    /// In depth-first order, parents first.
    pub nodes: Vec<Node>,
    /// Whether more nodes follow the last one.
    pub more: bool,
    /// The parent of the leading master's node.
    pub leader_directory: String,
    /// With `depth=0`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<Room>,
}

/// What the limits of the store leave for further writes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Room {
    /// The most data in one node.
    pub node_bytes: u64,
    /// Further nodes.
    pub nodes: u64,
    /// Further bytes of paths, data and ACLs.
    pub bytes: u64,
    /// Each subtree with a quota, and the further nodes and bytes of data that its hard limits allow.
    pub quotas: Vec<(String, Option<u64>, Option<u64>)>,
}

/// The body of `POST /zookeeper/import`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ImportBatch {
    /// Paths to delete, children first.
    pub remove: Vec<String>,
    /// Nodes to create or overwrite afterwards, parents first.
    pub nodes: Vec<Node>,
    /// The source's last zxid. Later changes get higher ones.
    pub zxid: i64,
}

mod base64_or_null {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(data: &Option<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
        data.as_ref()
            .map(|data| BASE64_STANDARD.encode(data))
            .serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<u8>>, D::Error> {
        let decoded = Option::<String>::deserialize(deserializer)?.map(|text| BASE64_STANDARD.decode(text));
        decoded.transpose().map_err(serde::de::Error::custom)
    }
}
