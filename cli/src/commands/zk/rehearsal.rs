//! Checks an import before anything is written, by applying it with the store's own code to a local copy of the
//! destination's subtree.

use anyhow::{Result, bail};
use master_server::imported_node;
use zookeeper_protocol::client::{Node, Room};
use zookeeper_server::describe_limit;
use zookeeper_tree::{Announce, Batch, Code, Command, Effect, Import, Limits, Outcome};

use super::plan::{Plan, Scope, Tree, is_within, prefixes};

const UNLIMITED: Limits = Limits {
    node_bytes: u64::MAX,
    total_bytes: u64::MAX,
    nodes: u64::MAX,
    sessions: 0,
    sessions_per_address: 0,
};

struct Copy {
    tree: zookeeper_tree::Tree,
    limits: Limits,
}

/// Errors: the first change of the plan that the masters would reject, and why.
pub(super) fn check(plan: &Plan, zxid: i64, destination: &Tree, scope: &Scope, room: &Room) -> Result<()> {
    let mut copy = Copy {
        tree: zookeeper_tree::Tree::default(),
        limits: UNLIMITED,
    };
    copy.apply(Command::Announce(Announce {
        rank: 1,
        path: format!("{}/json.info_0000000000", scope.leader_directory),
        data: Default::default(),
    }))?;
    destination
        .nodes
        .values()
        .try_for_each(|node| copy.write(node.clone()))?;
    let overlaps = |path: &str| is_within(path, &scope.path) || is_within(&scope.path, path);
    for (path, nodes, bytes) in room.quotas.iter().filter(|(path, ..)| overlaps(path)) {
        copy.set_quota(path, *nodes, *bytes)?;
    }
    copy.limits.node_bytes = room.node_bytes;
    copy.limits.nodes = room.nodes.saturating_add(copy.tree.node_count() as u64);
    copy.limits.total_bytes = room.bytes.saturating_add(copy.tree.bytes());
    copy.apply(Command::Import(Import {
        remove: plan.remove.clone(),
        nodes: plan.root.iter().cloned().map(imported_node).collect(),
        source_zxid: zxid,
    }))?;
    plan.create.iter().try_for_each(|node| copy.write(node.clone()))
}

impl Copy {
    /// Leaves so much room in a subtree, of which the copy may have only a part.
    fn set_quota(&mut self, subtree: &str, nodes: Option<u64>, bytes: Option<u64>) -> Result<()> {
        let path = format!("/zookeeper/quota{subtree}/zookeeper_limits");
        for path in prefixes(&path) {
            if self.tree.node(path).is_none() {
                self.write(Node {
                    path: path.to_owned(),
                    ..Node::default()
                })?;
            }
        }
        let quota = self.tree.quotas().find(|(path, _)| *path == subtree);
        let quota = quota.map(|(_, quota)| *quota).unwrap_or_default();
        let limit =
            |left: Option<u64>, used: u64| left.map_or("-1".to_owned(), |left| left.saturating_add(used).to_string());
        let (nodes, bytes) = (limit(nodes, quota.nodes.used), limit(bytes, quota.bytes.used));
        self.write(Node {
            path,
            data: Some(format!("countHardLimit={nodes};byteHardLimit={bytes}").into_bytes()),
            ..Node::default()
        })
    }

    fn write(&mut self, node: Node) -> Result<()> {
        self.apply(Command::Import(Import {
            nodes: vec![imported_node(node)],
            ..Import::default()
        }))
    }

    fn apply(&mut self, command: Command) -> Result<()> {
        let previous = self.tree.last_batch(0);
        let batch = Batch {
            master: 0,
            previous,
            id: previous + 1,
            time_ms: 0,
            limits: self.limits,
            commands: vec![command],
        };
        let mut limit = None;
        for effect in self.tree.apply(0, &batch).unwrap_or_default() {
            match effect {
                Effect::LimitReached(reached) => limit = Some(reached),
                Effect::Done(_, Outcome::ImportRejected(path, code)) => {
                    let reason = match code {
                        Code::QUOTA_EXCEEDED => describe_limit(limit),
                        Code::NO_AUTH => "it would interfere with leader detection",
                        _ => "its path is too long, or its metadata is invalid",
                    };
                    bail!("cannot import {path}: {code}: {reason}");
                }
                _ => {}
            }
        }
        Ok(())
    }
}
