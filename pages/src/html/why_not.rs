//! Why something is not offered.

use maud::{Markup, html};

use super::parts::{self, badge, field};
use super::{Page, Visit};
use crate::view::{Explanation, Verdict};
use crate::{path, text};

fn cells(verdict: &Verdict, visit: &Visit<'_>) -> Markup {
    html! {
        td { (parts::link(path::AGENT, &verdict.subject)) }
        td { (badge(&verdict.reason)) }
        td { (parts::prose(&verdict.text)) }
        td { (parts::optional(verdict.framework.as_ref().map(|framework| parts::link(path::FRAMEWORK, framework)))) }
        td { (parts::optional(verdict.until.map(|until| parts::time(until, visit)))) }
    }
}

/// `None` until a role is named.
impl Page for Option<Explanation> {
    fn title(&self) -> String {
        "Why is it not running?".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        html! {
            form.row data-keep {
                (field("Role", "role", "web, or * for the default role", visit))
                (field("Resources", "resources", "cpus:4;mem:8192", visit))
                (field("Attributes", "attributes", "rack:a", visit))
                (field("Framework id", "framework", "Any in the role", visit))
                button { "Explain" }
            }
            @if let Some(explanation) = self {
                p.callout.plain { strong { (parts::prose(&explanation.summary)) } }
                h2 { "Agents" }
                p.row {
                    @for count in &explanation.reasons {
                        a.button href=(visit.with("reason", &count.reason)) { (text::number(count.agents as u64)) " " (badge(&count.reason)) }
                    }
                    @if !visit.get("reason").is_empty() { a href=(visit.with("reason", "")) { "All reasons" } }
                }
                (parts::table(&["Agent", "Reason", "Details", "Framework", "Ends"], &explanation.agents.items, "No agents found.", |verdict| {
                    cells(verdict, visit)
                }))
                (parts::pager(&explanation.agents, visit))
            } @else {
                p.lead { "Name a role and what a task needs. The allocator says, for each agent, what keeps it from offering that." }
            }
        }
    }
}
