//! Tasks and their files for people.

use pages::ansi;
use pages::page::{TaskItem, TaskPage};
use pages::text::{self, absence, amount, amounts, bytes, constant, date, number};
use pages::view::{Directory, List, Measurement, Pod, TaskCondition, TaskCounts, TaskRow};

use crate::output::{columns, fields, from_now, listing, shown};

/// Lines of stderr in the details of a failed task.
const LOG_LINES: usize = 20;

pub(crate) fn list(tasks: &List<TaskItem>) -> Vec<String> {
    let head = [
        "task",
        "state",
        "name",
        "framework",
        "agent",
        "launched",
        "resources",
        "cpus used",
        "mem used",
        "address",
    ];
    listing("task", tasks, head, |TaskItem { task, condition, .. }| {
        [
            task.id.clone(),
            state(task, condition),
            task.name.clone(),
            task.framework.label().to_owned(),
            task.agent.label().to_owned(),
            from_now(task.launched_at),
            amounts(&task.resources),
            used("cpus", condition.usage.as_ref()),
            used("mem", condition.usage.as_ref()),
            condition.endpoints.join(","),
        ]
    })
}

/// For `top`, which cuts lines at the terminal's width: usage comes early.
pub(crate) fn compact<'a>(tasks: impl Iterator<Item = &'a TaskItem>) -> Vec<String> {
    let head = [
        "task",
        "state",
        "cpus used",
        "mem used",
        "address",
        "name",
        "framework",
        "launched",
    ];
    let rows = tasks.map(|TaskItem { task, condition, .. }| {
        let [cpus, mem] = Measurement::RESOURCES.map(|resource| {
            let allocated = task.resources.get(resource).copied().unwrap_or(0.0);
            format!(
                "{}/{}",
                used(resource, condition.usage.as_ref()),
                amount(resource, allocated)
            )
        });
        [
            task.id.clone(),
            state(task, condition),
            cpus,
            mem,
            condition
                .endpoints
                .first()
                .map_or(task.agent.label(), String::as_str)
                .to_owned(),
            task.name.clone(),
            task.framework.label().to_owned(),
            from_now(task.launched_at),
        ]
    });
    columns(head, rows)
}

/// The actual usage of a resource; a dash if it is not measured.
pub(crate) fn used(resource: &str, usage: Option<&Measurement>) -> String {
    let usage = usage.filter(|_| Measurement::RESOURCES.contains(&resource));
    usage.map_or_else(|| "-".to_owned(), |usage| text::used(resource, usage))
}

/// The measurements of these tasks.
pub(crate) fn usages(tasks: &List<TaskItem>) -> Vec<&Measurement> {
    tasks.items.iter().flat_map(|task| &task.condition.usage).collect()
}

/// `2 failed, 30 running`.
pub(crate) fn counts(tasks: &TaskCounts) -> String {
    let each = tasks
        .iter()
        .filter(|(_, count)| **count > 0)
        .map(|(state, count)| format!("{} {}", number(*count), constant(state)));
    each.collect::<Vec<_>>().join(", ")
}

fn state(task: &TaskRow, condition: &TaskCondition) -> String {
    if let (None, Some(pod)) = (condition.agent_state, condition.notable_pod_state()) {
        return format!("{}, {pod}", constant(&task.state));
    }
    match (condition.agent_state, task.healthy) {
        (Some(agent), _) => format!("{}, {}", constant(&task.state), absence(agent)),
        (None, Some(false)) if !task.ended => format!("{}, unhealthy", constant(&task.state)),
        _ if !condition.ignored_settings.is_empty() => format!("{}, ignored settings", constant(&task.state)),
        _ => constant(&task.state),
    }
}

/// The last lines of the log that came with a failed task.
fn log_tail(view: &TaskPage) -> Vec<String> {
    let Some(log) = &view.log else {
        return Vec::from_iter(view.log_error.as_ref().map(|error| format!("stderr: {}", shown(error))));
    };
    let text = ansi::strip(&log.text);
    let mut lines: Vec<_> = text
        .lines()
        .rev()
        .take(LOG_LINES)
        .map(|line| format!("  {}", shown(line)))
        .collect();
    lines.push(
        if lines.is_empty() {
            "stderr is empty"
        } else {
            "end of stderr:"
        }
        .to_owned(),
    );
    lines.reverse();
    lines
}

fn pod_details(pod: &Pod) -> Vec<String> {
    fields([
        ("pod", pod.name.clone()),
        ("namespace", pod.namespace.clone()),
        ("pod state", pod.state.clone().unwrap_or_default()),
        ("reason", pod.reason.clone().unwrap_or_default()),
        ("log", pod.kubectl("logs")),
        ("details", pod.kubectl("describe pod")),
    ])
}

pub(crate) fn details(view @ TaskPage { condition, .. }: &TaskPage) -> Vec<String> {
    let usage = condition
        .usage
        .as_ref()
        .map(|usage| format!("{} cpus, {} mem", text::used("cpus", usage), text::used("mem", usage)));
    let task = &view.task;
    let kill = if view.kill_requested && !task.ended {
        ", kill requested"
    } else {
        ""
    };
    let labels: Vec<String> = view
        .labels
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let head = fields([
        ("task", task.id.clone()),
        ("name", task.name.clone()),
        ("state", state(task, condition) + kill),
        ("cause", condition.cause.clone().unwrap_or_default()),
        ("ignored", condition.ignored_settings.join("; ")),
        ("command", condition.command.clone().unwrap_or_default()),
        (
            "framework",
            format!("{} ({})", task.framework.label(), task.framework.id),
        ),
        ("agent", format!("{} ({})", task.agent.label(), task.agent.id)),
        ("launched", date(task.launched_at)),
        ("role", task.role.clone()),
        ("resources", amounts(&task.resources)),
        ("used", usage.unwrap_or_default()),
        ("address", condition.endpoints.join(", ")),
        ("ports", view.ports.clone().unwrap_or_default()),
        ("user", view.user.clone()),
        ("image", view.image.clone().unwrap_or_default()),
        ("executor", view.executor_id.clone().unwrap_or_default()),
        ("container", view.container_id.join(".")),
        ("labels", labels.join(", ")),
    ]);
    let history = view.statuses.iter().map(|status| {
        [
            status.at.map(date),
            Some(constant(&status.state)),
            status.reason.as_deref().map(constant),
            status.message.clone(),
        ]
        .map(Option::unwrap_or_default)
    });
    let mut parts = vec![
        head,
        columns(["time", "state", "reason", "message"], history),
        condition.pod.as_ref().map_or_else(|| log_tail(view), pod_details),
    ];
    parts.retain(|part| !part.is_empty());
    parts.join(&String::new())
}

pub(super) fn files(directory: &Directory) -> Vec<String> {
    listing(
        "file",
        &directory.entries,
        ["mode", "size", "modified", "name"],
        |entry| {
            [
                format!("{:04o}", entry.mode & 0o7777),
                bytes(entry.size as f64),
                entry.modified_at.map(date).unwrap_or_default(),
                format!("{}{}", entry.name, if entry.is_directory { "/" } else { "" }),
            ]
        },
    )
}
