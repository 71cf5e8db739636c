//! Tasks grouped by framework and name.

use std::collections::BTreeMap;

use client::{Operator, OperatorError};
use pages::path;
use pages::view::{List, TaskRow, TasksByName};

use super::table;
use crate::output::{from_now, listing};
use crate::views;

pub(crate) async fn read(
    operator: &Operator,
    filter: &[(&str, &str)],
    limit: usize,
) -> anyhow::Result<List<TasksByName>> {
    match views::list(operator, path::TASKS_BY_NAME, filter, limit).await {
        // Masters of 0.2.0 do not group.
        Err(error) if matches!(error.downcast_ref(), Some(OperatorError::Refused { status: 404, .. })) => Ok(group(
            views::list(operator, path::TASKS, filter, usize::MAX).await?.items,
            limit,
        )),
        groups => groups,
    }
}

fn group(tasks: Vec<TaskRow>, limit: usize) -> List<TasksByName> {
    let mut groups = BTreeMap::<_, TasksByName>::new();
    for task in tasks {
        let name = if task.name.trim().is_empty() {
            task.id
        } else {
            task.name
        };
        let group = groups.entry((name.clone(), task.framework.id.clone())).or_default();
        let is_unhealthy = task.healthy == Some(false) && !task.ended;
        let state = if is_unhealthy {
            TasksByName::UNHEALTHY.to_owned()
        } else {
            task.state
        };
        *group.tasks.entry(state).or_default() += 1;
        group.last_launched_at = group.last_launched_at.max(task.launched_at);
        (group.name, group.framework) = (name, task.framework);
    }
    List {
        total: groups.len(),
        offset: 0,
        limit,
        items: groups.into_values().take(limit).collect(),
    }
}

pub(crate) fn lines(groups: &List<TasksByName>) -> Vec<String> {
    listing(
        "task name",
        groups,
        ["name", "framework", "last launch", "tasks"],
        |group| {
            [
                group.name.clone(),
                group.framework.label().to_owned(),
                from_now(group.last_launched_at),
                table::counts(&group.tasks),
            ]
        },
    )
}

#[cfg(test)]
mod tests {
    use pages::page::TaskItem;
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_of_release_0_2_0_are_read_and_grouped_within_their_framework() {
        let rows = [("f", true), ("g", true), ("f", false), ("f", true)].map(|(framework, healthy)| {
            let row = json!({
                "id": "t", "name": "web", "framework": {"id": framework, "name": ""}, "agent": {"id": "a", "name": ""},
                "state": "TASK_RUNNING", "ended": false, "healthy": healthy, "launched_at": 1, "role": "*", "resources": {},
            });
            serde_json::from_value::<TaskItem>(row).unwrap().task
        });
        let groups = group(rows.to_vec(), 1).map(|group| table::counts(&group.tasks));
        assert_eq!(
            (groups.total, groups.items.concat().as_str()),
            (2, "2 running, 1 unhealthy")
        );
    }
}
