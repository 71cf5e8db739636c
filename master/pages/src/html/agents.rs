//! The agents, and one of them.

use maud::{Markup, html};

use super::parts::{self, badge, code, fact, name, optional};
use super::{Page, Visit, action, charts, frameworks, tasks, usage};
use crate::page::{AgentItem, AgentPage};
use crate::view::{AgentRow, AgentState, List, Measurement, Named, Word};
use crate::{path, text};

fn named(agent: &AgentRow) -> Named {
    Named {
        id: agent.id.clone(),
        name: agent.hostname.clone(),
    }
}

/// Two cells: used of allocated, and allocated of total.
fn resource_cells(agent: &AgentRow, used: Option<&Measurement>, resource: &str) -> Markup {
    let amounts = agent.resources.iter().find(|amounts| amounts.name == resource);
    html! {
        td.half { (optional(amounts.map(|amounts| usage::cell(resource, used, amounts.used)))) }
        td.half { (optional(amounts.map(|amounts| html! {
            span.figure { (text::amount(resource, amounts.used)) span.dim { " of " (text::amount(resource, amounts.total)) } }
            (charts::bar(amounts))
        }))) }
    }
}

impl Page for List<AgentItem> {
    fn title(&self) -> String {
        "Agents".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let has_locations = self.items.iter().any(|agent| agent.workload.location.is_some());
        let mut headings = vec![
            "Host",
            "State",
            "Since",
            "Address",
            "Tasks",
            "CPUs used",
            "CPUs allocated",
            "Memory used",
            "Memory allocated",
            "Mesos version",
        ];
        headings.extend(has_locations.then_some("Region/zone"));
        html! {
            (parts::filter::<AgentState>("Part of a hostname, address or id", "State", visit))
            (parts::table(&headings, &self.items, "No agents found.", |AgentItem { agent, workload, .. }| html! {
                td.subject { (parts::link(path::AGENT, &named(agent))) }
                td { (badge(agent.state.word())) }
                td { (optional(agent.since.map(|since| parts::time(since, visit)))) }
                td { (optional(agent.address.as_deref().map(name))) }
                td { (agent.task_count) }
                @for resource in Measurement::RESOURCES { (resource_cells(agent, workload.usage.as_ref(), resource)) }
                td { (optional(agent.version.as_deref().map(name))) }
                @if has_locations { td { (optional(workload.location.as_ref().map(|it| name(&it.to_string())))) } }
            }))
            (usage::notes(self.items.iter().flat_map(|agent| &agent.workload.usage)))
            (parts::pager(self, visit))
        }
    }
}

impl Page for AgentPage {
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
                @if let Some(location) = &self.workload.location { (fact("Region/zone", name(&location.to_string()))) }
                (fact("Mesos version", optional(agent.version.as_deref().map(name))))
                (fact("In this state since", optional(agent.since.map(text::date))))
                (fact("Maintenance", optional(self.maintenance.as_ref().map(|window| html! {
                    "from " (text::date(window.start)) @if let Some(end) = window.end { " to " (text::date(end)) }
                }))))
                @if !self.attributes.is_empty() { (fact("Attributes", parts::pairs(self.attributes.iter()))) }
                @if !self.total.is_empty() { (fact("Resources", code(&self.total))) }
            }
            div.cards {
                @for amounts in &agent.resources {
                    @let used = usage::summary(&amounts.name, self.workload.usage.as_ref(), amounts.used);
                    (charts::card(amounts, &charts::bar(amounts), &used))
                }
            }
            (usage::notes(&self.workload.usage))
            (tasks::newest(&self.tasks, ("agent", &agent.id), visit))
            (frameworks::offers(&self.offers))
        }
    }
}
