//! Tasks and their files for people.

use pages::text::{amounts, bytes, constant, date, number};
use pages::view::{Directory, List, Task, TaskCounts, TaskRow};

use crate::output::{columns, fields, from_now, listing};

pub(crate) const HEAD: [&str; 7] = ["task", "state", "name", "framework", "agent", "launched", "resources"];

pub(crate) fn row(task: &TaskRow) -> [String; 7] {
    [
        task.id.clone(),
        state(task),
        task.name.clone(),
        task.framework.label().to_owned(),
        task.agent.label().to_owned(),
        from_now(task.launched_at),
        amounts(&task.resources),
    ]
}

pub(crate) fn list(tasks: &List<TaskRow>) -> Vec<String> {
    listing("task", tasks, HEAD, row)
}

/// `2 failed, 30 running`.
pub(crate) fn counts(tasks: &TaskCounts) -> String {
    let each = tasks
        .iter()
        .filter(|(_, count)| **count > 0)
        .map(|(state, count)| format!("{} {}", number(*count), constant(state)));
    each.collect::<Vec<_>>().join(", ")
}

fn state(task: &TaskRow) -> String {
    match task.healthy {
        Some(false) if !task.ended => format!("{}, unhealthy", constant(&task.state)),
        _ => constant(&task.state),
    }
}

pub(crate) fn details(view: &Task) -> Vec<String> {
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
        ("state", state(task) + kill),
        (
            "framework",
            format!("{} ({})", task.framework.label(), task.framework.id),
        ),
        ("agent", format!("{} ({})", task.agent.label(), task.agent.id)),
        ("launched", date(task.launched_at)),
        ("role", task.role.clone()),
        ("resources", amounts(&task.resources)),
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
    [head, columns(["time", "state", "reason", "message"], history)].join(&String::new())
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
