//! The Kubernetes clusters and their managers.

use kubernetes_api::{ComponentStatus, Overview, Phase, Status};
use maud::{Markup, html};

use super::parts::{self, fact, name, prose};
use super::{Page, Visit};
use crate::{path, text};

fn component(cluster: &Status, component: &ComponentStatus) -> Markup {
    let label = html! { (name(&component.name)) @if !component.healthy { " (down)" } };
    let tone = if component.healthy { "good" } else { "bad" };
    html! {
        @if let Some(id) = &component.task_id {
            a.badge.(tone) href=(path::with(path::TASK, &[("framework", &cluster.control_plane_framework), ("id", id)])) { (label) }
        } @else {
            span.badge.(tone) { (label) }
        }
        " "
    }
}

fn cluster(cluster: &Status) -> Markup {
    let details = &cluster.details;
    let tasks = |framework: &str, label: String| html! { a href=(path::with(path::TASKS, &[("framework", framework)])) { (label) } };
    let tone = match cluster.phase {
        Phase::Ready => "good",
        Phase::Unavailable => "bad",
        _ => "warn",
    };
    let (nodes, members) = (
        cluster.node_counts().map_or("unknown".to_owned(), |it| {
            format!("{} of {} ready", it.ready, it.wanted)
        }),
        format!("{} of {} healthy", cluster.healthy_members(), cluster.wanted_members),
    );
    html! {
        h2 { (name(&cluster.name)) " " span.badge.(tone) { (name(&cluster.phase())) } }
        @for warning in &details.warnings { p.callout.warn { (prose(warning)) } }
        @for wait in &cluster.waits {
            p.callout.warn { strong { "Waiting for " (name(&wait.subject)) ": " } (prose(&wait.reason)) }
        }
        dl.card.facts {
            (fact("Version", cluster.version.to_string()))
            (fact("Members", tasks(&cluster.control_plane_framework, members)))
            (fact("Nodes", tasks(&cluster.nodes_framework, nodes)))
            @if let Some(step) = &details.progress { (fact("Step", prose(step))) }
            (fact("Roles", prose(&cluster.roles.join(", "))))
            (fact("Agents", html! { @if cluster.attributes.is_empty() { "all" } @else { (parts::pairs(cluster.attributes.iter())) } }))
            (fact("API port", cluster.api_port))
            (fact("Certificates expire", text::date(cluster.certificates_expire.saturating_mul(1_000_000))))
            (fact("Newest backup", match details.backups.as_ref().map(|it| it.newest) {
                Some(Some(at)) => text::date(at.saturating_mul(1_000_000)),
                Some(None) => "none yet".to_owned(),
                None => "not scheduled".to_owned(),
            }))
        }
        (parts::table(&["Member", "Address", "Role", "Components", "etcd"], &cluster.members, "No member is placed.", |member| html! {
            td.subject { a href=(path::with(path::AGENT, &[("id", &member.agent_id)])) { (name(&member.hostname)) } }
            td { (name(&member.ip)) }
            td { (name(&member.role)) }
            td { span { @for it in &member.components { (component(cluster, it)) } } }
            td { @if let Some(database) = details.database(&member.agent_id) { (prose(&database.to_string())) } }
        }))
    }
}

impl Page for Overview {
    fn title(&self) -> String {
        "Kubernetes".to_owned()
    }

    fn content(&self, _: &Visit<'_>) -> Markup {
        html! {
            @if self.clusters.is_empty() {
                p.callout.plain {
                    "There are no clusters. " code { "mesoraft kubernetes create NAME" } " creates one."
                    @if self.managers.is_empty() { " It needs " code { "mesoraft kubernetes manager" } " beside each master." }
                    @if !self.has_store { " The masters need " code { "--zk_store" } "." }
                }
            } @else if self.active.is_none() {
                p.callout.bad { strong { "No manager is active. " } "The states below may be stale, and failed members are not replaced." }
            }
            @for it in &self.clusters { (cluster(it)) }
            h2 { "Managers" }
            (parts::table(&["Address", "State"], &self.managers, "No manager is running.", |manager| html! {
                td.subject { (name(&manager.to_string())) }
                td { @if self.active.as_ref() == Some(manager) { (parts::badge("active")) } @else { span.badge.plain { "standby" } } }
            }))
        }
    }
}
