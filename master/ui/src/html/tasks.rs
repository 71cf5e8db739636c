//! The tasks, and one of them.

use maud::{Markup, html};

use super::parts::{self, amounts, badge, code, fact, link, name, optional};
use super::{Page, Visit, action, files};
use crate::view::{Action, List, Status, Task, TaskOrder, TaskRow, Word};
use crate::{path, text};

/// What the form offers; the parameter takes every state.
const STATES: [&str; 12] = [
    "",
    "active",
    "ended",
    "staging",
    "starting",
    "running",
    "killing",
    "unreachable",
    "finished",
    "failed",
    "killed",
    "lost",
];

pub(super) fn label(task: &TaskRow) -> &str {
    if task.name.trim().is_empty() {
        &task.id
    } else {
        &task.name
    }
}

/// A page about this task.
pub(super) fn url(page: &str, task: &TaskRow, more: &[(&str, &str)]) -> String {
    path::with(
        page,
        &[&[("framework", task.framework.id.as_str()), ("id", &task.id)], more].concat(),
    )
}

fn state(task: &TaskRow) -> Markup {
    html! {
        (badge(&task.state))
        @if let Some(is_healthy) = task.healthy.filter(|_| !task.ended) {
            " " (badge(if is_healthy { "healthy" } else { "unhealthy" }))
        }
    }
}

fn table(tasks: &[TaskRow], visit: &Visit<'_>) -> Markup {
    let headings = ["Task", "State", "Launched", "Framework", "Agent", "Resources"];
    parts::table(&headings, tasks, "No tasks found.", |task| {
        html! {
            td {
                // The id of an ended task may have been used again.
                @let run = if task.ended { task.launched_at.to_string() } else { String::new() };
                a href=(url(path::TASK, task, &[("launched_at", &run)])) { (name(label(task))) }
                @if label(task) != task.id { " " code.dim { (name(&task.id)) } }
            }
            td { (state(task)) }
            td { (parts::time(task.launched_at, visit)) }
            td { (link(path::FRAMEWORK, &task.framework)) }
            td { (link(path::AGENT, &task.agent)) }
            td { (amounts(&task.resources)) }
        }
    })
}

/// The newest tasks of an agent or a framework, and the way to all of them.
pub(super) fn newest(tasks: &List<TaskRow>, of: (&str, &str), visit: &Visit<'_>) -> Markup {
    html! {
        h2 { "Tasks" }
        (table(&tasks.items, visit))
        p.row {
            @if tasks.total > tasks.items.len() {
                a.button href=(path::with(path::TASKS, &[of])) { "All " (text::count(tasks.total as u64, "task")) }
            }
        }
    }
}

impl Page for List<TaskRow> {
    fn title(&self) -> String {
        "Tasks".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        html! {
            form.row role="search" data-keep {
                (parts::field("Search", "q", "Part of a name or id", visit))
                @for (label, parameter) in [("Framework id", "framework"), ("Agent id", "agent")] {
                    @if !visit.get(parameter).is_empty() { (parts::field(label, parameter, "", visit)) }
                }
                (parts::choice("State", "state", STATES.into_iter(), visit))
                (parts::choice("Sort by", "sort", TaskOrder::ALL.iter().map(|order| order.word()), visit))
                button { "Filter" }
            }
            (table(&self.items, visit))
            (parts::pager(self, visit))
        }
    }
}

fn history(statuses: &[Status]) -> Markup {
    let headings = ["Time", "State", "Source", "Reason", "Message"];
    parts::table(
        &headings,
        statuses,
        "The agent has not reported a status yet.",
        |status| {
            html! {
                td.time { (optional(status.at.map(text::date))) }
                td { (badge(&status.state)) }
                td { (optional(status.source.as_deref().map(text::constant))) }
                td { (optional(status.reason.as_deref().map(text::constant))) }
                td { (optional(status.message.as_deref().map(parts::prose))) }
            }
        },
    )
}

impl Page for Task {
    fn title(&self) -> String {
        label(&self.task).to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let task = &self.task;
        let shown = Some(visit.get("log")).filter(|log| !log.is_empty()).unwrap_or("stdout");
        html! {
            p.row {
                span.wide {
                    (state(task)) span.dim { " launched " (parts::time(task.launched_at, visit)) " " }
                    @if self.kill_requested && !task.ended { (badge("kill requested")) }
                }
                a.button href=(url(path::FILES, task, &[])) { "Files" }
                @if !task.ended { (action::button(Action::Kill, &task.id, &task.framework.id)) }
            }
            dl.card.facts {
                (fact("Task id", code(&task.id)))
                (fact("Framework", link(path::FRAMEWORK, &task.framework)))
                (fact("Agent", link(path::AGENT, &task.agent)))
                (fact("Resources", amounts(&task.resources)))
                (fact("Role", name(&task.role)))
                (fact("User", name(&self.user)))
                @for (label, value) in [("Executor", &self.executor_id), ("Image", &self.image), ("Ports", &self.ports)] {
                    @if let Some(value) = value { (fact(label, code(value))) }
                }
                @if !self.labels.is_empty() { (fact("Labels", parts::pairs(self.labels.iter().map(|(key, value)| (key, value))))) }
            }
            (history(&self.statuses))
            section data-keep aria-label="Log" {
                nav aria-label="Logs" {
                    @for log in ["stdout", "stderr"] {
                        a href=(visit.with("log", log)) aria-current=[(log == shown).then_some("page")] { (log) }
                    }
                    span.wide {}
                    a href=(url(path::FILE, task, &[("path", shown), ("offset", "0")])) { "From the start" }
                    a href=(url(path::DOWNLOAD, task, &[("path", shown)])) { "Download" }
                }
                p #log-notice .callout.warn role="status" { @if let Some(error) = &self.log_error { (parts::prose(error)) } }
                // The log of a task that is just starting is not there yet, and appears once it is.
                @if self.log_error.is_none() || !task.ended { (files::viewer(task, shown, self.log.as_ref(), true)) }
            }
        }
    }
}
