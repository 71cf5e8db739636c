//! What a drain waits for, and the remedy. `status`, the agent's page, `agents drain --wait` and `leave` all say this.

use std::collections::BTreeMap;

use authorization::Rights;
use master_core::{AgentId, FrameworkId, Registry};
use pages::text::count;
use user_text::printable;

use super::kubernetes;
use crate::actor::Context;
use crate::security::kubernetes::may_view;
use crate::security::visible::Visible;

/// Most drains are over by then.
const SLOW_MICROS: u64 = 10_000_000;
/// Of the drains that get a warning of their own, and of the frameworks that each names.
const NAMED_MAX: usize = 5;
const NAME_CHARS_MAX: usize = 100;

pub(super) fn warnings(context: &Context, rights: &Rights) -> Vec<String> {
    let (published, now) = (context.published.load(), context.seams.clock.now_micros());
    let registry = &published.registry;
    let mut slow = registry
        .deactivations()
        .filter(|it| it.drain.is_some_and(|it| !it.is_done) && it.since.0 + SLOW_MICROS < now)
        .filter_map(|it| registry.last_record(&it.agent_id));
    let mut warnings = Vec::from_iter(slow.by_ref().take(NAMED_MAX).map(|agent| {
        let (name, obstacles) = (
            printable(agent.hostname(), NAME_CHARS_MAX),
            obstacles(registry, &agent.id, rights),
        );
        format!("the drain of {name} has not finished: {obstacles}")
    }));
    match slow.count() {
        0 => {}
        others => warnings.push(format!("the drains of {others} more agents have not finished")),
    }
    warnings
}

/// For an agent that is draining.
pub(crate) fn obstacles(registry: &Registry, agent_id: &AgentId, rights: &Rights) -> String {
    let Some(agent) = registry.agent(agent_id) else {
        return format!("the agent is unreachable; start it, or run `mesoraft agents gone {agent_id}`");
    };
    let (subject, mut obstacles) = (format!("the drain of {}", agent.hostname()), Vec::new());
    for status in kubernetes::statuses(registry.zookeeper()).flatten() {
        let waits = status
            .waits
            .iter()
            .filter(|it| it.subject == subject && may_view(rights, &status.roles));
        obstacles.extend(waits.map(|it| format!("in the Kubernetes cluster {}, {}", status.name, it.reason)));
    }
    let (mut running, mut ended) = (0, BTreeMap::<&FrameworkId, u64>::new());
    for task in registry.tasks_of_agent(agent_id) {
        match task.is_terminal() {
            true => *ended.entry(&task.framework_id).or_default() += 1,
            false => running += 1,
        }
    }
    if running > 0 {
        let remedy = match registry.drain(agent_id).and_then(|it| it.max_grace_period) {
            Some(_) => "",
            None => "; `mesoraft agents drain --max_grace_period` limits that",
        };
        obstacles.push(format!("{} still running{remedy}", count(running, "task")));
    }
    obstacles.extend(ended.into_iter().take(NAMED_MAX).map(|(id, tasks)| {
        let ending = format!("has not acknowledged the end of {}", count(tasks, "task"));
        match registry.framework(id).filter(|it| rights.sees_framework(it)) {
            Some(framework) => format!(
                "the framework {} {ending}; reconnect it, or run `mesoraft frameworks teardown {id}`",
                printable(&framework.info.name, NAME_CHARS_MAX)
            ),
            None => format!("a framework {ending}"),
        }
    }));
    if obstacles.is_empty() {
        return "the agent has to confirm reservation or volume operations; check that it is connected".to_owned();
    }
    obstacles.join("; and ")
}
