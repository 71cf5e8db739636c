//! The writes of clients. Checks run in the order of ZooKeeper's `PrepRequestProcessor`, so that a request with several
//! faults gets the same error.

use std::cmp::Ordering;

use planted::Bug;

use crate::acl::Credentials;
use crate::apply::Transaction;
use crate::effect::{ChangeKind, Limit, Outcome};
use crate::node::{AclList, Data, Node};
use crate::path;
use crate::reserved::SYSTEM_PATHS;
use crate::tree::Tree;
use crate::types::{Acl, Code, Create, NodeKind, Operation, Written};

/// As in ZooKeeper.
const TTL_MS_MAX: i64 = (1 << 40) - 1;
/// Ephemeral nodes of one session; a single command deletes them all.
const EPHEMERALS_MAX: usize = 100_000;

pub(crate) fn require(condition: bool, otherwise: Code) -> Result<(), Code> {
    if condition { Ok(()) } else { Err(otherwise) }
}

fn check_version(actual: i32, expected: i32) -> Result<(), Code> {
    let is_unconditional = expected == -1 || Bug::ZkVersionIgnored.is_injected();
    require(is_unconditional || expected == actual, Code::BAD_VERSION)
}

/// The kind of node that a request creates, and whether it is sequential.
fn mode(create: &Create, session: i64) -> Result<(NodeKind, bool), Code> {
    Ok(match (create.mode, create.ttl_ms.unwrap_or(-1)) {
        (Create::PERSISTENT, ..0) => (NodeKind::Persistent, false),
        (Create::PERSISTENT_SEQUENTIAL, ..0) => (NodeKind::Persistent, true),
        (Create::EPHEMERAL, ..0) => (NodeKind::Ephemeral(session), false),
        (Create::EPHEMERAL_SEQUENTIAL, ..0) => (NodeKind::Ephemeral(session), true),
        (Create::CONTAINER, ..0) => (NodeKind::Container, false),
        (Create::TTL, ttl_ms @ 1..=TTL_MS_MAX) => (NodeKind::Ttl(ttl_ms), false),
        (Create::TTL_SEQUENTIAL, ttl_ms @ 1..=TTL_MS_MAX) => (NodeKind::Ttl(ttl_ms), true),
        _ => return Err(Code::BAD_ARGUMENTS),
    })
}

impl Tree {
    /// The node at `path`, if its ACL grants any of `permissions`.
    pub fn access(&self, path: &str, credentials: &Credentials, permissions: i32) -> Result<&Node, Code> {
        let node = self.node(path).ok_or(Code::NO_NODE)?;
        require(credentials.allows(node.acl(), permissions), Code::NO_AUTH)?;
        Ok(node)
    }

    /// With the number that a sequential node gets.
    pub(crate) fn path_of_new(&self, create: &Create) -> String {
        let is_sequential = mode(create, 0).is_ok_and(|(_, is_sequential)| is_sequential);
        if !is_sequential {
            return create.path.clone();
        }
        let parent = path::split(&create.path).and_then(|(parent, _)| self.node(parent));
        let number = parent.map_or(0, |it| match Bug::ZkSequenceReused.is_injected() {
            true => it.children,
            false => it.sequence,
        });
        format!("{}{number:010}", create.path)
    }

    pub(crate) fn acl_list(&self, path: &str, entries: Vec<Acl>) -> AclList {
        let shared = path::key(path).and_then(|key| self.shared_acl(&key, &entries));
        shared.unwrap_or_else(|| AclList::new(entries))
    }
}

impl Transaction<'_> {
    pub(crate) fn write(&mut self, session: i64, who: &Credentials, operation: &Operation) -> Result<Written, Code> {
        match operation {
            Operation::Create(create) => self.create(session, who, create),
            Operation::Delete { path, version } => self.delete(who, path, *version),
            Operation::SetData { path, data, version } => self.set_data(who, path, data.as_deref(), *version),
            Operation::SetAcl { path, acl, version } => self.set_acl(who, path, acl, *version),
            Operation::Check { path, version } => {
                require(path::is_valid(path), Code::BAD_ARGUMENTS)?;
                check_version(self.tree.access(path, who, Acl::READ)?.version, *version)?;
                Ok(Written::Checked)
            }
        }
    }

    pub(crate) fn multi(
        &mut self,
        operations: &[Operation],
        write: impl Fn(&mut Self, &Operation) -> Result<Written, Code>,
    ) -> Outcome {
        let written = self.atomically(|this| {
            let write = |(index, operation)| write(this, operation).map(Ok).map_err(|code| (index, code));
            operations.iter().enumerate().map(write).collect()
        });
        Outcome::Multi(written.unwrap_or_else(|(failed, code)| {
            let code_at = |index: usize| match index.cmp(&failed) {
                Ordering::Less => Code::OK,
                Ordering::Equal => code,
                Ordering::Greater => Code::RUNTIME_INCONSISTENCY,
            };
            (0..operations.len()).map(code_at).map(Err).collect()
        }))
    }

    fn create(&mut self, session: i64, who: &Credentials, create: &Create) -> Result<Written, Code> {
        let (kind, _) = mode(create, session)?;
        let (parent, _) = path::split(&create.path).ok_or(Code::BAD_ARGUMENTS)?;
        let acl = who.resolve(&create.acl)?;
        let parent = self.tree.access(parent, who, Acl::CREATE)?;
        let path = self.tree.path_of_new(create);
        require(path::is_valid(&path), Code::BAD_ARGUMENTS)?;
        require(self.tree.node(&path).is_none(), Code::NODE_EXISTS)?;
        require(
            !matches!(parent.kind, NodeKind::Ephemeral(_)),
            Code::NO_CHILDREN_FOR_EPHEMERALS,
        )?;
        require(!self.tree.names_a_master(&path), Code::NO_AUTH)?;
        let acl = match parent.acl() == acl {
            true => parent.acl.clone(),
            false => self.tree.acl_list(&path, acl),
        };
        let node = Node::new(self.tree.zxid, self.time_ms, kind, acl, create.data.as_deref());
        self.admit(&path, &node, None)?;
        let stat = create.with_stat.then(|| node.stat());
        self.tree.link(&path, node, self.effects);
        Ok(Written::Created(path, stat))
    }

    fn delete(&mut self, who: &Credentials, path: &str, version: i32) -> Result<Written, Code> {
        let (parent, _) = path::split(path).ok_or(Code::BAD_ARGUMENTS)?;
        require(path != "/" && !SYSTEM_PATHS.contains(&path), Code::BAD_ARGUMENTS)?;
        self.tree.access(parent, who, Acl::DELETE)?;
        let node = self.tree.node(path).ok_or(Code::NO_NODE)?;
        self.protect_leader(path)?;
        check_version(node.version, version)?;
        require(node.children == 0, Code::NOT_EMPTY)?;
        self.tree.unlink(path, self.effects);
        Ok(Written::Deleted)
    }

    fn set_data(&mut self, who: &Credentials, path: &str, data: Option<&[u8]>, version: i32) -> Result<Written, Code> {
        require(path::is_valid(path), Code::BAD_ARGUMENTS)?;
        let former = self.tree.access(path, who, Acl::WRITE)?;
        check_version(former.version, version)?;
        let node = Node {
            data: data.map(Data::new),
            version: former.version.wrapping_add(1),
            mzxid: self.tree.zxid,
            // The clocks of the masters may differ.
            mtime: self.time_ms.max(former.mtime),
            ..former.clone()
        };
        let change = self.tree.change(ChangeKind::Data, path, node.acl.clone());
        let written = self.replace(path, node, former.bytes())?;
        self.effects.push(change);
        Ok(written)
    }

    fn set_acl(&mut self, who: &Credentials, path: &str, acl: &[Acl], version: i32) -> Result<Written, Code> {
        require(path::is_valid(path), Code::BAD_ARGUMENTS)?;
        let acl = who.resolve(acl)?;
        let former = self.tree.access(path, who, Acl::ADMIN)?;
        require(!self.tree.would_hide_leader(path, &acl), Code::NO_AUTH)?;
        check_version(former.aversion, version)?;
        let node = Node {
            acl: self.tree.acl_list(path, acl),
            aversion: former.aversion.wrapping_add(1),
            ..former.clone()
        };
        self.replace(path, node, former.bytes())
    }

    fn replace(&mut self, path: &str, node: Node, former_bytes: u64) -> Result<Written, Code> {
        self.protect_leader(path)?;
        self.admit(path, &node, Some(former_bytes))?;
        let stat = node.stat();
        self.tree.update_node(path, |former| *former = node);
        Ok(Written::Set(stat))
    }

    fn protect_leader(&self, path: &str) -> Result<(), Code> {
        require(self.tree.leader_path() != Some(path), Code::NO_AUTH)
    }

    /// Checks the limits for a node that is new, or replaces one of `former_bytes`. A write that adds nothing always
    /// passes, so that clients can still work in a full store and clean it up.
    pub(crate) fn admit(&mut self, path: &str, node: &Node, former_bytes: Option<u64>) -> Result<(), Code> {
        if self.enforces_quotas && !self.tree.quotas.is_empty() {
            let former = self.tree.node(path).map_or(0, Node::data_length);
            let (nodes, bytes) = (former_bytes.is_none().into(), node.data_length().saturating_sub(former));
            require(self.tree.quotas_admit(path, nodes, bytes), Code::QUOTA_EXCEEDED)?;
        }
        let added = match former_bytes {
            Some(former) if node.bytes() <= former => return Ok(()),
            Some(former) => node.bytes() - former,
            None => {
                self.enforce(Limit::Nodes, (self.tree.node_count() as u64) < self.limits.nodes)?;
                if let NodeKind::Ephemeral(session) = node.kind {
                    self.enforce(
                        Limit::Ephemerals,
                        self.tree.ephemeral_count_of(session) < EPHEMERALS_MAX,
                    )?;
                }
                path.len() as u64 + node.bytes()
            }
        };
        self.enforce(Limit::NodeBytes, node.data_length() <= self.limits.node_bytes)?;
        self.enforce(Limit::TotalBytes, self.tree.bytes() + added <= self.limits.total_bytes)
    }
}
