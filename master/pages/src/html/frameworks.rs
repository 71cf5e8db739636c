//! The frameworks, and one of them.

use maud::{Markup, html};

use super::parts::{self, amounts, badge, code, fact, link, name, optional};
use super::{Page, Visit, action, tasks};
use crate::page::FrameworkPage;
use crate::view::{Action, FrameworkRow, FrameworkState, List, Named, Offer, Word};
use crate::{path, text};

fn named(framework: &FrameworkRow) -> Named {
    Named {
        id: framework.id.clone(),
        name: framework.name.clone(),
    }
}

fn state(framework: &FrameworkRow, visit: &Visit<'_>) -> Markup {
    html! {
        (badge(framework.state.word())) " "
        @if let Some(since) = framework.since { span.dim { (parts::time(since, visit)) } }
        @if let Some(at) = framework.removal_at { "will be removed " (parts::time(at, visit)) }
    }
}

pub(super) fn offers(offers: &List<Offer>) -> Markup {
    html! {
        h2 { "Open offers" }
        (parts::table(&["Framework", "Agent", "Role", "Resources"], &offers.items, "No open offers.", |offer| html! {
            td { (link(path::FRAMEWORK, &offer.framework)) }
            td { (link(path::AGENT, &offer.agent)) }
            td { (name(&offer.role)) }
            td { (amounts(&offer.resources)) }
        }))
        @if offers.total > offers.items.len() {
            p.dim { "The first " (offers.items.len()) " of " (text::number(offers.total as u64)) "." }
        }
    }
}

/// A link only if it leads to a web page: `javascript:` is a URL too.
fn web_link(url: &str) -> Markup {
    if url.starts_with("http://") || url.starts_with("https://") {
        html! { a href=(url) rel="noreferrer" { (name(url)) } }
    } else {
        name(url)
    }
}

impl Page for List<FrameworkRow> {
    fn title(&self) -> String {
        "Frameworks".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let headings = ["Name", "State", "Roles", "Running tasks", "Allocated", "Offered"];
        html! {
            (parts::filter::<FrameworkState>("Part of a name or id", "State", visit))
            (parts::table(&headings, &self.items, "No frameworks found.", |framework| html! {
                td.subject { (link(path::FRAMEWORK, &named(framework))) }
                td { (state(framework, visit)) }
                td { (name(&framework.roles.join(", "))) }
                td { (text::number(framework.tasks.get("TASK_RUNNING").copied().unwrap_or(0))) }
                td { (amounts(&framework.used)) }
                td { (amounts(&framework.offered)) }
            }))
            (parts::pager(self, visit))
        }
    }
}

impl Page for FrameworkPage {
    fn title(&self) -> String {
        named(&self.framework).label().to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let framework = &self.framework;
        let timeout = self
            .failover_timeout_seconds
            .map(|seconds| text::duration((seconds * 1e6) as u64));
        let roles = html! {
            @for role in &framework.roles {
                div {
                    (name(role)) " "
                    @if self.suppressed_roles.contains(role) { (badge("suppressed")) " " }
                    span.dim { "· " }
                    a href=(path::with(path::WHY_NOT, &[("role", role), ("framework", &framework.id)])) { "Why no offers?" }
                }
            }
        };
        html! {
            p.row {
                span.wide { (state(framework, visit)) }
                @if framework.state != FrameworkState::Removed { (action::button(Action::Teardown, &framework.id, "")) }
            }
            dl.card.facts {
                (fact("Framework id", code(&framework.id)))
                (fact("Roles", roles))
                (fact("Allocated", amounts(&framework.used)))
                (fact("Offered", amounts(&framework.offered)))
                (fact("User", name(&self.user)))
                (fact("Principal", optional(self.principal.as_deref().map(name))))
                (fact("Host", optional(self.hostname.as_deref().map(name))))
                (fact("Web UI", optional(self.webui_url.as_deref().map(web_link))))
                (fact("Registered", text::date(self.registered_at)))
                (fact("Failover timeout", timeout.as_deref().unwrap_or("unlimited")))
                (fact("Checkpointing", if self.checkpoint { "on" } else { "off" }))
                (fact("Capabilities", code(&self.capabilities.join(", "))))
            }
            (tasks::newest(&self.tasks, ("framework", &framework.id), visit))
            (offers(&self.offers))
        }
    }
}
