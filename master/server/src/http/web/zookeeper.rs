//! The ZooKeeper store. Pages are in the read-only realm, which may be open while the read-write one is not, so they show
//! only the data and the names that an anonymous ZooKeeper client could read.

use pages::view::{List, Time, ZkSession, ZkTree, Znode};
use zookeeper_tree::{Acl, Credentials, Node, NodeKind, Session, Tree};

use super::query::Query;
use super::{Web, refusal};
use crate::actor::reply::Answer;
use crate::http::operator::zookeeper::{child_path, store_is_off, without_data};
use crate::http::shared::caller::forbidden;
use crate::http::shared::guard;
use crate::replication::agreement;

/// Ephemeral nodes of a session among which one is sought that may be shown.
const EXAMPLES_TRIED: usize = 8;

fn has_store(web: &Web) -> bool {
    web.context.store.is_some() || agreement::store_relay(&web.context).is_some()
}

fn readable_tree(web: &Web, query: &Query) -> Result<Tree, Answer> {
    match has_store(web) {
        false => Err(store_is_off().into()),
        true if !guard::sees_zookeeper(&query.rights) => Err(forbidden().into()),
        true => Ok(web.context.published.load().registry.zookeeper().clone()),
    }
}

fn is_public(node: &Node) -> bool {
    Credentials::default().allows(node.acl(), Acl::READ)
}

fn micros(millis: i64) -> Option<Time> {
    (millis > 0).then(|| millis.unsigned_abs().saturating_mul(1_000))
}

fn znode(tree: &Tree, path: String, node: &Node) -> Znode {
    let (described, mut row) = (without_data(path, node), Znode::default());
    if let NodeKind::Ephemeral(owner) = node.kind()
        && tree.leader_path() != Some(&described.path)
    {
        row.session = Some(format!("{owner:#x}"));
    }
    row.path = described.path;
    row.kind = described.mode.to_string();
    row.bytes = described.stat.data_length.unsigned_abs().into();
    row.children = described.stat.num_children.unsigned_abs().into();
    row.version = described.stat.version;
    row.created_at = micros(described.stat.ctime);
    row.modified_at = micros(described.stat.mtime);
    row.acl = described.acl.iter().map(ToString::to_string).collect();
    row
}

pub(super) fn tree(web: &Web, query: &Query) -> Result<ZkTree, Answer> {
    let mut view = ZkTree::default();
    if !has_store(web) {
        return Ok(view);
    }
    let (tree, path, window) = (
        readable_tree(web, query)?,
        query.get("path").unwrap_or("/"),
        query.window()?,
    );
    let node = tree
        .node(path)
        .ok_or_else(|| refusal(404, format!("There is no node {path}.")))?;
    view.nodes = tree.node_count() as u64;
    view.bytes = tree.bytes();
    view.sessions = tree.session_count() as u64;
    let total = view.node.insert(znode(&tree, path.to_owned(), node)).children;
    if is_public(node) {
        let data = node.data().unwrap_or_default();
        view.preview = String::from_utf8_lossy(data.get(..ZkTree::PREVIEW_BYTES).unwrap_or(data)).into_owned();
        let children = tree.children(path).skip(window.offset).take(window.limit);
        let rows = children.map(|(name, child)| znode(&tree, child_path(path, name), child));
        view.children = Some(window.list(total as usize, rows));
    }
    Ok(view)
}

fn session(tree: &Tree, session: &Session) -> ZkSession {
    let is_listed = |path: &&str| {
        path.rfind('/')
            .and_then(|end| tree.node(&path[..end.max(1)]))
            .is_some_and(is_public)
    };
    ZkSession {
        id: format!("{:#x}", session.id),
        address: session.address.to_string(),
        master: session.master,
        timeout_micros: micros(session.timeout_ms.into()).unwrap_or(0),
        opened_at: micros(session.opened_ms).unwrap_or(0),
        ephemerals: tree.ephemerals(session.id).count() as u64,
        example: tree
            .ephemerals(session.id)
            .take(EXAMPLES_TRIED)
            .find(is_listed)
            .map(str::to_owned),
    }
}

pub(super) fn sessions(web: &Web, query: &Query) -> Result<List<ZkSession>, Answer> {
    let (tree, search, window) = (readable_tree(web, query)?, query.search(), query.window()?);
    let matches = |it: &&Session| search.finds(&[&format!("{:#x}", it.id), &it.address.to_string()]);
    let found = Vec::from_iter(tree.sessions().filter(matches));
    let shown = found.iter().skip(window.offset).take(window.limit);
    Ok(window.list(found.len(), shown.map(|it| session(&tree, it))))
}
