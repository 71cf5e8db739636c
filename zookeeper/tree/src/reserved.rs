//! The nodes that belong to the masters: ZooKeeper's system nodes, and the node that names the leader.

use std::sync::Arc;

use crate::acl::Credentials;
use crate::apply::Transaction;
use crate::command::Announce;
use crate::node::{AclList, Node};
use crate::path;
use crate::tree::{Leader, Tree};
use crate::types::{Acl, NodeKind};

/// The nodes that every ZooKeeper has besides the root.
pub(crate) const SYSTEM_PATHS: [&str; 3] = ["/zookeeper", "/zookeeper/config", "/zookeeper/quota"];

impl Tree {
    /// A tree with nothing but the leader's node and its ancestors, which everybody may read. Its zxid is the leader's rank.
    pub fn of_leader(
        &Announce {
            rank,
            ref path,
            ref data,
        }: &Announce,
        time_ms: i64,
    ) -> Tree {
        let (mut tree, acl) = (Tree::default(), AclList::world(Acl::READ));
        tree.zxid = rank;
        for (end, _) in path.match_indices('/') {
            let mut node = Node::new(0, 0, NodeKind::Persistent, acl.clone(), Some(&[]));
            (node.children, node.sequence) = (1, 1);
            if Some(end) == path.rfind('/') {
                // The version of the children, twice the sequence, changes with each leader.
                (node.pzxid, node.sequence) = (rank, (rank % (1 << 30)) as i32);
            }
            tree.overwrite(&path[..end.max(1)], node);
        }
        let kind = NodeKind::Ephemeral(rank.max(1));
        tree.overwrite(path, Node::new(rank, time_ms, kind, acl, Some(data)));
        tree
    }

    /// The path of the leading master's node.
    pub fn leader_path(&self) -> Option<&str> {
        self.leader.as_ref().map(|leader| &*leader.path)
    }

    /// The parent of the leading master's node.
    pub fn leader_directory(&self) -> Option<&str> {
        path::split(self.leader_path()?).map(|(directory, _)| directory)
    }

    /// The [rank](Announce::rank) of the leading master's node, or 0.
    pub fn leader_rank(&self) -> i64 {
        self.leader.as_ref().map_or(0, |leader| leader.rank)
    }

    /// Whether only the masters may create or delete a node at `path`.
    pub fn is_reserved(&self, path: &str) -> bool {
        SYSTEM_PATHS.contains(&path) || self.names_a_master(path)
    }

    /// Whether a leader detector would take a node at `path` for a master. That of Mesos accepts any name whose last
    /// part is a number (`GroupProcess::cache`); the others look for a prefix.
    pub(crate) fn names_a_master(&self, path: &str) -> bool {
        let in_directory = path::split(path).filter(|(parent, _)| Some(*parent) == self.leader_directory());
        in_directory.is_some_and(|(_, name)| {
            let last = name.rsplit('_').find(|part| !part.is_empty()).unwrap_or_default();
            let is_hexadecimal = matches!(last.trim_start_matches('-').get(..2), Some("0x" | "0X"));
            name.starts_with("json.info") || name.starts_with("info_") || last.parse::<i64>().is_ok() || is_hexadecimal
        })
    }

    /// Whether `acl` at `path` would keep agents from finding the leader.
    pub(crate) fn would_hide_leader(&self, path: &str, acl: &[Acl]) -> bool {
        self.leader_directory() == Some(path) && !Credentials::default().allows(acl, Acl::READ)
    }

    pub(crate) fn create_system_nodes(&mut self) {
        let [system, config, quota] = SYSTEM_PATHS;
        let nodes = [
            ("/", 1, 0, Acl::ALL),
            (system, 2, 0, Acl::ALL),
            (config, 0, -1, Acl::READ),
            (quota, 0, 0, Acl::ALL),
        ];
        for (path, children, aversion, permissions) in nodes {
            let node = Node::new(0, 0, NodeKind::Persistent, AclList::world(permissions), Some(&[]));
            self.overwrite(
                path,
                Node {
                    children,
                    aversion,
                    ..node
                },
            );
        }
    }

    pub(crate) fn overwrite(&mut self, path: &str, node: Node) {
        if let Some(key) = path::key(path) {
            self.put_node(key.into(), Arc::new(node));
        }
    }
}

impl Transaction<'_> {
    /// No limit applies: a full store must not hide the leader.
    pub(crate) fn announce(&mut self, announce: &Announce) {
        let Announce { rank, path, data } = announce;
        if *rank <= self.tree.leader_rank() {
            return;
        }
        let leader = Leader {
            rank: *rank,
            path: path.as_str().into(),
        };
        if let Some(former) = self.tree.leader.replace(leader) {
            self.tree.unlink(&former.path, self.effects);
        }
        for (end, _) in path.match_indices('/').skip(1) {
            self.claim_directory(&path[..end]);
        }
        self.remove_subtree(path);
        // No session has this id. Tools expect a master's node to be ephemeral.
        let kind = NodeKind::Ephemeral(self.tree.zxid);
        let node = Node::new(
            self.tree.zxid,
            self.time_ms,
            kind,
            AclList::world(Acl::READ),
            Some(data),
        );
        self.tree.link(path, node, self.effects);
    }

    /// After a change of `--zk_path`, a client's node may be in the way.
    fn claim_directory(&mut self, path: &str) {
        let Some(mut node) = self.tree.node(path).cloned() else {
            let node = Node::new(
                self.tree.zxid,
                self.time_ms,
                NodeKind::Persistent,
                AclList::world(Acl::ALL),
                Some(&[]),
            );
            return self.tree.link(path, node, self.effects);
        };
        node.kind = NodeKind::Persistent;
        if self.tree.would_hide_leader(path, node.acl()) {
            node.acl = AclList::new([node.acl(), &[Acl::world(Acl::READ)]].concat());
        }
        self.tree.overwrite(path, node);
    }

    fn remove_subtree(&mut self, root: &str) {
        let mut paths = vec![root.to_owned()];
        while let Some(path) = paths.pop() {
            let child = self
                .tree
                .children(&path)
                .next()
                .map(|(name, _)| format!("{path}/{name}"));
            match child {
                Some(child) => paths.extend([path, child]),
                None => self.tree.unlink(&path, self.effects),
            }
        }
    }
}
