//! The tasks, and one of them.

use std::collections::BTreeMap;

use maud::{Markup, html};

use super::parts::{self, amounts, badge, code, fact, link, name, optional};
use super::{Page, Visit, action, files, usage};
use crate::page::{TaskItem, TaskPage};
use crate::view::{Action, List, Measurement, Pod, TaskCondition, TaskOrder, TaskRow, TasksByName, Word};
use crate::{path, text};

/// What the form offers; the parameter takes every state.
const STATES: [&str; 13] = [
    "",
    "active",
    "ended",
    "staging",
    "starting",
    "running",
    "unhealthy",
    "killing",
    "unreachable",
    "finished",
    "failed",
    "killed",
    "lost",
];

/// Addresses shown for a task in a list.
const ENDPOINTS_LISTED: usize = 3;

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

fn state(task: &TaskRow, condition: &TaskCondition) -> Markup {
    html! {
        @match (condition.agent_state, task.healthy.filter(|_| !task.ended)) {
            (Some(agent), _) => {
                span.badge.warn { (text::absence(agent)) } " "
                span.dim.figure { "last seen " (text::constant(&task.state)) }
            }
            (None, Some(false)) => { span.badge.plain { (text::constant(&task.state)) } " " (badge("unhealthy")) }
            (None, Some(true)) => { (badge(&task.state)) " " (badge("healthy")) }
            (None, None) => (badge(&task.state)),
        }
        @if !condition.ignored_settings.is_empty() { " " span.badge.warn { "ignored settings" } }
        @if let Some(state) = condition.notable_pod_state() { " " span.badge.plain { (name(state)) } }
    }
}

fn endpoints(endpoints: &[String], limit: usize) -> Markup {
    optional((!endpoints.is_empty()).then(|| {
        html! {
            @for endpoint in endpoints.iter().take(limit) { div { (code(endpoint)) } }
            @if endpoints.len() > limit { span.dim { "and more" } }
        }
    }))
}

/// The cells that every table of tasks begins with.
fn first_cells(TaskItem { task, condition, .. }: &TaskItem, visit: &Visit<'_>) -> Markup {
    html! {
        td.subject {
            // The id of an ended task may have been used again.
            @let run = if task.ended { task.launched_at.to_string() } else { String::new() };
            a href=(url(path::TASK, task, &[("launched_at", &run)])) { (name(label(task))) }
            @if label(task) != task.id { " " code.dim { (name(&task.id)) } }
            @if let Some(gpus) = task.resources.get("gpus") { " " span.badge.plain { (text::amount("gpus", *gpus)) " gpus" } }
        }
        td { (state(task, condition)) }
        td { (parts::time(task.launched_at, visit)) }
        td { (link(path::FRAMEWORK, &task.framework)) }
        td { (link(path::AGENT, &task.agent)) }
    }
}

fn used(resource: &str, task: &TaskRow, condition: &TaskCondition) -> Markup {
    usage::cell(
        resource,
        condition.usage.as_ref(),
        usage::allocated(resource, &task.resources),
    )
}

fn table(tasks: &[TaskItem], visit: &Visit<'_>) -> Markup {
    let headings = [
        "Task",
        "State",
        "Launched",
        "Framework",
        "Agent",
        "Address",
        "CPUs used",
        "Memory used",
    ];
    html! {
        (parts::table(&headings, tasks, "No tasks found.", |task| html! {
            (first_cells(task, visit))
            td { (endpoints(&task.condition.endpoints, ENDPOINTS_LISTED)) }
            @for resource in Measurement::RESOURCES { td { (used(resource, &task.task, &task.condition)) } }
        }))
        (usage::notes(tasks.iter().flat_map(|task| &task.condition.usage)))
    }
}

/// Unhealthy and failed tasks with their causes.
pub(super) fn problems(tasks: &[TaskItem], visit: &Visit<'_>) -> Markup {
    html! {
        h2 { "Latest unhealthy and failed tasks" }
        (parts::table(&["Task", "State", "Launched", "Framework", "Agent", "Cause"], tasks, "", |task| html! {
            (first_cells(task, visit))
            td { (optional(task.condition.cause.as_deref().map(name))) }
        }))
    }
}

/// The newest tasks of an agent or a framework, and the way to all of them.
pub(super) fn newest(tasks: &List<TaskItem>, of: (&str, &str), visit: &Visit<'_>) -> Markup {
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

/// One of the two lists of tasks, with the filters of this visit. `more` takes precedence over them.
fn filtered(page: &str, more: &[(&str, &str)], visit: &Visit<'_>) -> String {
    let mut parameters = BTreeMap::from(["q", "framework", "agent", "state"].map(|key| (key, visit.get(key))));
    parameters.extend(more.iter().copied());
    path::with(page, &Vec::from_iter(parameters))
}

fn filters(visit: &Visit<'_>) -> Markup {
    html! {
        nav aria-label="Grouping" {
            @for (page, label) in [(path::TASKS, "Each task"), (path::TASKS_BY_NAME, "By name")] {
                a href=(filtered(page, &[], visit)) aria-current=[(page == visit.path).then_some("page")] { (label) }
            }
        }
        form.row role="search" data-keep {
            (parts::field("Search", "q", "Part of a name or id", visit))
            @for (label, parameter) in [("Name", "name"), ("Framework id", "framework"), ("Agent id", "agent")] {
                @if !visit.get(parameter).is_empty() { (parts::field(label, parameter, "", visit)) }
            }
            (parts::choice("State", "state", STATES.into_iter(), visit))
            @if visit.path != path::TASKS_BY_NAME {
                (parts::choice("Sort by", "sort", TaskOrder::ALL.iter().map(|order| order.word()), visit))
            }
            button { "Filter" }
        }
    }
}

impl Page for List<TaskItem> {
    fn title(&self) -> String {
        "Tasks".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        html! { (filters(visit)) (table(&self.items, visit)) (parts::pager(self, visit)) }
    }
}

impl Page for List<TasksByName> {
    fn title(&self) -> String {
        "Tasks".to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        html! {
            (filters(visit))
            (parts::table(&["Name", "Tasks", "Framework", "Last launch"], &self.items, "No tasks found.", |group| html! {
                @let members = filtered(path::TASKS, &[("name", &group.name), ("framework", &group.framework.id)], visit);
                td.subject { a href=(members) { (name(&group.name)) } }
                td { @for (state, count) in &group.tasks { span.count { (text::number(*count)) " " (badge(state)) } " " } }
                td { (link(path::FRAMEWORK, &group.framework)) }
                td { (parts::time(group.last_launched_at, visit)) }
            }))
            (parts::pager(self, visit))
        }
    }
}

fn history(view: &TaskPage) -> Markup {
    let statuses = &view.statuses;
    let unhealthy = statuses
        .last()
        .filter(|_| view.task.healthy == Some(false) && !view.task.ended);
    let headings = ["Time", "State", "Source", "Reason", "Message"];
    parts::table(
        &headings,
        statuses,
        "The agent has not reported a status yet.",
        |status| {
            html! {
                td.time { (optional(status.at.map(text::date))) }
                td { (badge(if unhealthy == Some(status) { "unhealthy" } else { &status.state })) }
                td { (optional(status.source.as_deref().map(text::constant))) }
                td { (optional(status.reason.as_deref().map(text::constant))) }
                td { (optional(status.message.as_deref().map(parts::prose))) }
            }
        },
    )
}

fn facts(view @ TaskPage { condition, .. }: &TaskPage) -> Markup {
    let task = &view.task;
    html! {
        dl.card.facts {
            (fact("Task id", code(&task.id)))
            (fact("Framework", link(path::FRAMEWORK, &task.framework)))
            (fact("Agent", link(path::AGENT, &task.agent)))
            (fact("Allocated", amounts(&task.resources)))
            @if condition.usage.is_some() {
                (fact("CPUs used", used("cpus", task, condition)))
                (fact("Memory used", used("mem", task, condition)))
            }
            @if !condition.endpoints.is_empty() { (fact("Address", endpoints(&condition.endpoints, usize::MAX))) }
            @for setting in &condition.ignored_settings { (fact("Ignored setting", parts::prose(setting))) }
            (fact("Role", name(&task.role)))
            (fact("User", name(&view.user)))
            @for (label, value) in [("Executor", &view.executor_id), ("Image", &view.image), ("Ports", &view.ports)] {
                @if let Some(value) = value { (fact(label, code(value))) }
            }
            @if !view.labels.is_empty() { (fact("Labels", parts::pairs(view.labels.iter().map(|(key, value)| (key, value))))) }
        }
        (usage::notes(&condition.usage))
        (history(view))
    }
}

/// In place of the command and the log, which would be the node's.
fn pod_facts(pod: &Pod, task: &TaskRow) -> Markup {
    html! {
        section aria-label="Kubernetes pod" {
            dl.card.facts {
                (fact("Pod", parts::prose(&pod.name)))
                (fact("Namespace", name(&pod.namespace)))
                (fact("Pod state", optional(pod.state.as_deref().map(name))))
                @if let Some(reason) = &pod.reason { (fact("Reason", parts::prose(reason))) }
            }
            dl.card {
                (fact("Log", code(&pod.kubectl("logs"))))
                (fact("Details and events", code(&pod.kubectl("describe pod"))))
                @if !task.ended { (fact("Shell", code(&(pod.kubectl("exec -it") + " -- sh")))) }
            }
            @if task.ended { p.dim { "Kubernetes keeps the log until the pod is deleted." } }
        }
    }
}

/// The command and the log. Both may come from the agent, which live updates do not wait for.
fn output(page: &TaskPage, visit: &Visit<'_>) -> Markup {
    let (view, task) = (&page, &page.task);
    let shown = Some(visit.get("log"))
        .filter(|log| !log.is_empty())
        .unwrap_or(page.default_log());
    html! {
        section data-keep aria-label="Command and log" {
            @if let Some(command) = &page.condition.command {
                dl.card #command { (fact("Command", code(command))) }
            } @else if page.has_failed() {
                p.dim { "The command is no longer on record, or you may not view it." }
            }
            nav aria-label="Logs" {
                @for log in ["stdout", "stderr"] {
                    a href=(visit.with("log", log)) aria-current=[(log == shown).then_some("page")] { (log) }
                }
                span.wide {}
                a href=(url(path::FILE, task, &[("path", shown), ("offset", "0")])) { "From the start" }
                a href=(url(path::DOWNLOAD, task, &[("path", shown)])) { "Download" }
            }
            p #log-notice .callout.warn role="status" { @if let Some(error) = &view.log_error { (parts::prose(error)) } }
            // The log of a task that is just starting is not there yet, and appears once it is.
            @if view.log_error.is_none() || !task.ended { (files::viewer(task, shown, view.log.as_ref(), true)) }
        }
    }
}

impl Page for TaskPage {
    fn title(&self) -> String {
        label(&self.task).to_owned()
    }

    fn content(&self, visit: &Visit<'_>) -> Markup {
        let task = &self.task;
        html! {
            p.row {
                span.wide {
                    (state(task, &self.condition)) span.dim { " · launched " (parts::time(task.launched_at, visit)) " " }
                    @if self.kill_requested && !task.ended { (badge("kill requested")) }
                }
                a.button href=(url(path::FILES, task, &[])) { @if self.condition.pod.is_some() { "Node files" } @else { "Files" } }
                @if !task.ended { (action::button(Action::Kill, &task.id, &task.framework.id)) }
            }
            p #cause .callout.bad { @if let Some(cause) = &self.condition.cause { strong { (parts::prose(cause)) } } }
            @match &self.condition.pod {
                Some(pod) => { (pod_facts(pod, task)) (facts(self)) }
                None if self.has_failed() => { (output(self, visit)) (facts(self)) }
                None => { (facts(self)) (output(self, visit)) }
            }
        }
    }
}
