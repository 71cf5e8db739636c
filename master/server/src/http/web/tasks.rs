//! The tasks, and one of them.

use std::sync::Arc;
use std::time::Duration;

use master_core::ids::{FrameworkId, TaskId};
use master_core::registry::{self, Framework};
use master_core::resources::Value;
use master_core::{Registry, Timestamp};
use pages::view::{List, Status, Task, TaskOrder, TaskRow};
use proto::v1::{ContainerInfo, TaskState, TaskStatus};

use super::query::{Format, Query, Window};
use super::sandbox::Sandbox;
use super::scene::{Scene, agent_address, agent_name, framework_name, visible_framework};
use super::task_index::{Filter, States};
use super::{Web, refusal, respond};
use crate::http::visible::Visible;
use crate::leadership::reply::Answer;
use crate::sums::Sums;

/// For how long the page of a task waits for its log: it is needed most when the agent hangs.
const LOG_PATIENCE: Duration = Duration::from_secs(3);

/// The framework of a task that the reader may see.
pub(super) fn owner<'a>(registry: &'a Registry, query: &Query, task: &registry::Task) -> Option<&'a Framework> {
    visible_framework(registry, query, &task.framework_id).filter(|framework| query.rights.sees_task(framework, task))
}

/// The latest task of this id.
pub(super) fn latest<'a>(
    registry: &'a Registry,
    framework: &FrameworkId,
    id: &TaskId,
) -> Option<&'a Arc<registry::Task>> {
    registry
        .task(framework, id)
        .or_else(|| registry.unreachable_task(framework, id))
        .or_else(|| registry.completed_task(framework, id))
}

/// The task that the parameters `framework`, `id` and `launched_at` name.
pub(super) fn find<'a>(
    registry: &'a Registry,
    query: &Query,
) -> Result<(&'a Framework, &'a Arc<registry::Task>), Answer> {
    let (framework, id) = (
        FrameworkId::from(query.required("framework")?),
        TaskId::from(query.required("id")?),
    );
    let launched_at = query.number("launched_at")?.map(Timestamp);
    let completed = registry
        .history(&framework)
        .into_iter()
        .flat_map(|history| history.completed());
    let mut runs = latest(registry, &framework, &id).into_iter().chain(completed);
    let task = runs.find(|task| task.id == id && launched_at.is_none_or(|at| at == task.launched_at));
    task.and_then(|task| Some((owner(registry, query, task)?, task)))
        .ok_or_else(|| {
            let kept = registry::COMPLETED_TASKS_PER_FRAMEWORK_MAX;
            refusal(
                404,
                format!(
                    "Framework '{framework}' has no task '{id}'. Only a framework's last {kept} ended tasks are kept."
                ),
            )
        })
}

pub(super) fn row(registry: &Registry, framework: &Framework, task: &registry::Task) -> TaskRow {
    let role = task.resources.iter().find_map(|entry| entry.kind().allocation_role());
    TaskRow {
        id: task.id.to_string(),
        name: task.name.to_string(),
        framework: framework_name(framework),
        agent: agent_name(registry, &task.agent_id),
        state: task.state.as_str_name().to_owned(),
        ended: task.is_terminal(),
        healthy: task.latest_status().and_then(|status| status.healthy),
        launched_at: task.launched_at.0,
        role: role.unwrap_or("*").to_owned(),
        resources: Sums::of(&task.resources).amounts(),
    }
}

fn rows(web: &Web, query: &Query, filter: &Filter<'_>, order: TaskOrder, window: Window) -> List<TaskRow> {
    web.task_index.read(|index, registry| {
        let (total, tasks) = index.find(filter, order, window, |task| owner(registry, query, task).is_some());
        window.list(
            total,
            tasks
                .into_iter()
                .filter_map(|task| Some(row(registry, owner(registry, query, task)?, task))),
        )
    })
}

/// For the page of an agent or a framework.
pub(super) fn newest(scene: &Scene, filter: &Filter<'_>) -> List<TaskRow> {
    rows(&scene.web, &scene.query, filter, TaskOrder::Newest, Window::EXCERPT)
}

fn states(word: &str) -> Result<States, Answer> {
    match word.to_uppercase().trim_start_matches("TASK_") {
        "ALL" => Ok(States::All),
        "ACTIVE" => Ok(States::Active),
        "ENDED" => Ok(States::Ended),
        name => TaskState::from_str_name(&format!("TASK_{name}"))
            .map(States::Only)
            .ok_or_else(|| {
                refusal(
                    400,
                    format!(
                        "The parameter 'state' must be active, ended or a task state such as running, not '{word}'."
                    ),
                )
            }),
    }
}

pub(super) fn list(web: &Web, query: &Query) -> Result<List<TaskRow>, Answer> {
    let filter = Filter {
        search: query.search(),
        framework: query.get("framework"),
        agent: query.get("agent"),
        states: states(query.get("state").unwrap_or("all"))?,
    };
    Ok(rows(
        web,
        query,
        &filter,
        query.word("sort")?.unwrap_or(TaskOrder::Newest),
        query.window()?,
    ))
}

pub(super) async fn one(web: &Web, query: &Query) -> Result<Task, Answer> {
    let mut view = details(&web.context.published.load().registry, query)?;
    let log = match query.format {
        Format::Html => query.get("log").or(Some("stdout")),
        Format::Json => query.get("log"),
        // The script follows the log by itself.
        Format::Live => None,
    };
    if let Some(log) = log {
        let tail = async { Sandbox::open(web, query).await?.part(log, None).await };
        match tokio::time::timeout(LOG_PATIENCE, tail).await {
            Ok(Ok(part)) => view.log = Some(part),
            Ok(Err(Answer::Response(refused))) => view.log_error = Some(respond::sentence(&refused)),
            Ok(Err(other)) => return Err(other),
            Err(_) => view.log_error = Some("The agent has not sent the log in time.".to_owned()),
        }
    }
    Ok(view)
}

fn details(registry: &Registry, query: &Query) -> Result<Task, Answer> {
    let (framework, task) = find(registry, query)?;
    let details = task.details().unwrap_or_default();
    let statuses = task.statuses();
    let container = statuses
        .iter()
        .rev()
        .find_map(|status| status.container_status.as_ref()?.container_id.as_ref());
    let mut container_id: Vec<_> = std::iter::successors(container, |id| id.parent.as_deref())
        .map(|id| id.value.clone())
        .collect();
    container_id.reverse();
    let ports = Some(task.resources.ranges("ports")).filter(|ports| !ports.is_empty());
    let labels = details.labels.unwrap_or_default().labels.into_iter();
    Ok(Task {
        task: row(registry, framework, task),
        agent_address: agent_address(registry, &task.agent_id),
        executor_id: task.executor_id.as_ref().map(ToString::to_string),
        container_id,
        user: details.user.unwrap_or_else(|| framework.info.user.clone()),
        image: details.container.and_then(image),
        ports: ports.map(|ports| Value::Ranges(Box::new(ports)).to_string()),
        labels: labels
            .map(|label| (label.key, label.value.unwrap_or_default()))
            .collect(),
        kill_requested: task.kill.is_some(),
        statuses: statuses.iter().map(status).collect(),
        log: None,
        log_error: None,
    })
}

fn image(container: ContainerInfo) -> Option<String> {
    let of_mesos = || Some(container.mesos?.image?.docker?.name);
    container.docker.map(|docker| docker.image).or_else(of_mesos)
}

pub(super) fn status(status: &TaskStatus) -> Status {
    Status {
        state: status.state().as_str_name().to_owned(),
        at: status.timestamp.map(|seconds| Timestamp::from_seconds_f64(seconds).0),
        source: status.source.map(|_| status.source().as_str_name().to_owned()),
        reason: status.reason.map(|_| status.reason().as_str_name().to_owned()),
        message: status.message.clone(),
    }
}
