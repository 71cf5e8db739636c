//! The tree as records for snapshots.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::node::Node;
use crate::tree::{Leader, Session, Tree};

/// One part of a tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record(Kind);

/// Stored: only append variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    Head(Box<Head>),
    Session(Arc<Session>),
    Node(Arc<str>, Arc<Node>),
    /// The path of a top-level node, and its owner. Since cluster version 21.
    Owner(Arc<str>, Arc<str>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    zxid: i64,
    leader: Option<Leader>,
    last_batches: Vec<(u64, u64)>,
}

impl Record {
    /// Its term in [`Tree::state_hash`].
    pub fn hash(&self) -> u128 {
        match &self.0 {
            Kind::Head(head) => crate::hash(head),
            Kind::Session(session) => crate::hash(session),
            Kind::Node(key, node) => node.hash(key),
            Kind::Owner(top, owner) => crate::hash(&(top, owner)),
        }
    }
}

impl Tree {
    /// Everything in the tree; nothing if the store was never used.
    pub fn records(&self) -> impl Iterator<Item = Record> {
        let sessions = self.sessions.values().cloned().map(Kind::Session);
        let nodes = self
            .nodes
            .iter()
            .map(|(key, node)| Kind::Node(key.clone(), node.clone()));
        let owners = self
            .owners
            .iter()
            .map(|(top, owner)| Kind::Owner(top.clone(), owner.clone()));
        self.head()
            .into_iter()
            .chain(sessions.chain(nodes).chain(owners).map(Record))
    }

    /// Adds a record of another tree. Once all are added, the trees are equal.
    pub fn put_record(&mut self, record: Record) {
        match record.0 {
            Kind::Head(head) => {
                self.zxid = head.zxid;
                self.leader = head.leader;
                self.last_batches = head.last_batches.into_iter().collect();
            }
            Kind::Session(session) => self.put_session(session),
            Kind::Owner(top, owner) => self.put_owner(top, owner),
            Kind::Node(key, mut node) => {
                if let Some(shared) = self.shared_acl(&key, node.acl()) {
                    Arc::make_mut(&mut node).acl = shared;
                }
                self.put_node(key, node);
            }
        }
    }

    /// The wrapping sum over the hashes of all records, without visiting them.
    pub fn state_hash(&self) -> u128 {
        self.hash.wrapping_add(self.head().map_or(0, |head| head.hash()))
    }

    fn head(&self) -> Option<Record> {
        let head = || Head {
            zxid: self.zxid,
            leader: self.leader.clone(),
            last_batches: self.last_batches.clone().into_iter().collect(),
        };
        (self.zxid != 0).then(|| Record(Kind::Head(Box::new(head()))))
    }
}
