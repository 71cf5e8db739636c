//! Which identity a top-level node belongs to, with everything below it. This comes before the nodes' ACLs.
//!
//! The root, the system nodes and the leader's directory with its ancestors belong to the masters, so their children are the
//! top-level nodes. A tree without an owner is older than this rule, or was copied here. Nothing records who uses it, so the first
//! identity that writes to it becomes its owner.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acl::Credentials;
use crate::apply::Transaction;
use crate::operations::require;
use crate::path;
use crate::reserved::SYSTEM_PATHS;
use crate::tree::Tree;
use crate::types::{Code, Create, Operation, Written};

/// The principals that are granted a tree, by its path.
pub type Grants = BTreeMap<Arc<str>, Vec<Arc<str>>>;

/// The identity of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    /// The owner of what it creates.
    pub name: Arc<str>,
    /// Another owner whose trees it may use.
    pub alias: Option<Arc<str>>,
    /// It may use every tree.
    pub is_operator: bool,
}

impl Tenant {
    /// Whether it may use the tree at `top`.
    pub fn may_use(&self, top: &str, owner: Option<&str>, grants: &Grants) -> bool {
        let grantees = grants.get(top);
        self.is_operator
            || grantees.is_some_and(|names| names.contains(&self.name))
            || owner.map_or(grantees.is_none(), |it| {
                *self.name == *it || self.alias.as_deref() == Some(it)
            })
    }
}

/// Who writes, as the log stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// For the nodes' ACLs.
    pub credentials: Credentials,
    tenant: Tenant,
    /// Only of the trees that it writes to.
    grants: Grants,
}

impl Operation {
    fn path(&self) -> &str {
        match self {
            Operation::Create(Create { path, .. })
            | Operation::Delete { path, .. }
            | Operation::SetData { path, .. }
            | Operation::SetAcl { path, .. }
            | Operation::Check { path, .. } => path,
        }
    }
}

impl Tree {
    /// The top-level node at or above `path`. A quota counts as part of the tree that it limits.
    pub fn top_of<'p>(&self, path: &'p str) -> Option<&'p str> {
        let [system, _, quotas] = SYSTEM_PATHS;
        let path = path
            .strip_prefix(quotas)
            .filter(|it| it.starts_with('/'))
            .unwrap_or(path);
        let is_above_leader = |it: &&str| {
            let rest = self.leader_path().and_then(|leader| leader.strip_prefix(*it));
            rest.is_some_and(|rest| rest.starts_with('/'))
        };
        let top = path::enclosing(path).find(|it| !is_above_leader(it))?;
        (top.len() > 1 && top != system).then_some(top)
    }

    /// Of a top-level node. It is empty if the tree was taken from its owner.
    pub fn owner(&self, top: &str) -> Option<&str> {
        self.owners.get(top).map(|it| &**it)
    }

    /// The top-level nodes that have no owner.
    pub fn unowned_trees(&self) -> Vec<String> {
        let directories = self
            .leader_directory()
            .into_iter()
            .flat_map(path::enclosing)
            .chain(["/"]);
        let children =
            directories.flat_map(|it| self.children(it).map(move |(name, _)| [path::stem(it), name].join("/")));
        let is_unowned = |it: &String| self.top_of(it) == Some(it) && self.owner(it).is_none() && !self.is_reserved(it);
        children.filter(is_unowned).collect()
    }

    /// If `principal` owns this tree, leaves it to operators and to those that are granted it.
    pub fn disown(&mut self, top: &str, principal: &str) {
        if self.owner(top) == Some(principal) {
            self.put_owner(top.into(), "".into());
        }
    }

    /// The writer of these operations.
    pub fn writer(&self, credentials: Credentials, tenant: Tenant, all: &Grants, operations: &[Operation]) -> Writer {
        let tops = operations.iter().filter_map(|it| self.top_of(it.path()));
        let grants = tops.filter_map(|top| all.get_key_value(top));
        Writer {
            credentials,
            tenant,
            grants: grants.map(|(top, names)| (top.clone(), names.clone())).collect(),
        }
    }

    pub(crate) fn put_owner(&mut self, top: Arc<str>, owner: Arc<str>) {
        self.remove_owner(&top);
        self.hash = self.hash.wrapping_add(crate::hash(&(&top, &owner)));
        self.owners.insert(top, owner);
    }

    pub(crate) fn remove_owner(&mut self, top: &str) {
        if let Some(former) = self.owners.remove_with_key(top) {
            self.hash = self.hash.wrapping_sub(crate::hash(&former));
        }
    }
}

impl Transaction<'_> {
    pub(crate) fn write_as(&mut self, session: i64, writer: &Writer, operation: &Operation) -> Result<Written, Code> {
        let (
            Writer {
                credentials,
                tenant,
                grants,
            },
            is_create,
        ) = (writer, matches!(operation, Operation::Create(_)));
        let path = match operation {
            Operation::Create(create) => self.tree.path_of_new(create),
            _ => operation.path().to_owned(),
        };
        require(path::is_valid(&path), Code::BAD_ARGUMENTS)?;
        let is_check = matches!(operation, Operation::Check { .. });
        let is_operator = tenant.is_operator || credentials.is_superuser;
        let Some(top) = self.tree.top_of(&path) else {
            // Clients create each ancestor of their node, and expect to hear that it exists.
            let is_harmless = is_check || (is_create && self.tree.node(&path).is_some());
            require(is_operator || is_harmless, Code::NO_AUTH)?;
            return self.write(session, credentials, operation);
        };
        let (owner, is_quota) = (self.tree.owner(top), path.starts_with("/zookeeper/"));
        let may_use = tenant.may_use(top, owner, grants) && (owner.is_some() || !is_quota || grants.contains_key(top));
        require(is_operator || may_use, Code::NO_AUTH)?;
        let takes_over = !is_operator || (is_create && path == top);
        if owner.is_some() || is_check || is_quota || !takes_over {
            return self.write(session, credentials, operation);
        }
        // First, because the events of the write are only for those who may read the tree.
        self.tree.put_owner(top.into(), tenant.name.clone());
        self.write(session, credentials, operation)
            .inspect_err(|_| self.tree.remove_owner(top))
    }
}

#[cfg(test)]
mod tests;
