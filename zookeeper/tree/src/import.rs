//! Copies nodes from another ensemble, with the metadata that ordinary writes cannot set.

use crate::apply::{EPOCH_MAX, Transaction};
use crate::command::Import;
use crate::effect::{ChangeKind, Outcome};
use crate::node::{Data, Node};
use crate::operations::require;
use crate::path;
use crate::reserved::SYSTEM_PATHS;
use crate::types::{Code, ImportedNode, NodeKind};

impl Transaction<'_> {
    pub(crate) fn import(&mut self, import: &Import) -> Outcome {
        let imported = self.atomically(|this| {
            this.skip_beyond(import.source_zxid).map_err(|code| ("/", code))?;
            for path in &import.remove {
                this.remove(path).map_err(|code| (path.as_str(), code))?;
            }
            for node in &import.nodes {
                this.import_node(node).map_err(|code| (node.path.as_str(), code))?;
            }
            Ok(Outcome::Ok)
        });
        imported.unwrap_or_else(|(path, code): (&str, Code)| Outcome::ImportRejected(path.to_owned(), code))
    }

    fn skip_beyond(&mut self, zxid: i64) -> Result<(), Code> {
        require(zxid >> 32 < EPOCH_MAX, Code::BAD_ARGUMENTS)?;
        self.tree.enter_epoch((zxid >> 32) + 1);
        Ok(())
    }

    fn remove(&mut self, path: &str) -> Result<(), Code> {
        require(path::is_valid(path), Code::BAD_ARGUMENTS)?;
        require(!self.tree.is_reserved(path), Code::NO_AUTH)?;
        require(
            self.tree.node(path).is_none_or(|node| node.children == 0),
            Code::NOT_EMPTY,
        )?;
        self.tree.unlink(path, self.effects);
        Ok(())
    }

    fn import_node(&mut self, imported: &ImportedNode) -> Result<(), Code> {
        let ImportedNode { path, data, acl, stat } = imported;
        require(path::is_valid(path) && stat.ephemeral_owner == 0, Code::BAD_ARGUMENTS)?;
        require(
            !self.tree.is_reserved(path) && !self.tree.would_hide_leader(path, acl),
            Code::NO_AUTH,
        )?;
        self.skip_beyond(stat.czxid.max(stat.mzxid).max(stat.pzxid))?;
        let former = self.tree.node(path);
        let former_bytes = former.map(Node::bytes);
        let node = Node {
            czxid: stat.czxid,
            mzxid: stat.mzxid,
            pzxid: stat.pzxid,
            ctime: stat.ctime,
            mtime: stat.mtime,
            version: stat.version,
            aversion: stat.aversion,
            sequence: stat.sequence(),
            children: former.map_or(0, |former| former.children),
            kind: NodeKind::Persistent,
            acl: self.tree.acl_list(path, acl.clone()),
            data: data.as_deref().map(Data::new),
        };
        self.admit(path, &node, former_bytes)?;
        if former_bytes.is_some() {
            self.effects
                .push(self.tree.change(ChangeKind::Data, path, node.acl.clone()));
            self.tree.overwrite(path, node);
            return Ok(());
        }
        let (parent, _) = path::split(path).ok_or(Code::BAD_ARGUMENTS)?;
        let &Node {
            kind, sequence, pzxid, ..
        } = self.tree.node(parent).ok_or(Code::NO_NODE)?;
        require(
            !matches!(kind, NodeKind::Ephemeral(_)),
            Code::NO_CHILDREN_FOR_EPHEMERALS,
        )?;
        self.tree.link(path, node, self.effects);
        // A parent that was imported has counted this child already. The system nodes are never counted.
        let system = SYSTEM_PATHS.iter().filter_map(|path| path::split(path));
        let uncounted = system.filter(|(above, _)| *above == parent).count() as i32;
        self.tree.update_node(parent, |parent| {
            (parent.sequence, parent.pzxid) = (sequence.max(parent.children - uncounted), pzxid)
        });
        Ok(())
    }
}
