//! Tasks, their statuses and executors as the legacy endpoints show them.

use master_core::prefetch::{ends, prefetched};
use master_core::registry::{Executor, Task};
use prost::Message;
use proto::v1;
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::list::{Labels, List};
use super::resources::Totals;
use super::writer::Writer;

/// The same tasks, with what [`write_tasks`] needs of them fetched from memory ahead of time.
pub(super) fn fetched<'a>(tasks: impl Iterator<Item = &'a Task>) -> impl Iterator<Item = &'a Task> {
    let tasks = prefetched(tasks, |task| {
        (
            task.state,
            task.name.len(),
            task.id.as_str().len(),
            task.encoded_statuses().len(),
        )
    });
    // One step for each pointer that is followed: the processor cannot ask for what lies behind one that has not arrived.
    let tasks = prefetched(tasks, |task| {
        let status = task.encoded_statuses().last().map(|status| status.as_bytes().len());
        (ends(task.id.as_str()), ends(&*task.name), status)
    });
    prefetched(tasks, |task| {
        let status = task.encoded_statuses().last().map(|status| ends(status.as_bytes()));
        (ends(task.agent_id.as_str()), status)
    })
}

/// A list of tasks.
pub(super) fn write_tasks<'a>(out: &mut Writer<'_>, tasks: impl Iterator<Item = &'a Task>) -> serde_json::Result<()> {
    let mut last: Option<Shared<'a>> = None;
    out.list(tasks, |out, task| {
        let shared = match &mut last {
            Some(shared) if shared.fits(task) => shared,
            other => other.insert(Shared::of(task)?),
        };
        write_task(out, task, shared)
    })
}

/// The members that neighbours mostly have in common, as text.
struct Shared<'a> {
    of: &'a Task,
    text: String,
}

impl<'a> Shared<'a> {
    fn of(task: &'a Task) -> serde_json::Result<Self> {
        let role = task.resources.iter().find_map(|entry| entry.kind().allocation_role());
        let text = format!(
            r#","framework_id":{},"state":"{}","resources":{},"role":{}"#,
            serde_json::to_string(&task.framework_id)?,
            task.state.as_str_name(),
            serde_json::to_string(&Totals(&task.resources))?,
            serde_json::to_string(role.unwrap_or("*"))?,
        );
        Ok(Shared { of: task, text })
    }

    fn fits(&self, task: &Task) -> bool {
        let of = self.of;
        of.state == task.state && of.framework_id == task.framework_id && of.resources == task.resources
    }
}

fn write_task(out: &mut Writer<'_>, task: &Task, shared: &Shared<'_>) -> serde_json::Result<()> {
    out.raw(r#"{"id":"#);
    out.string(task.id.as_str())?;
    out.raw(r#","name":"#);
    out.string(&task.name)?;
    out.raw(r#","executor_id":"#);
    out.string(task.executor_id.as_ref().map_or("", |id| id.as_str()))?;
    out.raw(r#","slave_id":"#);
    out.string(task.agent_id.as_str())?;
    out.raw(&shared.text);
    let details = task.details();
    if let Some(details) = details.as_ref().filter(|details| !details.limits.is_empty()) {
        out.rest_of_object().serialize_entry("limits", &Limits(details))?;
    }
    out.raw(r#","statuses":"#);
    out.list(statuses(task), write_status)?;
    let mut rest = out.rest_of_object();
    if let Some(details) = &details {
        write_details(&mut rest, details)?;
    }
    rest.end()
}

fn write_details<M: SerializeMap>(map: &mut M, details: &v1::Task) -> Result<(), M::Error> {
    if let Some(user) = &details.user {
        map.serialize_entry("user", user)?;
    }
    if let Some(labels) = &details.labels {
        map.serialize_entry("labels", &Labels(labels))?;
    }
    if let Some(discovery) = &details.discovery {
        map.serialize_entry("discovery", discovery)?;
    }
    if let Some(container) = &details.container {
        map.serialize_entry("container", container)?;
    }
    if let Some(health_check) = &details.health_check {
        map.serialize_entry("health_check", health_check)?;
    }
    Ok(())
}

/// Resource limits by name; JSON has no number for "no limit".
struct Limits<'a>(&'a v1::Task);

impl Serialize for Limits<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (name, limit) in &self.0.limits {
            if limit.value.is_infinite() {
                map.serialize_entry(name, "Infinity")?;
            } else {
                map.serialize_entry(name, &limit.value)?;
            }
        }
        map.end()
    }
}

/// The fields of a `TaskStatus` that are shown, under their numbers there.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ShownStatus {
    #[prost(enumeration = "v1::TaskState", required, tag = "2")]
    state: i32,
    #[prost(double, optional, tag = "6")]
    pub(super) timestamp: Option<f64>,
    #[prost(bool, optional, tag = "8")]
    healthy: Option<bool>,
    #[prost(message, optional, tag = "12")]
    labels: Option<v1::Labels>,
    #[prost(message, optional, boxed, tag = "13")]
    container_status: Option<Box<v1::ContainerStatus>>,
}

/// Oldest first.
pub(super) fn statuses(task: &Task) -> impl Iterator<Item = ShownStatus> {
    // What the registry holds was encoded or checked there, so it decodes.
    task.encoded_statuses()
        .iter()
        .filter_map(|status| ShownStatus::decode(status.as_bytes()).ok())
}

fn write_status(out: &mut Writer<'_>, status: ShownStatus) -> serde_json::Result<()> {
    out.raw(r#"{"state":""#);
    out.raw(status.state().as_str_name());
    out.raw(r#"","timestamp":"#);
    out.value(&status.timestamp())?;
    let mut map = out.rest_of_object();
    if let Some(labels) = &status.labels {
        map.serialize_entry("labels", &Labels(labels))?;
    }
    if let Some(mut container) = status.container_status {
        // The executor's pid is not part of what these endpoints show.
        container.executor_pid = None;
        map.serialize_entry("container_status", &container)?;
    }
    if let Some(healthy) = status.healthy {
        map.serialize_entry("healthy", &healthy)?;
    }
    map.end()
}

/// One executor.
pub(super) struct ExecutorJson<'a>(pub(super) &'a Executor);

impl Serialize for ExecutorJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let executor = self.0;
        // What the registry holds was encoded or checked there, so it decodes.
        let info = executor.info.decode().unwrap_or_default();
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("executor_id", executor.id.as_str())?;
        map.serialize_entry("name", info.name())?;
        map.serialize_entry("framework_id", executor.framework_id.as_str())?;
        map.serialize_entry(
            "command",
            &CommandJson(info.command.as_ref().unwrap_or(&v1::CommandInfo::default())),
        )?;
        map.serialize_entry("resources", &Totals(&executor.resources))?;
        if let Some(role) = executor
            .resources
            .iter()
            .find_map(|entry| entry.kind().allocation_role())
        {
            map.serialize_entry("role", role)?;
        }
        if let Some(labels) = &info.labels {
            map.serialize_entry("labels", &Labels(labels))?;
        }
        if info.r#type.is_some() {
            map.serialize_entry("type", info.r#type().as_str_name())?;
        }
        map.serialize_entry("slave_id", executor.agent_id.as_str())?;
        map.end()
    }
}

struct CommandJson<'a>(&'a v1::CommandInfo);

impl Serialize for CommandJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let command = self.0;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("shell", &command.shell())?;
        map.serialize_entry("value", command.value())?;
        map.serialize_entry("argv", &command.arguments)?;
        if let Some(environment) = &command.environment {
            map.serialize_entry("environment", environment)?;
        }
        map.serialize_entry("uris", &List(|| command.uris.iter().map(UriJson)))?;
        map.end()
    }
}

struct UriJson<'a>(&'a v1::command_info::Uri);

impl Serialize for UriJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("value", &self.0.value)?;
        map.serialize_entry("executable", &self.0.executable())?;
        map.end()
    }
}
