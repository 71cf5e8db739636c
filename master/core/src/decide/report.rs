//! Reading a ReregisterSlaveMessage. After a failover nearly all of its tasks are as the registry has them, and decoding those would be
//! most of what an agent's return costs: they are recognised by their ids and their state.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::internal::ReregisterSlaveMessage;
use proto::limits::{Lease, Rejection};
use proto::v1;
use proto::wire::{self, DecodeError, Field, Value, fields};

use super::TaskDigest;
use super::reregistration::{Reregistration, decide, names, names_in_report};
use crate::ids::AgentId;
use crate::prefetch::{ends, prefetched};
use crate::registry::{Registry, Task};

/// Numbers of fields in `ReregisterSlaveMessage`, in `Task`, and in every id.
const TASKS: u32 = 3;
const TASK_ID: u32 = 2;
const FRAMEWORK_ID: u32 = 3;
const EXECUTOR_ID: u32 = 4;
const AGENT_ID: u32 = 5;
const STATE: u32 = 6;
const VALUE: u32 = 1;

/// What an agent says when it comes back.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// Without the tasks that are `unchanged`.
    pub message: ReregisterSlaveMessage,
    /// Tasks of the registry that have not ended, and of which the agent says nothing new.
    pub unchanged: Vec<Arc<Task>>,
}

impl Report {
    /// Decodes what may be news. `is_disconnected` says of an agent what [`reregistration`](super::reregistration) is told.
    ///
    /// # Errors
    /// That part is no valid message.
    pub fn read(
        registry: &Registry,
        body: &[u8],
        is_disconnected: impl FnOnce(&AgentId) -> bool,
    ) -> Result<Report, DecodeError> {
        Report::read_with(
            registry,
            body,
            is_disconnected,
            &mut (),
            |(), rest| wire::decode(rest, "ReregisterSlaveMessage"),
            |(), task| wire::decode(task, "Task"),
        )
    }

    /// The same within the limit of memory. Fields are not limited: an earlier release may have accepted their content.
    ///
    /// # Errors
    /// That part is no valid message, or takes too much memory.
    pub fn read_limited(
        registry: &Registry,
        body: &[u8],
        is_disconnected: impl FnOnce(&AgentId) -> bool,
    ) -> Result<Report, Rejection> {
        Report::read_with(
            registry,
            body,
            is_disconnected,
            &mut Lease::unshared(body),
            |lease, rest| lease.relayed(rest, "ReregisterSlaveMessage"),
            |lease, task| lease.relayed(task, "Task"),
        )
    }

    fn read_with<D, E>(
        registry: &Registry,
        body: &[u8],
        is_disconnected: impl FnOnce(&AgentId) -> bool,
        decoder: &mut D,
        decode_message: fn(&mut D, &[u8]) -> Result<ReregisterSlaveMessage, E>,
        decode_task: fn(&mut D, &[u8]) -> Result<v1::Task, E>,
    ) -> Result<Report, E> {
        let Some(rest) = without_tasks(body).filter(|rest| rest.len() < body.len()) else {
            return decode_message(decoder, body).map(Report::from);
        };
        let mut message = decode_message(decoder, &rest)?;
        let known = comparable_tasks(registry, &message, is_disconnected);
        let mut launches = std::mem::take(&mut message.tasks_launched_at).into_iter();
        let owners = Owners::of(&message.frameworks, &message.executor_infos);
        let mut unchanged = Vec::with_capacity(known.len());
        for task in fields(body).flatten().filter_map(task_in) {
            let launched_at = launches.next();
            let outline = Outline::of(task).filter(|outline| owners.include(outline));
            match outline.and_then(|outline| outline.confirms_one_of(&known)) {
                Some(known) => unchanged.push(known.clone()),
                None => {
                    message.tasks.push(decode_task(decoder, task)?);
                    message.tasks_launched_at.extend(launched_at);
                }
            }
        }
        Ok(Report { message, unchanged })
    }

    /// Adds the tasks that the [`TaskDigest`] in `body` stands for: those that run according to the registry, and that the report
    /// does not list. Returns false if the digest differs, and the agent has to send its full report.
    #[must_use]
    pub fn resolve_digest(&mut self, registry: &Registry, body: &[u8], is_disconnected: bool) -> bool {
        let decoded = self.message.tasks.iter().map(names_in_report);
        let listed = BTreeSet::from_iter(decoded.chain(self.unchanged.iter().map(|task| names(task))));
        let mut omitted = comparable_tasks(registry, &self.message, |_| is_disconnected);
        omitted.retain(|task| {
            task.state == v1::TaskState::TaskRunning && task.launch.is_none() && !listed.contains(&names(task))
        });
        let mut digest = TaskDigest::default();
        for task in &omitted {
            digest.add(task.framework_id.as_str(), task.id.as_str());
        }
        let matches = TaskDigest::of_report(body) == Some(digest);
        self.unchanged.extend(omitted.into_iter().filter(|_| matches).cloned());
        matches
    }

    /// As [`reregistration`](super::reregistration) of the whole message, for the registry with which it was read.
    pub fn decide(&self, registry: &Registry, pid: &str, master_pid: &str, is_disconnected: bool) -> Reregistration {
        decide(
            registry,
            (&self.message, &self.unchanged),
            pid,
            master_pid,
            is_disconnected,
        )
    }
}

impl From<ReregisterSlaveMessage> for Report {
    fn from(message: ReregisterSlaveMessage) -> Report {
        Report {
            message,
            unchanged: Vec::new(),
        }
    }
}

/// The agent's tasks in the registry, unless its whole report counts.
fn comparable_tasks<'a>(
    registry: &'a Registry,
    message: &ReregisterSlaveMessage,
    is_disconnected: impl FnOnce(&AgentId) -> bool,
) -> Vec<&'a Arc<Task>> {
    let agent = message.slave.id.as_ref().and_then(|id| registry.agent(&id.into()));
    agent
        .filter(|agent| !agent.is_restored() && !is_disconnected(&agent.id))
        .map_or_else(Vec::new, |agent| fetched(registry.tasks_of_agent(&agent.id)).collect())
}

/// Nobody has looked at these tasks since the start, and a search would wait for one after the other.
fn fetched<'a>(tasks: impl Iterator<Item = &'a Arc<Task>>) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = prefetched(tasks, |task| (task.state, task.id.as_str().len()));
    prefetched(tasks, |task| ends(task.id.as_str()))
}

/// The other fields as a message.
fn without_tasks(body: &[u8]) -> Option<Vec<u8>> {
    let mut rest = Vec::new();
    for field in fields(body) {
        let field = field.ok()?;
        if task_in(field).is_none() {
            rest.extend_from_slice(field.encoded);
        }
    }
    Some(rest)
}

fn task_in(field: Field<'_>) -> Option<&[u8]> {
    match (field.number, field.value) {
        (TASKS, Value::Delimited(task)) => Some(task),
        _ => None,
    }
}

/// What tells whether a reported task is news.
#[derive(Default)]
struct Outline<'a> {
    id: &'a [u8],
    framework_id: &'a [u8],
    executor_id: Option<&'a [u8]>,
    agent_id: &'a [u8],
    state: Option<u64>,
}

impl<'a> Outline<'a> {
    fn of(task: &'a [u8]) -> Option<Self> {
        let mut outline = Outline::default();
        for field in fields(task) {
            let field = field.ok()?;
            match (field.number, field.value) {
                (TASK_ID, Value::Delimited(id)) => outline.id = text_of(id)?,
                (FRAMEWORK_ID, Value::Delimited(id)) => outline.framework_id = text_of(id)?,
                (EXECUTOR_ID, Value::Delimited(id)) => outline.executor_id = Some(text_of(id)?),
                (AGENT_ID, Value::Delimited(id)) => outline.agent_id = text_of(id)?,
                (STATE, Value::Varint(state)) => outline.state = Some(state),
                _ => {}
            }
        }
        Some(outline)
    }

    /// `known` is in the order of frameworks and ids.
    fn confirms_one_of<'k>(&self, known: &[&'k Arc<Task>]) -> Option<&'k Arc<Task>> {
        let names = |task: &&'k Arc<Task>| (task.framework_id.as_str().as_bytes(), task.id.as_str().as_bytes());
        let task = known[known.binary_search_by_key(&(self.framework_id, self.id), names).ok()?];
        let is_unchanged = !task.is_terminal()
            && task.launch.is_none()
            && self.state == Some(task.state as u64)
            && self.agent_id == task.agent_id.as_str().as_bytes();
        is_unchanged.then_some(task)
    }
}

/// The frameworks and executors of a report. A task of another one is left to validation.
struct Owners<'a>(BTreeSet<(&'a [u8], Option<&'a [u8]>)>);

impl<'a> Owners<'a> {
    fn of(frameworks: &'a [v1::FrameworkInfo], executors: &'a [v1::ExecutorInfo]) -> Self {
        let frameworks = frameworks.iter().map(|info| (&info.id, None));
        let executors = executors
            .iter()
            .map(|info| (&info.framework_id, Some(info.executor_id.value.as_bytes())));
        let named = frameworks
            .chain(executors)
            .filter_map(|(framework, executor)| Some((framework.as_ref()?.value.as_bytes(), executor)));
        Owners(named.collect())
    }

    fn include(&self, task: &Outline<'_>) -> bool {
        self.0.contains(&(task.framework_id, task.executor_id))
    }
}

fn text_of(id: &[u8]) -> Option<&[u8]> {
    let field = fields(id).last()?.ok()?;
    match (field.number, field.value) {
        (VALUE, Value::Delimited(text)) => Some(text),
        _ => None,
    }
}
