//! A node. Its data and ACL are shared and carry their hashes, so that updating a counter never costs their size.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::types::{Acl, NodeKind, Stat};

/// A node, without its path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub(crate) czxid: i64,
    pub(crate) mzxid: i64,
    pub(crate) pzxid: i64,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    pub(crate) aversion: i32,
    /// The number of children ever created.
    pub(crate) sequence: i32,
    pub(crate) children: i32,
    pub(crate) kind: NodeKind,
    pub(crate) acl: AclList,
    pub(crate) data: Option<Data>,
}

impl Node {
    pub(crate) fn new(zxid: i64, time_ms: i64, kind: NodeKind, acl: AclList, data: Option<&[u8]>) -> Node {
        Node {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time_ms,
            mtime: time_ms,
            version: 0,
            aversion: 0,
            sequence: 0,
            children: 0,
            kind,
            acl,
            data: data.map(Data::new),
        }
    }

    /// The data; `None` is the protocol's null.
    pub fn data(&self) -> Option<&[u8]> {
        self.data.as_ref().map(Data::bytes)
    }

    /// Who may access it.
    pub fn acl(&self) -> &[Acl] {
        self.acl.entries()
    }

    /// What ends its life.
    pub fn kind(&self) -> NodeKind {
        self.kind
    }

    /// The metadata that clients see.
    pub fn stat(&self) -> Stat {
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            // Counts creations and deletions.
            cversion: self.sequence.wrapping_mul(2).wrapping_sub(self.children),
            aversion: self.aversion,
            ephemeral_owner: match self.kind {
                NodeKind::Ephemeral(session) => session,
                _ => 0,
            },
            data_length: i32::try_from(self.data().map_or(0, <[u8]>::len)).unwrap_or(i32::MAX),
            num_children: self.children,
            pzxid: self.pzxid,
        }
    }

    /// Whether a sweep at `now_ms` deletes it.
    pub(crate) fn is_expired(&self, now_ms: i64) -> bool {
        match self.kind {
            NodeKind::Container => self.children == 0 && self.sequence != 0,
            NodeKind::Ttl(ttl_ms) => self.children == 0 && now_ms.saturating_sub(self.mtime) > ttl_ms,
            NodeKind::Persistent | NodeKind::Ephemeral(_) => false,
        }
    }

    pub(crate) fn data_length(&self) -> u64 {
        self.data().map_or(0, <[u8]>::len) as u64
    }

    /// What it counts towards the total size, besides its path.
    pub(crate) fn bytes(&self) -> u64 {
        self.data_length() + self.acl.0.bytes as u64
    }

    pub(crate) fn hash(&self, key: &str) -> u128 {
        let (kind, parameter) = match self.kind {
            NodeKind::Persistent => (0, 0),
            NodeKind::Ephemeral(session) => (1, session),
            NodeKind::Container => (2, 0),
            NodeKind::Ttl(ttl_ms) => (3, ttl_ms),
        };
        let words = [
            self.czxid,
            self.mzxid,
            self.pzxid,
            self.ctime,
            self.mtime,
            self.version.into(),
            self.aversion.into(),
            self.sequence.into(),
            self.children.into(),
            kind,
            parameter,
            self.acl.0.hash.cast_signed(),
            self.data.as_ref().map_or(0, Data::hash),
        ];
        xxh3_128_with_seed(words.map(i64::to_le_bytes).as_flattened(), xxh3_64(key.as_bytes()))
    }
}

/// The hash of the bytes, then the bytes, in one allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Data(Arc<[u8]>);

impl Data {
    pub(crate) fn new(bytes: &[u8]) -> Data {
        Data([&xxh3_64(bytes).to_le_bytes(), bytes].concat().into())
    }

    fn bytes(&self) -> &[u8] {
        &self.0[size_of::<u64>()..]
    }

    fn hash(&self) -> i64 {
        self.0.first_chunk().copied().map_or(0, i64::from_le_bytes)
    }
}

impl Serialize for Data {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.bytes())
    }
}

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(|bytes| Data::new(&bytes))
    }
}

/// An access control list that is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclList(Arc<HashedAcl>);

#[derive(Debug, PartialEq, Eq)]
struct HashedAcl {
    hash: u64,
    bytes: usize,
    entries: Vec<Acl>,
}

impl AclList {
    pub(crate) fn new(entries: Vec<Acl>) -> AclList {
        let encoded = crate::encode(&entries, Vec::new());
        AclList(Arc::new(HashedAcl {
            hash: xxh3_64(&encoded),
            bytes: encoded.len(),
            entries,
        }))
    }

    pub(crate) fn world(permissions: i32) -> AclList {
        AclList::new(vec![Acl::world(permissions)])
    }

    /// The entries.
    pub fn entries(&self) -> &[Acl] {
        &self.0.entries
    }
}

impl Serialize for AclList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.entries().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AclList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(AclList::new)
    }
}
