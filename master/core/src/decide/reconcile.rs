//! RECONCILE, answered from the registry at once.
//!
//! This is the main promise: the registry knows every task, so that nobody has to wait for agents to come back. A task
//! that its agent has not confirmed yet answers TASK_STAGING.
//!
//! The exception are agents that were taken over from another cluster: until they are back nobody here knows their tasks, and
//! saying so would make frameworks start them a second time. Nothing is answered then, as by Mesos after a failover, and the
//! framework asks again. The same holds for agents from a snapshot with which a cluster began: what that says of their tasks may have been
//! true long ago, and there may be agents that it does not know.

use proto::v1::task_status::{Reason, Source};
use proto::v1::{TaskState, TaskStatus};

use crate::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use crate::registry::{Registry, Task, is_terminal};
use crate::timestamp::Timestamp;

/// Agents that may still come with tasks of which nothing is known here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// None.
    Nobody,
    /// Some of those in the registry.
    Known,
    /// Any, also such as are not in the registry.
    Anybody,
}

/// One of the tasks of a framework that asked about all it has; `None` if it does not live: nothing is said of unreachable and
/// completed ones.
pub fn reconcile_implicit(registry: &Registry, framework_id: &FrameworkId, task_id: &TaskId) -> Option<TaskStatus> {
    let task = registry.task(framework_id, task_id)?;
    (!is_outdated(registry, task)).then(|| latest(task))
}

/// One task; the agent is the one the framework believes it on. First match counts: live; agent taken over and not back yet,
/// or none given while there is such an agent (`awaited`): no answer; agent admitted; agent unreachable; agent gone; unknown.
pub fn reconcile_explicit(
    registry: &Registry,
    framework_id: &FrameworkId,
    task_id: &TaskId,
    agent_id: Option<&AgentId>,
    awaited: Awaited,
) -> Option<TaskStatus> {
    if let Some(task) = registry.task(framework_id, task_id) {
        return (!is_outdated(registry, task)).then(|| latest(task));
    }
    // A framework that forgot where its task was is told, too.
    let lost = registry.unreachable_task(framework_id, task_id).or_else(|| {
        // It has ended, but the framework was told that it is unreachable: its agent still holds the last updates.
        let ended = registry.completed_task(framework_id, task_id)?;
        (!is_terminal(ended.reported_state()) && registry.unreachable_agent(&ended.agent_id).is_some()).then_some(ended)
    });
    let agent_id = agent_id.or(lost.map(|task| &task.agent_id));
    let is_awaited = match agent_id {
        Some(agent_id) => match registry.agent(agent_id) {
            Some(agent) => agent.is_awaited(),
            None => awaited == Awaited::Anybody && registry.gone_agent(agent_id).is_none(),
        },
        None => awaited != Awaited::Nobody,
    };
    (!is_awaited).then(|| not_live(registry, framework_id, task_id, agent_id))
}

/// Its record comes from a snapshot, and its agent has not said yet what became of it.
fn is_outdated(registry: &Registry, task: &Task) -> bool {
    let agent = registry.agent(&task.agent_id);
    agent.is_some_and(|agent| agent.is_restored())
}

/// The answer for a task that does not live here.
fn not_live(
    registry: &Registry,
    framework_id: &FrameworkId,
    task_id: &TaskId,
    agent_id: Option<&AgentId>,
) -> TaskStatus {
    let aware = registry
        .framework(framework_id)
        .is_some_and(|framework| framework.is_partition_aware());
    let unknown = |state: TaskState, message: &str| TaskStatus {
        task_id: task_id.to_proto(),
        state: if aware { state } else { TaskState::TaskLost } as i32,
        source: Some(Source::Master as i32),
        reason: Some(Reason::Reconciliation as i32),
        message: Some(message.to_owned()),
        agent_id: agent_id.map(AgentId::to_proto),
        ..TaskStatus::default()
    };
    let Some(agent_id) = agent_id else {
        return unknown(TaskState::TaskUnknown, "Reconciliation: Task is unknown");
    };
    if registry.agent(agent_id).is_some() {
        return unknown(TaskState::TaskGone, "Reconciliation: Task is unknown to the agent");
    }
    if let Some(agent) = registry.unreachable_agent(agent_id) {
        return TaskStatus {
            unreachable_time: Some(Timestamp::to_proto(agent.since)),
            agent_id: Some(agent_id.to_proto()),
            ..unknown(TaskState::TaskUnreachable, "Reconciliation: Task is unreachable")
        };
    }
    if registry.gone_agent(agent_id).is_some() {
        return unknown(TaskState::TaskGoneByOperator, "Reconciliation: Task is gone");
    }
    unknown(TaskState::TaskUnknown, "Reconciliation: Task is unknown")
}

fn latest(task: &Task) -> TaskStatus {
    let known = task.latest_status().unwrap_or_default();
    TaskStatus {
        task_id: task.id.to_proto(),
        state: task.reported_state() as i32,
        source: Some(Source::Master as i32),
        reason: Some(Reason::Reconciliation as i32),
        message: Some("Reconciliation: Latest task state".to_owned()),
        agent_id: Some(task.agent_id.to_proto()),
        executor_id: task.executor_id.as_ref().map(ExecutorId::to_proto),
        healthy: known.healthy,
        check_status: known.check_status,
        container_status: known.container_status,
        // Without a uuid: nobody acknowledges it. The time is that of the state.
        timestamp: known.timestamp,
        ..TaskStatus::default()
    }
}
