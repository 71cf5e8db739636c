//! The agents, and one of them.

use maud::{Markup, html};

use super::parts::{self, badge, code, fact, name, optional};
use super::{Page, Visit, action, charts, frameworks, tasks};
use crate::view::{Agent, AgentRow, AgentState, List, Named, Word};
use crate::{path, text};

fn named(agent: &AgentRow) -> Named {
    Named {
        id: agent.id.clone(),
        name: agent.hostname.clone(),
    }
}

fn used(agent: &AgentRow, resource: &str) -> Markup {
    let usage = agent.resources.iter().find(|usage| usage.name == resource);
    optional(usage.map(|usage| {
        html! {
            (text::amount(resource, usage.used)) span.dim { " of " (text::amount(resource, usage.total)) }
            (charts::bar(usage))
        }
    }))
}

impl Page for List<AgentRow> {
    fn title(&self) -> String {
        "Agents".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let headings = [
            "Host", "State", "Since", "Address", "Tasks", "CPUs", "Memory", "Version",
        ];
        html! {
            (parts::filter::<AgentState>("Part of a hostname, address or id", "State", visit))
            (parts::table(&headings, &self.items, "No agents found.", |agent| html! {
                td { (parts::link(path::AGENT, &named(agent))) }
                td { (badge(agent.state.word())) }
                td { (optional(agent.since.map(|since| parts::time(since, visit)))) }
                td { (optional(agent.address.as_deref().map(name))) }
                td { (agent.task_count) }
                td { (used(agent, "cpus")) }
                td { (used(agent, "mem")) }
                td { (optional(agent.version.as_deref().map(name))) }
            }))
            (parts::pager(self, visit))
        }
    }
}

impl Page for Agent {
    fn title(&self) -> String {
        named(&self.agent).label().to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let agent = &self.agent;
        html! {
            p.row {
                span.wide { (badge(agent.state.word())) " " (self.explanation) }
                @for possible in &self.actions { (action::button(*possible, &agent.id, "")) }
            }
            dl.card.facts {
                (fact("Agent id", code(&agent.id)))
                (fact("Address", optional(agent.address.as_deref().map(name))))
                (fact("Version", optional(agent.version.as_deref().map(name))))
                (fact("In this state since", optional(agent.since.map(text::date))))
                (fact("Maintenance", optional(self.maintenance.as_ref().map(|window| html! {
                    "from " (text::date(window.start)) @if let Some(end) = window.end { " to " (text::date(end)) }
                }))))
                @if !self.attributes.is_empty() { (fact("Attributes", parts::pairs(self.attributes.iter()))) }
                @if !self.total.is_empty() { (fact("Resources", code(&self.total))) }
            }
            div.cards { @for usage in &agent.resources { (charts::card(usage, &charts::bar(usage))) } }
            (tasks::newest(&self.tasks, ("agent", &agent.id), visit))
            (frameworks::offers(&self.offers))
        }
    }
}
