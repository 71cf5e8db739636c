//! Tasks grouped by framework and name.

use pages::view::{List, TasksByName};

use super::table;
use crate::output::{from_now, listing};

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
