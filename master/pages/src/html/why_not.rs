//! Why something is not offered.

use maud::{Markup, html};

use super::parts::{self, badge, field};
use super::{Page, Visit};
use crate::page::ExplanationPage;
use crate::view::{Explanation, OfferRecord, StuckRequests, Verdict};
use crate::{path, text};

pub(super) fn form(visit: &Visit<'_>) -> Markup {
    html! {
        form.row {
            (field("Role", "role", "web, or * for the default role", visit))
            (field("Resources", "resources", "cpus:4;mem:8192", visit))
            (field("Attributes", "attributes", "rack:a", visit))
            (field("Framework id", "framework", "Any in the role", visit))
            button { "Explain" }
        }
    }
}

fn cells(verdict: &Verdict, visit: &Visit<'_>) -> Markup {
    html! {
        // A machine that is down for maintenance has no agent.
        td.subject { @if verdict.subject.id.is_empty() { (parts::name(&verdict.subject.name)) } @else { (parts::link(path::AGENT, &verdict.subject)) } }
        td { (badge(&verdict.reason)) }
        td { (parts::prose(&verdict.text)) }
        td { (parts::optional(verdict.framework.as_ref().map(|framework| parts::link(path::FRAMEWORK, framework)))) }
        td { (parts::optional(verdict.until.map(|until| parts::time(until, visit)))) }
    }
}

fn offers(record: &OfferRecord, visit: &Visit<'_>) -> Markup {
    html! {
        h2 { "Latest offers to this framework" }
        p.lead {
            (text::count(record.offered, "offer")) " since the last election: " (record.accepted) " accepted, "
            (record.declined) " declined, " (record.rescinded) " rescinded, " (record.outstanding) " open."
        }
        (parts::table(&["Offered", "Agent", "Role", "Resources", "Outcome"], &record.recent, "None yet.", |offer| html! {
            td { (parts::time(offer.at, visit)) }
            td { (parts::link(path::AGENT, &offer.agent)) }
            td { (parts::name(&offer.role)) }
            td { (parts::code(&offer.resources)) }
            td { (offer.outcome) }
        }))
        h2 { (text::count(record.filter_count as u64, "decline filter")) }
        (parts::table(&["Ends", "Agent", "Role", "Resources"], &record.filters, "Nothing is filtered.", |filter| html! {
            td { (parts::time(filter.until, visit)) }
            td { (parts::link(path::AGENT, &filter.agent)) }
            td { (parts::name(&filter.role)) }
            td { (parts::code(&filter.resources)) }
        }))
        @if record.roles.len() > 1 {
            h2 { "Its roles" }
            ul.card {
                @for (role, summary) in &record.roles {
                    li { a href=(visit.with("role", role)) { (parts::name(role)) } ": " (parts::prose(summary)) }
                }
            }
        }
    }
}

/// `None` until the form is sent.
impl Page for Option<Explanation> {
    fn title(&self) -> String {
        "Why is it not running?".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        html! {
            (form(visit))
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
                @if let Some(record) = &explanation.offers { (offers(record, visit)) }
            } @else {
                p.lead { "Enter a role and a task's resources to see, for each agent, why they are not offered." }
            }
        }
    }
}

impl Page for ExplanationPage<Option<Explanation>> {
    fn title(&self) -> String {
        self.explanation.title()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let StuckRequests { stuck_count, stuck } = &self.requests;
        html! {
            @if !stuck.is_empty() {
                h2 { (text::count(*stuck_count as u64, "stuck request")) }
                (parts::table(&["Subject", "Request", "Agent", "Framework", "Sent", "Cause"], stuck, "", |request| html! {
                    td.subject { (parts::name(&request.subject)) }
                    td { (badge(&request.kind)) }
                    td { (parts::link(path::AGENT, &request.agent)) }
                    td { (parts::optional(request.framework.as_ref().map(|it| parts::link(path::FRAMEWORK, it)))) }
                    td { (parts::time(request.since, visit)) }
                    td { (parts::prose(&request.cause)) }
                }))
                h2 { "Offers" }
            }
            (self.explanation.content(visit))
        }
    }
}
