//! `/state-counts`: how many agents, frameworks and tasks `GET_STATE` would list. It does not grow with the cluster.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::http::shared::view::View;

#[derive(Default, Serialize)]
pub(super) struct Counts {
    agents_active: usize,
    agents_inactive: usize,
    agents_recovered: usize,
    frameworks_connected: usize,
    frameworks_disconnected: usize,
    frameworks_completed: usize,
    tasks: BTreeMap<&'static str, usize>,
    tasks_unreachable: usize,
    tasks_completed: usize,
    version: &'static str,
}

impl Counts {
    pub(super) fn new(view: &View<'_>) -> Counts {
        let mut counts = Counts {
            agents_recovered: view.recovered_agents().count(),
            frameworks_completed: view.completed_frameworks().count(),
            version: crate::version::MESOS_VERSION,
            ..Counts::default()
        };
        for agent in view.agents() {
            counts.agents_active += usize::from(agent.is_active);
            counts.agents_inactive += usize::from(!agent.is_active);
        }
        for framework in view.frameworks() {
            counts.frameworks_connected += usize::from(framework.connected);
            counts.frameworks_disconnected += usize::from(!framework.connected);
        }
        for tasks in view.tasks() {
            for task in tasks.live() {
                *counts.tasks.entry(task.state.as_str_name()).or_default() += 1;
            }
            counts.tasks_unreachable += tasks.unreachable().count();
            counts.tasks_completed += tasks.completed().count();
        }
        counts
    }
}
