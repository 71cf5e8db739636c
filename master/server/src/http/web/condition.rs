//! The condition of a task beyond its state: health, the cause of a failure, its addresses and its usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use master_core::ids::AgentId;
use master_core::registry::Task;
use pages::text;
use pages::view::{Measurement, Pod, TaskCondition, TaskRow};
use prost::Message;
use proto::v1::task_status::Reason;
use proto::v1::{TaskState, TaskStatus};

use super::query::Query;
use super::{Web, agents, usage};
use crate::leadership::views::web::Absence;

/// A task may hold thousands of ports.
const ENDPOINTS_MAX: usize = 16;
/// An executor can set any labels.
const IGNORED_MAX: usize = 16;
const IGNORED_CHARACTERS_MAX: usize = 200;
/// The longest DNS name.
const HOSTNAME_CHARACTERS_MAX: usize = 253;
/// Labels that a Kubernetes node puts on the status updates of its pods' tasks.
const POD_STATE: &str = "mesoraft/pod-state";
const POD_REASON: &str = "mesoraft/pod-reason";
const POD_USAGE: &str = "A pod's usage counts toward its node's task. kubectl top pod shows it separately.";

/// One field of a `TaskStatus`. Decoding it allocates nothing, which matters in a pass over all tasks.
#[derive(Message)]
struct Health {
    #[prost(bool, optional, tag = "8")]
    healthy: Option<bool>,
}

/// Whether the task is active and its latest health check failed.
pub(super) fn is_unhealthy(task: &Task) -> bool {
    let latest = task.encoded_statuses().last().filter(|_| !task.is_terminal());
    latest.is_some_and(|status| Health::decode(status.as_bytes()).is_ok_and(|status| status.healthy == Some(false)))
}

fn label(status: &TaskStatus, key: &str) -> Option<String> {
    status
        .labels
        .as_ref()?
        .labels
        .iter()
        .find(|label| label.key == key)?
        .value
        .clone()
}

fn pod(task: &Task) -> Option<Pod> {
    let mut pod = Pod::of_task(task.id.as_str(), &task.name)?;
    if let Some(status) = task.latest_status().filter(|status| status.state() == task.state) {
        (pod.state, pod.reason) = (label(&status, POD_STATE), label(&status, POD_REASON));
    }
    Some(pod)
}

/// The message of a status update, or else its reason in words.
pub(super) fn explanation(status: &TaskStatus) -> Option<String> {
    let message = status.message.clone().filter(|message| !message.is_empty());
    match (status.healthy, message) {
        (_, message) if label(status, POD_STATE).is_some() => message,
        (Some(false), Some(message)) => Some(match message.strip_prefix("the health check failed") {
            Some(cause) => format!("Health check failed{cause}"),
            None if message.contains("health check failed") => message,
            None => format!("Health check failed: {message}"),
        }),
        (Some(false), None) => Some("Health check failed".to_owned()),
        (Some(true), None) if status.reason() == Reason::TaskHealthCheckStatusUpdated => {
            Some("Health check passed".to_owned())
        }
        (_, message) => message.or_else(|| status.reason.map(|_| text::constant(status.reason().as_str_name()))),
    }
}

/// Why the task failed, was lost or is unhealthy.
pub(super) fn cause(task: &Task) -> Option<String> {
    // The state runs ahead of the updates while an earlier one is unacknowledged.
    let status = || task.latest_status().filter(|status| status.state() == task.state);
    let has_problem = match task.state {
        TaskState::TaskFinished => false,
        TaskState::TaskKilled => status()?.healthy == Some(false),
        _ => task.is_terminal() || is_unhealthy(task),
    };
    has_problem.then(|| {
        status()
            .as_ref()
            .and_then(explanation)
            .unwrap_or_else(|| "No cause has been reported.".to_owned())
    })
}

pub(super) fn of(
    web: &Arc<Web>,
    query: &Query,
    absent: &BTreeMap<AgentId, Absence>,
    row: &TaskRow,
    task: &Task,
) -> TaskCondition {
    let mut condition = TaskCondition {
        pod: pod(task),
        ..TaskCondition::default()
    };
    if query.with_details {
        condition.cause = cause(task);
        // The last status may be the master's own.
        let first = task
            .encoded_statuses()
            .first()
            .and_then(|it| it.decode().ok())
            .unwrap_or_default();
        condition.ignored_settings = first
            .ignored_settings()
            .take(IGNORED_MAX)
            .map(|it| user_text::printable(it, IGNORED_CHARACTERS_MAX))
            .collect();
    }
    if task.is_terminal() {
        return condition;
    }
    condition.agent_state = absent.get(&task.agent_id).copied().map(agents::absent_state);
    let (host, ports) = (
        user_text::printable(&row.agent.name, HOSTNAME_CHARACTERS_MAX),
        task.resources.ranges("ports"),
    );
    let ports = ports.intervals().iter().flat_map(|(first, last)| *first..=*last);
    condition.endpoints = ports.take(ENDPOINTS_MAX).map(|port| format!("{host}:{port}")).collect();
    if query.with_details && usage::is_measurable(task) {
        condition.usage = Some(match condition.agent_state {
            Some(_) => Measurement::unknown(usage::NOT_CONNECTED),
            None if condition.pod.is_some() => Measurement::unknown(POD_USAGE),
            None => usage::of_task(web, query, task),
        });
    }
    condition
}
