//! `/zookeeper/nodes` and `/zookeeper/import`, for `mesoraft zk`. Like a backup and a restore, they ignore the nodes' ACLs.

use std::str::FromStr;
use std::time::Duration;

use libprocess::{HttpRequest, HttpResponse};
use proto::limits::at_most;
use seams::Peek;
use serde_json::json;
use tokio::time::{Instant, sleep};
use zookeeper_protocol::client::{ImportBatch, Mode, NodeBatch, Room};
use zookeeper_server::{ImportError, Settings};
use zookeeper_tree::{Allowance, Import, ImportedNode, Node, NodeKind, Tree};

use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::shared::answer::{Parameters, encode, json, parameters};
use crate::http::shared::caller::Caller;
use crate::http::shared::limits;
use crate::http::shared::state::confirm_lead;
use crate::replication::agreement;

/// A response ends with the node that exceeds this.
const BATCH_BYTES: usize = 2 << 20;
/// Holds the largest node in Base64.
const IMPORT_BYTES_MAX: usize = 5 << 20;

/// A pause between two surveys, and a survey in which a member does not respond.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
const SURVEY_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn store_is_off() -> HttpResponse {
    HttpResponse::text(
        409,
        "The ZooKeeper store is off: start a relay from `mesoraft join --relay`, or all masters with --zk_port and --zk_store",
    )
}

/// The relay that has the store, for a leader without one. The leader learns of it only with its next survey of the members.
pub(crate) async fn await_store_relay(context: &Context) -> Option<String> {
    let deadline = Instant::now() + SURVEY_TIMEOUT;
    let is_possible = context.published.load().registry.zookeeper().leader_path().is_some()
        || !context.log.status().peek().learners.is_empty();
    loop {
        match agreement::store_relay(context) {
            None if is_possible && Instant::now() < deadline => sleep(SURVEY_POLL_INTERVAL).await,
            relay => return relay,
        }
    }
}

pub(crate) fn child_path(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

pub(crate) fn without_data(path: String, node: &Node) -> zookeeper_protocol::client::Node {
    zookeeper_protocol::client::Node {
        path,
        mode: match node.kind() {
            NodeKind::Persistent => Mode::Persistent,
            NodeKind::Ephemeral(_) => Mode::Ephemeral,
            NodeKind::Container => Mode::Container,
            NodeKind::Ttl(millis) => Mode::Ttl(millis),
        },
        data: None,
        acl: node.acl().to_vec(),
        stat: node.stat(),
    }
}

/// The query of `/zookeeper/nodes`.
struct Walk {
    path: String,
    /// The last node of the previous response, relative to `path`. It need not exist any more.
    after: Option<String>,
    depth: usize,
    with_data: bool,
}

fn parameter<T: FromStr>(query: &Parameters, name: &str, default: T) -> Result<T, String> {
    let parse = |value: &String| {
        value
            .parse()
            .map_err(|_| format!("Invalid value '{value}' for '{name}'"))
    };
    query.get(name).map_or(Ok(default), parse)
}

impl Walk {
    fn parse(query: &Parameters) -> Result<Walk, String> {
        let path = parameter(query, "path", "/".to_owned())?;
        let relative = |after: &String| match after.strip_prefix(&child_path(&path, "")) {
            Some(rest) => Ok(rest.to_owned()),
            None if *after == path => Ok(String::new()),
            None => Err("'after' must be within 'path'"),
        };
        Ok(Walk {
            after: query.get("after").map(relative).transpose()?,
            depth: parameter(query, "depth", usize::MAX)?,
            with_data: parameter(query, "data", true)?,
            path,
        })
    }

    /// Depth first, without recursion: clients choose the depth of the tree.
    fn nodes<'a>(&'a self, tree: &'a Tree) -> impl Iterator<Item = (String, &'a Node)> {
        let level = move |parent: String, after: &str| (tree.children_after(&parent, after), parent);
        let (mut levels, mut parent) = (Vec::new(), self.path.clone());
        let names = self.after.as_deref().unwrap_or_default().split_terminator('/');
        for name in names.chain([""]).take(self.depth) {
            if tree.node(&parent).is_none() {
                break;
            }
            let child = child_path(&parent, name);
            levels.push(level(std::mem::replace(&mut parent, child), name));
        }
        let descendants = std::iter::from_fn(move || {
            loop {
                let (children, parent) = levels.last_mut()?;
                let Some((name, node)) = children.next() else {
                    levels.pop();
                    continue;
                };
                let path = child_path(parent, name);
                if levels.len() < self.depth {
                    levels.push(level(path.clone(), ""));
                }
                return Some((path, node));
            }
        });
        let top = tree.node(&self.path).filter(|_| self.after.is_none());
        top.map(|node| (self.path.clone(), node)).into_iter().chain(descendants)
    }

    fn batch(&self, tree: &Tree) -> NodeBatch {
        let (mut batch, mut bytes) = (NodeBatch::default(), 0);
        for (path, node) in self.nodes(tree) {
            if bytes > BATCH_BYTES {
                batch.more = true;
                break;
            }
            let mut described = without_data(path, node);
            if self.with_data {
                let statistics = tree.quota_statistics(&described.path);
                described.data = statistics.or_else(|| node.data().map(<[u8]>::to_vec));
            }
            bytes += described.batch_bytes();
            batch.nodes.push(described);
        }
        batch
    }
}

/// `GET /zookeeper/nodes`.
pub(crate) async fn nodes(context: &Context, caller: &Caller, request: &HttpRequest) -> Answer {
    if request.method != "GET" {
        return HttpResponse::method_not_allowed(&["GET"], request.method).into();
    }
    let (Some(store), Some(detection)) = (&context.store, &context.config.detection) else {
        return store_is_off().into();
    };
    let walk = match Walk::parse(&parameters(request)) {
        Ok(walk) => walk,
        Err(problem) => return HttpResponse::text(400, problem).into(),
    };
    // Audited like a backup, because the data may be secret.
    caller.audit.describe_change(
        "GET /zookeeper/nodes",
        || json!({"path": walk.path, "data": walk.with_data}),
    );
    if let Err(answer) = confirm_lead(context).await {
        return answer;
    }
    let (published, leader_directory) = (context.published.load_full(), detection.path.to_string());
    let settings = store.settings().clone();
    let respond = move || {
        let tree = published.registry.zookeeper();
        let mut batch = walk.batch(tree);
        batch.room = (walk.depth == 0).then(|| room(tree, &settings));
        batch.leader_directory = leader_directory;
        // Without the parameters: `jsonp` would hand the data to any site.
        json(&Parameters::new(), &batch)
    };
    encode(&context.seams, respond).await.into()
}

fn room(tree: &Tree, settings: &Settings) -> Room {
    let left = |allowance: Allowance| allowance.hard.map(|hard| hard.saturating_sub(allowance.used));
    let mut room = Room {
        node_bytes: settings.node_bytes_max,
        nodes: settings.nodes_max.saturating_sub(tree.node_count() as u64),
        bytes: settings.total_bytes_max.saturating_sub(tree.bytes()),
        ..Room::default()
    };
    let quotas = tree.quotas();
    room.quotas = Vec::from_iter(quotas.map(|(path, quota)| (path.to_owned(), left(quota.nodes), left(quota.bytes))));
    room
}

/// A node as the store imports it.
pub fn imported_node(node: zookeeper_protocol::client::Node) -> ImportedNode {
    ImportedNode {
        path: node.path,
        data: node.data.map(Into::into),
        acl: node.acl,
        stat: node.stat,
    }
}

/// `POST /zookeeper/import`.
pub(crate) async fn import(context: &Context, caller: &Caller, request: &HttpRequest) -> HttpResponse {
    if request.method != "POST" {
        return HttpResponse::method_not_allowed(&["POST"], request.method);
    }
    let Some(store) = &context.store else {
        return store_is_off();
    };
    if let Err(rejection) = at_most("The body", request.body.len(), "bytes", IMPORT_BYTES_MAX) {
        return limits::rejected(rejection);
    }
    let ImportBatch {
        remove, nodes, zxid, ..
    } = match serde_json::from_slice(&request.body) {
        Ok(batch) => batch,
        Err(error) => return HttpResponse::text(400, format!("Invalid batch: {error}")),
    };
    if let Some(node) = nodes.iter().find(|node| node.mode != Mode::Persistent) {
        return HttpResponse::text(400, format!("{} is not persistent", node.path));
    }
    caller.audit.describe_change("POST /zookeeper/import", || {
        let first = remove.first().or(nodes.first().map(|node| &node.path));
        json!({"removed": remove.len(), "written": nodes.len(), "first_path": first})
    });
    let nodes = nodes.into_iter().map(imported_node).collect();
    match store
        .import(Import {
            remove,
            nodes,
            source_zxid: zxid,
        })
        .await
    {
        Ok(()) => HttpResponse::new(200),
        Err(error @ ImportError::Unavailable) => HttpResponse::text(503, error.to_string()),
        Err(error) => HttpResponse::text(400, error.to_string()),
    }
}
