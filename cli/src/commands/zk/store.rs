//! The masters' store, through their HTTP endpoints.

use anyhow::Result;
use client::Operator;
use zookeeper_protocol::client::{ImportBatch, Node, NodeBatch};

use super::plan::{Plan, Scope, Tree, prefixes};
use crate::views;

/// A batch is one log entry, which delays the entries behind it.
const BATCH_BYTES: usize = 512 << 10;

/// A node and its descendants, from as many responses as that takes; no nodes if it does not exist.
pub(super) async fn nodes(operator: &Operator, path: &str, options: &[(&str, &str)]) -> Result<NodeBatch> {
    let mut nodes: Vec<Node> = Vec::new();
    loop {
        let after = nodes.last().map_or("", |node| &node.path);
        let parameters = [options, &[("path", path), ("after", after)]].concat();
        let mut batch: NodeBatch = views::read(operator, "/zookeeper/nodes", &parameters).await?;
        nodes.append(&mut batch.nodes);
        if !batch.more {
            batch.nodes = nodes;
            return Ok(batch);
        }
    }
}

/// The scope's subtree and its ancestors, as far as they are `wanted`.
pub(super) async fn read(operator: &Operator, scope: &Scope, wanted: &dyn Fn(&str) -> bool) -> Result<Tree> {
    let mut tree = Tree::default();
    for path in prefixes(&scope.path) {
        let depth = if path == scope.path { "" } else { "0" };
        let found = nodes(operator, path, &[("depth", depth)]).await?.nodes;
        found
            .into_iter()
            .filter(|node| wanted(&node.path))
            .for_each(|node| tree.insert(node));
    }
    Ok(tree)
}

pub(super) async fn write(operator: &Operator, plan: &Plan, zxid: i64) -> Result<()> {
    let post = async |remove: &[String], nodes: &[Node]| {
        let mut batch = ImportBatch::default();
        (batch.remove, batch.nodes, batch.zxid) = (remove.to_vec(), nodes.to_vec(), zxid);
        anyhow::Ok(
            operator
                .post_idempotent("/zookeeper/import", serde_json::to_vec(&batch)?)
                .await?,
        )
    };
    // Also without a root to write, because it raises the zxid.
    post(&[], plan.root.as_slice()).await?;
    // Apart from the new nodes, which a retry would otherwise try to delete.
    for paths in batches(&plan.remove, |path| Node::default().batch_bytes() + path.len()) {
        post(paths, &[]).await?;
    }
    for nodes in batches(&plan.create, Node::batch_bytes) {
        post(&[], nodes).await?;
    }
    Ok(())
}

fn batches<T>(mut items: &[T], bytes: fn(&T) -> usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut total = 0;
        let fitting = items.iter().take_while(|item| {
            total += bytes(item);
            total <= BATCH_BYTES
        });
        items.split_off(..fitting.count().max(1))
    })
}
