//! The state, and the few functions through which it changes; they maintain its indexes, size and hash.

use std::net::IpAddr;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::command::Attachment;
use crate::node::{AclList, Node};
use crate::path;
use crate::quota::Quota;
use crate::types::{Acl, NodeKind};

/// Nodes and sessions. A clone takes constant time. The default is a store that was never used: it has not even a root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    pub(crate) zxid: i64,
    pub(crate) leader: Option<Leader>,
    /// By master.
    pub(crate) last_batches: OrdMap<u64, u64>,
    /// By [`path::key`].
    pub(crate) nodes: OrdMap<Arc<str>, Arc<Node>>,
    pub(crate) sessions: OrdMap<i64, Arc<Session>>,
    /// Paths by session.
    ephemerals: OrdMap<i64, OrdSet<Arc<str>>>,
    /// Keys of containers and TTL nodes.
    expiring: OrdSet<Arc<str>>,
    sessions_by_address: OrdMap<IpAddr, u64>,
    bytes: u64,
    /// By the path of their subtree.
    pub(crate) quotas: OrdMap<Arc<str>, Quota>,
    /// Principals, by the path of a top-level node.
    pub(crate) owners: OrdMap<Arc<str>, Arc<str>>,
    /// Wrapping sum over nodes, sessions and owners.
    pub(crate) hash: u128,
}

/// The leading master's node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Leader {
    pub(crate) rank: i64,
    pub(crate) path: Arc<str>,
}

/// A client's session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The zxid that opened it.
    pub id: i64,
    /// The negotiated timeout.
    pub timeout_ms: u32,
    /// Where the client last connected from.
    pub address: IpAddr,
    /// The node id of the master that it last connected to.
    pub master: u64,
    /// When it was opened, in milliseconds since 1970.
    pub opened_ms: i64,
    pub(crate) generation: u32,
    pub(crate) password_hash: [u8; 20],
}

impl Session {
    /// Identifies its latest connection.
    pub fn attachment(&self) -> Attachment {
        Attachment {
            session: self.id,
            generation: self.generation,
        }
    }
}

impl Tree {
    /// The id of the last transaction.
    pub fn zxid(&self) -> i64 {
        self.zxid
    }

    /// The node at `path`.
    pub fn node(&self, path: &str) -> Option<&Node> {
        self.nodes.get(path::key(path)?.as_str()).map(|node| &**node)
    }

    /// The children of `path`, sorted by name.
    pub fn children<'t>(&'t self, path: &str) -> impl Iterator<Item = (&'t str, &'t Node)> + use<'t> {
        self.children_after(path, "")
    }

    /// The children of `path` whose names sort after `name`.
    pub fn children_after<'t>(&'t self, path: &str, name: &str) -> impl Iterator<Item = (&'t str, &'t Node)> + use<'t> {
        let stem = path::stem(path);
        let name_at = stem.len() + 1;
        let (after, end): (Arc<str>, Arc<str>) = (format!("{stem}\0{name}").into(), format!("{stem}\u{1}").into());
        let children = self.nodes.range::<_, Arc<str>>((Excluded(after), Excluded(end)));
        children.map(move |(key, node)| (&key[name_at..], &**node))
    }

    /// The number of nodes below `path`, at any depth.
    pub fn descendant_count(&self, path: &str) -> usize {
        match path::stem(path) {
            "" => self.nodes.len().saturating_sub(1),
            stem => self.descendants(stem).count(),
        }
    }

    /// `path` is not the root.
    pub(crate) fn descendants(&self, path: &str) -> impl Iterator<Item = &Node> {
        // '0' follows '/'.
        let (first, end): (Arc<str>, Arc<str>) = (format!("{path}/").into(), format!("{path}0").into());
        let deeper = self.nodes.range::<_, Arc<str>>((Included(first), Excluded(end)));
        let children = self.children(path).map(|(_, node)| node);
        children.chain(deeper.map(|(_, node)| &**node))
    }

    /// The number of nodes, including the root.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The size of all paths, data and ACLs.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The paths of the containers and TTL nodes that are due for deletion.
    pub fn expired_nodes(&self, now_ms: i64) -> impl Iterator<Item = String> {
        let is_expired = move |key: &&Arc<str>| self.nodes.get(*key).is_some_and(|node| node.is_expired(now_ms));
        self.expiring.iter().filter(is_expired).map(|key| path::of_key(key))
    }

    /// The open sessions, oldest first.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values().map(|session| &**session)
    }

    /// The open session with this id.
    pub fn session(&self, id: i64) -> Option<&Session> {
        self.sessions.get(&id).map(|session| &**session)
    }

    /// The number of open sessions.
    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// The paths of a session's ephemeral nodes, sorted.
    pub fn ephemerals(&self, session: i64) -> impl Iterator<Item = &str> {
        self.ephemerals.get(&session).into_iter().flatten().map(|path| &**path)
    }

    /// The number of ephemeral nodes, including the leader's.
    pub fn ephemeral_count(&self) -> usize {
        self.ephemerals.values().map(OrdSet::len).sum()
    }

    /// The id of the last batch applied from a master, or 0.
    pub fn last_batch(&self, master: u64) -> u64 {
        self.last_batches.get(&master).copied().unwrap_or(0)
    }

    pub(crate) fn ephemeral_count_of(&self, session: i64) -> usize {
        self.ephemerals.get(&session).map_or(0, OrdSet::len)
    }

    pub(crate) fn session_count_of(&self, address: IpAddr) -> u64 {
        self.sessions_by_address.get(&address).copied().unwrap_or(0)
    }

    /// The list of the node that precedes `key`, if it has these entries. Neighbours nearly always do.
    pub(crate) fn shared_acl(&self, key: &str, entries: &[Acl]) -> Option<AclList> {
        let (_, neighbour) = self.nodes.get_prev(key)?;
        (neighbour.acl() == entries).then(|| neighbour.acl.clone())
    }

    /// Adds or replaces a node, without updating its parent.
    pub(crate) fn put_node(&mut self, key: Arc<str>, node: Arc<Node>) {
        let former = self.nodes.insert(key.clone(), node.clone());
        if let Some(former) = &former {
            self.unindex(&key, former);
        }
        self.update_quotas(&key, former.map(|former| former.data_length()), Some(&node));
        self.hash = self.hash.wrapping_add(node.hash(&key));
        self.bytes += key.len() as u64 + node.bytes();
        match node.kind {
            NodeKind::Persistent => None,
            NodeKind::Ephemeral(owner) => self
                .ephemerals
                .entry(owner)
                .or_default()
                .insert(path::of_key(&key).into()),
            NodeKind::Container | NodeKind::Ttl(_) => self.expiring.insert(key),
        };
    }

    /// Removes a node, without updating its parent.
    pub(crate) fn take_node(&mut self, path: &str) -> Option<Arc<Node>> {
        let key = path::key(path)?;
        let node = self.nodes.remove(key.as_str())?;
        self.unindex(&key, &node);
        self.update_quotas(&key, Some(node.data_length()), None);
        Some(node)
    }

    fn unindex(&mut self, key: &str, node: &Node) {
        self.hash = self.hash.wrapping_sub(node.hash(key));
        self.bytes -= key.len() as u64 + node.bytes();
        match node.kind {
            NodeKind::Persistent => {}
            NodeKind::Ephemeral(owner) => {
                let paths = self.ephemerals.entry(owner).or_default();
                paths.remove(path::of_key(key).as_str());
                if paths.is_empty() {
                    self.ephemerals.remove(&owner);
                }
            }
            NodeKind::Container | NodeKind::Ttl(_) => drop(self.expiring.remove(key)),
        }
    }

    /// Changes anything of a node but its kind.
    pub(crate) fn update_node(&mut self, path: &str, update: impl FnOnce(&mut Node)) -> Option<Arc<Node>> {
        let key = path::key(path)?;
        let node = self.nodes.get_mut(key.as_str())?;
        let (hash, bytes, length) = (node.hash(&key), node.bytes(), node.data_length());
        update(Arc::make_mut(node));
        let node = node.clone();
        self.hash = self.hash.wrapping_sub(hash).wrapping_add(node.hash(&key));
        self.bytes = self.bytes - bytes + node.bytes();
        self.update_quotas(&key, Some(length), Some(&node));
        Some(node)
    }

    pub(crate) fn put_session(&mut self, session: Arc<Session>) {
        self.remove_session(session.id);
        self.hash = self.hash.wrapping_add(crate::hash(&session));
        *self.sessions_by_address.entry(session.address).or_default() += 1;
        self.sessions.insert(session.id, session);
    }

    pub(crate) fn remove_session(&mut self, id: i64) {
        let Some(session) = self.sessions.remove(&id) else {
            return;
        };
        self.hash = self.hash.wrapping_sub(crate::hash(&session));
        match self.session_count_of(session.address) {
            ..=1 => self.sessions_by_address.remove(&session.address),
            count => self.sessions_by_address.insert(session.address, count - 1),
        };
    }
}
