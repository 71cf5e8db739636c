//! Keeps a client that has an identity from the trees of others. The tree itself judges writes, in the order of the log.

use zookeeper_tree::{Code, Operation, Writer};

use super::client::Client;
use super::hub::Server;

const DENIED: &str =
    "the node's ACL denies it, or the tree belongs to another identity; see `mesoraft identities update --grant`";

impl Server {
    /// Whether the client may read at `path`, given the owner of a tree.
    pub(super) fn may_read<'t>(
        &self,
        client: &Client,
        path: &str,
        owner: impl FnOnce(&str) -> Option<&'t str>,
    ) -> bool {
        let (Some(tenant), Some(grants)) = (&client.tenant, &self.grants) else {
            return true;
        };
        let top = self.tree.top_of(path).filter(|_| !client.credentials.is_superuser);
        top.is_none_or(|top| tenant.may_use(top, owner(top), grants))
    }

    /// `None` if owners do not concern this client.
    pub(super) fn writer(&self, client: &Client, operations: &[Operation]) -> Option<Box<Writer>> {
        let (grants, tenant) = (self.grants.as_ref()?, client.tenant.clone()?);
        Some(
            self.tree
                .writer(client.credentials.clone(), tenant, grants, operations)
                .into(),
        )
    }

    /// ZooKeeper's protocol has no room for a reason, so the log has it.
    pub(super) fn note_error(&mut self, client: &Client, code: Code) {
        if code == Code::NO_AUTH && client.tenant.is_some() {
            self.log_rejection(client.peer, DENIED);
        }
    }
}
