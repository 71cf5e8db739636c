//! What the clients of a relay's port see: the store, with the relay's node in place of the leader's.
//!
//! That node exists only on this master. Changes of the real leader fire none of their watches.

use std::sync::Arc;

use zookeeper_tree::{Acl, ChangeKind, Code, Node};

use super::client::Client;
use super::hub::{Hub, Server};
use crate::tree::Tree;

pub(crate) struct RelayNode {
    tree: Arc<Tree>,
    nodes: zookeeper_tree::Tree,
    /// Of the last change of the real leader.
    election_zxid: Option<i64>,
}

/// Who is told of a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    All,
    Direct,
    Relayed,
}

impl Audience {
    pub(super) fn includes(self, client: &Client) -> bool {
        self == Audience::All || (self == Audience::Relayed) == client.is_relayed
    }
}

impl RelayNode {
    pub(super) fn directory(&self) -> &str {
        self.tree.directory()
    }

    fn is_leader(&self, path: &str) -> bool {
        path.strip_prefix(self.directory())
            .is_some_and(|rest| rest.starts_with("/json.info_"))
    }

    /// `names` are the children of the directory.
    pub(super) fn replace_leader(&self, names: &mut Vec<String>) {
        names.retain(|name| !self.is_leader(&format!("{}/{name}", self.directory())));
        names.splice(
            ..0,
            self.nodes.children(self.directory()).map(|(name, _)| name.to_owned()),
        );
    }
}

impl Hub {
    pub(super) fn set_relay(&mut self, tree: Option<Arc<Tree>>) {
        let former = self.server.relay.take();
        let Some(tree) = tree else {
            return self
                .clients
                .values_mut()
                .filter(|it| it.is_relayed)
                .for_each(|it| self.server.close(it));
        };
        let deleted = former.iter().map(|it| (ChangeKind::Deleted, it.tree.leader_path()));
        for (change, path) in deleted.chain([
            (ChangeKind::Created, tree.leader_path()),
            (ChangeKind::Children, tree.directory()),
        ]) {
            self.notify_only(Audience::Relayed, change, path, -1, (&[Acl::world(Acl::READ)], None));
        }
        self.server.relay = Some(RelayNode {
            nodes: tree.nodes().1,
            tree,
            election_zxid: None,
        });
    }
}

impl Server {
    pub(super) fn relay_of(&self, client: &Client) -> Option<&RelayNode> {
        self.relay.as_ref().filter(|_| client.is_relayed)
    }

    /// The tree in which this client finds the node.
    pub(super) fn tree_for(&self, client: &Client, path: &str) -> &zookeeper_tree::Tree {
        self.relay_of(client)
            .filter(|it| it.is_leader(path))
            .map_or(&self.tree, |it| &it.nodes)
    }

    pub(super) fn access(&self, client: &Client, path: &str, permissions: i32) -> Result<&Node, Code> {
        if !self.may_read(client, path, |top| self.tree.owner(top)) {
            return Err(Code::NO_AUTH);
        }
        self.tree_for(client, path)
            .access(path, &client.credentials, permissions)
    }

    /// Of a change in the store. The event for a node precedes that for its directory.
    pub(super) fn audience(&mut self, path: &str, zxid: i64) -> Audience {
        let Some(relay) = &mut self.relay else {
            return Audience::All;
        };
        if relay.is_leader(path) {
            relay.election_zxid = Some(zxid);
        } else if path != relay.directory() || relay.election_zxid != Some(zxid) {
            return Audience::All;
        }
        Audience::Direct
    }
}
