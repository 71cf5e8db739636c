//! The tasks, and one of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use authorization::executor_user;
use futures_util::future::OptionFuture;
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::registry::{self, Framework};
use master_core::resources::Value;
use master_core::{Registry, Timestamp};
use pages::page::{TaskItem, TaskPage};
use pages::view::{List, Status, TaskOrder, TaskRow, TasksByName};
use proto::v1::{ContainerInfo, ExecutorInfo, TaskState, TaskStatus};
use tokio::time::timeout;

use super::query::{Format, Query, Window};
use super::sandbox::Sandbox;
use super::scene::{Scene, agent_address, agent_name, framework_name, visible_framework};
use super::task_index::{Filter, States};
use super::{Web, command, condition, refusal, respond};
use crate::actor::reply::Answer;
use crate::leadership::views::sums::Sums;
use crate::leadership::views::web::Absence;
use crate::security::visible::Visible;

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
            let kept = registry.limits().completed_tasks;
            refusal(
                404,
                format!(
                    "Framework '{framework}' has no task '{id}'. Only a framework's last {kept} ended tasks are kept."
                ),
            )
        })
}

/// The id of the task's executor within its framework. That of a command task is the task's own.
pub(super) fn executor_id(task: &registry::Task) -> &str {
    task.executor_id.as_ref().map_or(task.id.as_str(), |id| id.as_str())
}

/// `None` for a command task, and once the executor has exited.
pub(super) fn executor(registry: &Registry, task: &registry::Task) -> Option<ExecutorInfo> {
    let executor = registry.executor(&task.agent_id, &task.framework_id, task.executor_id.as_ref()?)?;
    executor.info.decode().ok()
}

/// The user by which ACLs guard the task's container and sandbox.
pub(super) fn container_user(framework: &Framework, task: &registry::Task, executor: Option<&ExecutorInfo>) -> String {
    match executor {
        Some(executor) => executor_user(executor, &framework.info).to_owned(),
        None => task.user().name().unwrap_or_else(|| framework.info.user.clone()),
    }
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

/// A task that the reader may see.
pub(super) struct Found {
    row: TaskRow,
    task: Arc<registry::Task>,
}

impl Found {
    pub(super) fn new(registry: &Registry, query: &Query, task: &Arc<registry::Task>) -> Option<Found> {
        Some(Found {
            row: row(registry, owner(registry, query, task)?, task),
            task: task.clone(),
        })
    }

    pub(super) fn item(self, web: &Arc<Web>, query: &Query, absent: &BTreeMap<AgentId, Absence>) -> TaskItem {
        TaskItem {
            condition: condition::of(web, query, absent, &self.row, &self.task),
            task: self.row,
        }
    }
}

fn rows(web: &Web, query: &Query, filter: &Filter<'_>, order: TaskOrder, window: Window) -> List<Found> {
    web.task_index.read(|index, registry| {
        let (total, tasks) = index.find(filter, order, window, |task| owner(registry, query, task).is_some());
        window.list(
            total,
            tasks.into_iter().filter_map(|task| Found::new(registry, query, task)),
        )
    })
}

/// For the page of an agent or a framework.
pub(super) fn newest(scene: &Scene, filter: &Filter<'_>) -> List<TaskItem> {
    let (web, query) = (&scene.web, &scene.query);
    rows(web, query, filter, TaskOrder::Newest, Window::EXCERPT)
        .map(|found| found.item(web, query, &scene.census.absent))
}

fn states(word: &str) -> Result<States, Answer> {
    match word.to_uppercase().trim_start_matches("TASK_") {
        "ALL" => Ok(States::All),
        "ACTIVE" => Ok(States::Active),
        "UNHEALTHY" => Ok(States::Unhealthy),
        "ENDED" => Ok(States::Ended),
        name => TaskState::from_str_name(&format!("TASK_{name}"))
            .map(States::Only)
            .ok_or_else(|| {
                refusal(
                    400,
                    format!(
                        "The parameter 'state' must be active, ended, unhealthy or a task state such as running, \
                         not '{word}'."
                    ),
                )
            }),
    }
}

fn filter(query: &Query) -> Result<Filter<'_>, Answer> {
    Ok(Filter {
        search: query.search(),
        framework: query.get("framework"),
        agent: query.get("agent"),
        name: query.get("name"),
        states: states(query.get("state").unwrap_or("all"))?,
    })
}

pub(super) async fn list(web: &Arc<Web>, query: &Query) -> Result<List<TaskItem>, Answer> {
    let found = web.read(query, |web, query| {
        let order = query.word("sort")?.unwrap_or(TaskOrder::Newest);
        Ok(rows(web, query, &filter(query)?, order, query.window()?))
    });
    let found = found.await?;
    let agents = found.items.iter().map(|found| found.task.agent_id.clone()).collect();
    let absent = web.ask(move |leadership| leadership.view().absences(agents)).await?;
    Ok(found.map(|found| found.item(web, query, &absent)))
}

pub(super) fn by_name(scene: &Scene) -> Result<List<TasksByName>, Answer> {
    let query = &scene.query;
    let (filter, window) = (filter(query)?, query.window()?);
    Ok(scene.web.task_index.read(|index, registry| {
        index.by_name(&filter, window, scene.census.absent.keys(), |task| {
            owner(registry, query, task)
        })
    }))
}

pub(super) async fn one(web: &Arc<Web>, query: &Query) -> Result<TaskPage, Answer> {
    let registry = &web.context.published.load_full().registry;
    let (framework, task) = find(registry, query)?;
    let agents = vec![task.agent_id.clone()];
    let absent = web.ask(move |leadership| leadership.view().absences(agents)).await?;
    let mut page = details(registry, framework, task);
    page.condition = condition::of(web, query, &absent, &page.task, task);
    if let Some(pod) = &page.condition.pod {
        page.log_error = Some(format!("Kubernetes has this pod's log: {}", pod.kubectl("logs")));
        return Ok(page);
    }
    let log = match query.format {
        Format::Html => query.get("log").or(Some(page.default_log())),
        Format::Json => query.get("log").or(page.has_failed().then_some(page.default_log())),
        // The script follows the log by itself.
        Format::Live => None,
    };
    let tail = log.map(|log| {
        timeout(LOG_PATIENCE, async move {
            Sandbox::open(web, query).await?.part(log, None).await
        })
    });
    let may_ask_agent = page.has_failed() && query.format != Format::Live;
    let command = query.with_details.then(|| {
        timeout(
            LOG_PATIENCE,
            command::find(web, query, registry, (framework, task), may_ask_agent),
        )
    });
    let (tail, command) = tokio::join!(OptionFuture::from(tail), OptionFuture::from(command));
    page.condition.command = command.and_then(Result::ok).flatten();
    match tail {
        None => {}
        Some(Ok(Ok(part))) => page.log = Some(part),
        Some(Ok(Err(Answer::Response(refused)))) => page.log_error = Some(respond::sentence(&refused)),
        Some(Ok(Err(other))) => return Err(other),
        Some(Err(_)) => page.log_error = Some("The agent has not sent the log in time.".to_owned()),
    }
    Ok(page)
}

fn details(registry: &Registry, framework: &Framework, task: &registry::Task) -> TaskPage {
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
    TaskPage {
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
        ..TaskPage::default()
    }
}

fn image(container: ContainerInfo) -> Option<String> {
    let of_mesos = || Some(container.mesos?.image?.docker?.name);
    container.docker.map(|docker| docker.image).or_else(of_mesos)
}

fn status(status: &TaskStatus) -> Status {
    Status {
        state: status.state().as_str_name().to_owned(),
        at: status.timestamp.map(|seconds| Timestamp::from_seconds_f64(seconds).0),
        source: status.source.map(|_| status.source().as_str_name().to_owned()),
        reason: status.reason.map(|_| status.reason().as_str_name().to_owned()),
        message: status.message.clone(),
    }
}
