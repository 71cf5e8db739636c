//! The tree and the sessions of the ZooKeeper store.

use maud::{Markup, html};

use super::parts::{self, fact, name, optional, prose, tile};
use super::{Page, Visit};
use crate::view::{List, ZkSession, ZkTree, Znode};
use crate::{path, text};

fn link(node: &str, label: &str) -> Markup {
    html! { a href=(path::with(path::ZOOKEEPER, &[("path", node)])) { (name(label)) } }
}

fn last_name(node: &str) -> &str {
    node.rsplit('/').next().unwrap_or(node)
}

/// Links to the node and its nearest ancestors.
fn trail(node: &str) -> Markup {
    const STEPS_MAX: usize = 12;
    let ends = Vec::from_iter(
        node.match_indices('/')
            .map(|(end, _)| end)
            .chain([node.len()])
            .filter(|end| *end > 1),
    );
    html! {
        (link("/", "root"))
        @if ends.len() > STEPS_MAX { " / …" }
        @for end in &ends[ends.len().saturating_sub(STEPS_MAX)..] { " / " (link(&node[..*end], last_name(&node[..*end]))) }
    }
}

fn session(node: &Znode) -> Markup {
    optional(
        node.session
            .as_ref()
            .map(|id| html! { a href=(path::with(path::ZOOKEEPER_SESSIONS, &[("q", id)])) { code { (id) } } }),
    )
}

fn children(list: &List<Znode>, visit: &Visit<'_>) -> Markup {
    let headings = ["Name", "Type", "Size", "Children", "Version", "Modified", "Session"];
    html! {
        (parts::table(&headings, &list.items, "This node has no children.", |child| html! {
            td.subject { (link(&child.path, last_name(&child.path))) }
            td { (child.kind) }
            td { (text::bytes(child.bytes as f64)) }
            td { (text::number(child.children)) }
            td { (child.version) }
            td { (optional(child.modified_at.map(|at| parts::time(at, visit)))) }
            td { (session(child)) }
        }))
        (parts::pager(list, visit))
    }
}

impl Page for ZkTree {
    fn title(&self) -> String {
        "ZooKeeper".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let Some(node) = &self.node else {
            return html! {
                p.callout.plain {
                    "The ZooKeeper store is off. With " code { "--zk_store" } ", the masters keep the state and the elections "
                    "of frameworks such as Marathon and Singularity."
                }
            };
        };
        html! {
            div.tiles {
                (tile("Nodes", path::ZOOKEEPER, text::number(self.nodes), text::bytes(self.bytes as f64)))
                (tile("Sessions", path::ZOOKEEPER_SESSIONS, text::number(self.sessions), "on all masters"))
            }
            h2 { (trail(&node.path)) }
            dl.card.facts {
                (fact("Type", &node.kind))
                (fact("Size", text::bytes(node.bytes as f64)))
                (fact("Version", node.version))
                (fact("Created", optional(node.created_at.map(text::date))))
                (fact("Modified", optional(node.modified_at.map(text::date))))
                (fact("ACL", prose(&node.acl.join(", "))))
                @if node.session.is_some() { (fact("Session", session(node))) }
            }
            @if !self.preview.is_empty() {
                pre.card.data tabindex="0" { @for line in self.preview.lines() { (user_text::printable(line, usize::MAX)) "\n" } }
                @if node.bytes > Self::PREVIEW_BYTES as u64 {
                    p.dim { "The first " (text::bytes(Self::PREVIEW_BYTES as f64)) ". " code { "mesoraft zk get" } " prints all." }
                }
            }
            @if let Some(list) = &self.children {
                (children(list, visit))
            } @else {
                p.callout.plain {
                    "This node's ACL hides its data and children. Operators can read them with " code { "mesoraft zk get" }
                    " and " code { "mesoraft zk ls" } "."
                }
            }
        }
    }
}

impl Page for List<ZkSession> {
    fn title(&self) -> String {
        "ZooKeeper sessions".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let headings = ["Session", "Client", "Master", "Timeout", "Opened", "Ephemeral nodes"];
        html! {
            form.row role="search" data-keep {
                (parts::field("Search", "q", "Part of an id or address", visit))
                button { "Filter" }
            }
            (parts::table(&headings, &self.items, "No sessions found.", |session| html! {
                td.subject { code { (session.id) } }
                td { (session.address) }
                td { (session.master) }
                td { (text::duration(session.timeout_micros)) }
                td { (parts::time(session.opened_at, visit)) }
                td {
                    span.count { (text::number(session.ephemerals)) }
                    @if let Some(node) = &session.example { (link(node, node)) @if session.ephemerals > 1 { ", …" } }
                }
            }))
            (parts::pager(self, visit))
        }
    }
}
