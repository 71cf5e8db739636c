//! `ls`, `get` and `sessions`.

use std::io::IsTerminal;

use anyhow::{Result, ensure};
use client::Operator;
use pages::text::{bytes, duration};
use pages::view::{List, ZkSession};
use zookeeper_protocol::client::{Mode, Node};

use super::store;
use crate::output::{self, Form, columns, fields, from_now, listing, say_json, time, write_lines};
use crate::views;
use crate::watch::ViewFlags;

fn micros(millis: i64) -> u64 {
    u64::try_from(millis).unwrap_or(0).saturating_mul(1_000)
}

fn acl(node: &Node) -> String {
    Vec::from_iter(node.acl.iter().map(ToString::to_string)).join(",")
}

/// A node and its descendants.
async fn read(operator: &Operator, path: &str, options: &[(&str, &str)]) -> Result<(Node, Vec<Node>)> {
    let mut nodes = store::nodes(operator, path, options).await?.nodes;
    ensure!(!nodes.is_empty(), "there is no node {path}");
    Ok((nodes.remove(0), nodes))
}

pub(super) async fn list(operator: &Operator, path: &str, recursive: bool, view: ViewFlags) -> Result<()> {
    let options = [("data", "false"), ("depth", if recursive { "" } else { "1" })];
    let row = |node: &Node| {
        [
            node.path.clone(),
            node.mode.to_string(),
            bytes(node.stat.data_length.into()),
            node.stat.num_children.to_string(),
            node.stat.version.to_string(),
            time(micros(node.stat.mtime)),
            acl(node),
        ]
    };
    let lines = |nodes: &Vec<Node>| match nodes.is_empty() {
        true => vec!["no children".to_owned()],
        false => columns(
            ["path", "type", "size", "children", "version", "modified", "acl"],
            nodes.iter().map(row),
        ),
    };
    view.show(async || Ok(read(operator, path, &options).await?.1), lines)
        .await
}

pub(super) async fn get(operator: &Operator, path: &str, stat: bool, form: Form) -> Result<()> {
    let (node, _) = read(operator, path, &[("depth", "0")]).await?;
    let data = node.data.as_deref().unwrap_or_default();
    match form {
        Form::Json => say_json(&node),
        Form::Table if stat => write_lines(metadata(&node)).map(drop),
        Form::Table if std::io::stdout().is_terminal() => write_lines(String::from_utf8_lossy(data).lines()).map(drop),
        Form::Table => output::write(data).map(drop),
    }
}

fn metadata(node: &Node) -> Vec<String> {
    let stat = &node.stat;
    let session = (node.mode == Mode::Ephemeral).then(|| format!("{:#x}", stat.ephemeral_owner));
    fields([
        ("type", node.mode.to_string()),
        ("session", session.unwrap_or_default()),
        ("size", bytes(stat.data_length.into())),
        ("children", stat.num_children.to_string()),
        ("next sequence", stat.sequence().to_string()),
        ("acl", acl(node)),
        ("created", time(micros(stat.ctime))),
        ("modified", time(micros(stat.mtime))),
        ("version", stat.version.to_string()),
        ("cversion", stat.cversion.to_string()),
        ("aversion", stat.aversion.to_string()),
        ("czxid", format!("{:#x}", stat.czxid)),
        ("mzxid", format!("{:#x}", stat.mzxid)),
        ("pzxid", format!("{:#x}", stat.pzxid)),
    ])
}

pub(super) async fn sessions(operator: &Operator, view: ViewFlags) -> Result<()> {
    let row = |session: &ZkSession| {
        [
            session.id.clone(),
            session.address.clone(),
            session.master.to_string(),
            duration(session.timeout_micros),
            from_now(session.opened_at),
            session.ephemerals.to_string(),
        ]
    };
    let head = ["session", "client", "master", "timeout", "opened", "ephemerals"];
    let read = async || views::list(operator, pages::path::ZOOKEEPER_SESSIONS, &[], usize::MAX).await;
    view.show(read, |list: &List<ZkSession>| listing("session", list, head, row))
        .await
}
