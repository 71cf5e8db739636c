//! LaunchTasks: accepted offers become tasks. Checked again here, since other commands may have come in between.

use std::borrow::Cow;
use std::sync::Arc;

use planted::Bug;
use prost::Message;
use proto::v1::task_status::Reason;
use proto::v1::{ExecutorInfo, TaskInfo, TaskState};
use proto::wire::fields;

use super::Changes;
use super::changes::told_state;
use crate::command::LaunchTasks;
use crate::effect::{Effect, SendTasks};
use crate::encoded::Encoded;
use crate::event::Event;
use crate::ids::{ExecutorId, TaskId};
use crate::machine::Outcome;
use crate::outcome::{RefusedTask, Rejection};
use crate::registry::{Agent, Executor, GroupLaunch, Launch, Registry, Task};
use crate::resources::{Descriptions, Entry, Resources};
use crate::version::RESOURCE_PROVIDERS;

/// A task ready to be recorded, with its payload.
struct Candidate {
    task: Task,
    payload: Encoded<TaskInfo>,
    executor: Option<Box<ExecutorInfo>>,
}

/// What is told of a task that is not launched.
struct Refusal {
    state: TaskState,
    reason: Reason,
    message: String,
}

/// What the launches of one command lead to.
#[derive(Default)]
struct Launched {
    tasks: Vec<Arc<Task>>,
    refused: Vec<RefusedTask>,
    executors: Vec<ExecutorId>,
}

impl Registry {
    pub(super) fn launch_tasks(&mut self, command: &LaunchTasks, changes: &mut Changes) -> Result<Outcome, Rejection> {
        let candidates = self.candidates(command, changes)?;
        let mut launched = Launched::default();
        match &command.group {
            Some(executor) => self.launch_group(command, candidates, executor, &mut launched, changes)?,
            None => {
                for candidate in candidates {
                    self.launch_one(command, candidate, &mut launched, changes);
                }
            }
        }
        let Launched {
            tasks,
            refused,
            executors,
        } = launched;
        Ok(Outcome::TasksLaunched {
            launched: tasks,
            refused,
            executors,
        })
    }

    fn candidates(&self, command: &LaunchTasks, changes: &Changes) -> Result<Vec<Candidate>, Rejection> {
        // Ids are shared with the framework's and the agent's own records.
        let Some(framework_id) = self.framework(&command.framework_id).map(|framework| &framework.id) else {
            return Err(Rejection::UnknownFramework(command.framework_id.clone()));
        };
        let agent = self.agent(&command.agent_id);
        let agent_id = agent.map_or(&command.agent_id, |it| &it.id);
        let descriptions = self.descriptions(agent.map(|it| &it.total));
        let malformed = |why: String| Rejection::Malformed { what: "task", why };
        let mut candidates: Vec<Candidate> = Vec::with_capacity(command.tasks.len());
        for payload in &command.tasks {
            let twin = candidates.last().and_then(|last| {
                let info = without_same_resources(payload, &last.payload)?;
                Some((info, last.task.resources.clone()))
            });
            let (info, resources) = match twin {
                Some(twin) => twin,
                None => with_resources(payload, &descriptions).map_err(malformed)?,
            };
            let mut task = Task::launching(framework_id.clone(), agent_id.clone(), &info, resources, changes.now);
            self.share_resources(&mut task);
            candidates.push(Candidate {
                task,
                payload: payload.clone(),
                executor: info.executor.map(Box::new),
            });
        }
        Ok(candidates)
    }

    fn launch_one(
        &mut self,
        command: &LaunchTasks,
        candidate: Candidate,
        launched: &mut Launched,
        changes: &mut Changes,
    ) {
        let new_executor = candidate
            .executor
            .as_deref()
            .filter(|executor| !self.runs(command, executor));
        let checked = self
            .check_id(&candidate.task)
            .and_then(|()| self.check_room(command, std::iter::once(&candidate.task), new_executor));
        if let Err(refusal) = checked {
            refuse(&candidate.task, refusal, launched, changes);
            return;
        }
        // A command task always starts an executor of its own.
        let launch_executor = candidate.executor.is_none() || new_executor.is_some();
        if let Some(executor) = new_executor.cloned() {
            launched.executors.push(self.start_executor(command, executor));
        }
        let task = self.record_launch(candidate, None, command, changes);
        changes.effect(Effect::SendTasks(SendTasks {
            agent_id: task.agent_id.clone(),
            framework_id: task.framework_id.clone(),
            tasks: vec![task.clone()],
            group: None,
            launch_executor,
        }));
        launched.tasks.push(task);
    }

    fn launch_group(
        &mut self,
        command: &LaunchTasks,
        candidates: Vec<Candidate>,
        executor: &Encoded<ExecutorInfo>,
        launched: &mut Launched,
        changes: &mut Changes,
    ) -> Result<(), Rejection> {
        let info = executor.decode().map_err(|error| Rejection::Malformed {
            what: "executor",
            why: error.to_string(),
        })?;
        let new_executor = Some(&info).filter(|executor| !self.runs(command, executor));
        let checked = self.check_group(command, &candidates, new_executor);
        if let Err(refusal) = checked {
            for candidate in &candidates {
                let refusal = Refusal {
                    message: refusal.message.clone(),
                    ..refusal
                };
                refuse(&candidate.task, refusal, launched, changes);
            }
            return Ok(());
        }
        let launch_executor = new_executor.is_some();
        if let Some(executor) = new_executor.cloned() {
            launched.executors.push(self.start_executor(command, executor));
        }
        let task_ids = candidates.iter().map(|candidate| candidate.task.id.clone()).collect();
        let group = Arc::new(GroupLaunch {
            executor: executor.clone(),
            task_ids,
        });
        let executor_id = ExecutorId::from(&info.executor_id);
        let mut tasks = Vec::with_capacity(candidates.len());
        for mut candidate in candidates {
            candidate.task.executor_id = Some(executor_id.clone());
            tasks.push(self.record_launch(candidate, Some(group.clone()), command, changes));
        }
        changes.effect(Effect::SendTasks(SendTasks {
            agent_id: command.agent_id.clone(),
            framework_id: command.framework_id.clone(),
            tasks: tasks.clone(),
            group: Some(executor.clone()),
            launch_executor,
        }));
        launched.tasks.extend(tasks);
        Ok(())
    }

    fn check_group(
        &self,
        command: &LaunchTasks,
        candidates: &[Candidate],
        new_executor: Option<&ExecutorInfo>,
    ) -> Result<(), Refusal> {
        let mut ids: Vec<&TaskId> = candidates.iter().map(|candidate| &candidate.task.id).collect();
        ids.sort();
        let within = ids
            .windows(2)
            .find(|pair| pair[0] == pair[1])
            .map(|pair| duplicate(pair[0]));
        let checked = match within {
            Some(refusal) => Err(refusal),
            None => candidates
                .iter()
                .try_for_each(|candidate| self.check_id(&candidate.task)),
        };
        checked.map_err(|refusal| Refusal {
            reason: Reason::TaskGroupInvalid,
            ..refusal
        })?;
        self.check_room(
            command,
            candidates.iter().map(|candidate| &candidate.task),
            new_executor,
        )
    }

    /// Unique among the framework's live and unreachable tasks.
    fn check_id(&self, task: &Task) -> Result<(), Refusal> {
        let taken = self.task(&task.framework_id, &task.id).is_some()
            || self.unreachable_task(&task.framework_id, &task.id).is_some();
        if taken { Err(duplicate(&task.id)) } else { Ok(()) }
    }

    /// What is in use and could be in the way of `wanted`. Tasks keep their disks while a provider is away, so what they use
    /// can exceed the agent's total.
    fn competing<'a>(&self, agent: &'a Agent, wanted: &Resources) -> Cow<'a, Resources> {
        let is_provided = |entry: &Entry| entry.kind().provider().is_some();
        if !self.has(RESOURCE_PROVIDERS) || !agent.used.iter().any(is_provided) {
            return Cow::Borrowed(&agent.used);
        }
        let is_wanted = |entry: &Entry| {
            wanted
                .iter()
                .any(|it| it.kind().unallocated() == entry.kind().unallocated())
        };
        Cow::Owned(agent.used.filter(|entry| !is_provided(entry) || is_wanted(entry)))
    }

    /// The agent is admitted and has room: what is used and what is asked for fit into its total.
    fn check_room<'a>(
        &self,
        command: &LaunchTasks,
        tasks: impl Iterator<Item = &'a Task>,
        new_executor: Option<&ExecutorInfo>,
    ) -> Result<(), Refusal> {
        let framework = self.framework(&command.framework_id);
        let dropped = told_state(framework, TaskState::TaskDropped);
        let Some(agent) = self.agent(&command.agent_id) else {
            let message = "Agent removed".to_owned();
            return Err(Refusal {
                state: dropped,
                reason: Reason::AgentRemoved,
                message,
            });
        };
        if let Some(deactivation) = self.deactivation(&command.agent_id) {
            // Its offers are being taken back: this one was accepted while the operator's word was on its way.
            let (reason, message) = match deactivation.drain {
                Some(_) => (Reason::AgentDraining, "Agent is draining"),
                None => (
                    Reason::InvalidOffers,
                    "Task launched with invalid offers: Agent is deactivated",
                ),
            };
            return Err(Refusal {
                state: dropped,
                reason,
                message: message.to_owned(),
            });
        }
        let mut wanted: Resources = tasks.map(|task| &*task.resources).sum();
        if let Some(executor) = new_executor {
            let resources = Resources::from_proto(&executor.resources).map_err(|error| Refusal {
                state: TaskState::TaskError,
                reason: Reason::TaskInvalid,
                message: error.to_string(),
            })?;
            wanted.add(&self.as_on_agent(&command.agent_id, resources));
        }
        if fits(agent, &self.competing(agent, &wanted), &wanted) {
            return Ok(());
        }
        let message = format!(
            "Task launched with invalid offers: Total resources {wanted} required by task and its executor is more than available: {} of {} are used",
            agent.used, agent.total
        );
        Err(Refusal {
            state: dropped,
            reason: Reason::InvalidOffers,
            message,
        })
    }

    /// The books have this executor on the agent.
    fn runs(&self, command: &LaunchTasks, executor: &ExecutorInfo) -> bool {
        let id = ExecutorId::from(&executor.executor_id);
        self.agent(&command.agent_id)
            .is_some_and(|agent| agent.executors.contains_key(&(command.framework_id.clone(), id)))
    }

    fn start_executor(&mut self, command: &LaunchTasks, executor: ExecutorInfo) -> ExecutorId {
        let id = ExecutorId::from(&executor.executor_id);
        self.put_executor(Executor {
            id: id.clone(),
            framework_id: command.framework_id.clone(),
            agent_id: command.agent_id.clone(),
            resources: self.as_on_agent(
                &command.agent_id,
                Resources::from_proto(&executor.resources).unwrap_or_default(),
            ),
            info: Encoded::new(&executor),
            is_confirmed: false,
        });
        id
    }

    fn record_launch(
        &mut self,
        candidate: Candidate,
        group: Option<Arc<GroupLaunch>>,
        command: &LaunchTasks,
        changes: &mut Changes,
    ) -> Arc<Task> {
        let Candidate { mut task, payload, .. } = candidate;
        let senders = vec![command.master_pid.clone()];
        task.launch = Some(Arc::new(Launch {
            task: payload,
            group,
            senders,
        }));
        let task = self.put_task(task);
        changes.event(Event::TaskAdded { task: task.clone() });
        task
    }
}

/// Errors: what of it makes no sense.
fn with_resources(
    payload: &Encoded<TaskInfo>,
    descriptions: &Descriptions<'_>,
) -> Result<(TaskInfo, Arc<Resources>), String> {
    let info = payload.decode().map_err(|error| error.to_string())?;
    let resources = Resources::from_proto(&info.resources).map_err(|error| error.to_string())?;
    Ok((info, Arc::new(descriptions.translate(&resources).unwrap_or(resources))))
}

/// A task without its resources, if they are those of another. Most tasks of a launch are alike in that, and their resources are most
/// of the work of decoding them.
fn without_same_resources(payload: &Encoded<TaskInfo>, other: &Encoded<TaskInfo>) -> Option<TaskInfo> {
    const RESOURCES: u32 = 4;
    let mut others = fields(other.as_bytes()).filter(|field| !field.is_ok_and(|field| field.number != RESOURCES));
    let mut info = TaskInfo::default();
    for field in fields(payload.as_bytes()) {
        let field = field.ok()?;
        if field.number != RESOURCES {
            info.merge(field.encoded).ok()?;
        } else if others.next()?.ok()?.encoded != field.encoded {
            return None;
        }
    }
    others.next().is_none().then_some(info)
}

/// Allocation roles do not matter for room, nor does who else holds a shared volume.
fn fits(agent: &Agent, in_use: &Resources, wanted: &Resources) -> bool {
    let mut used = Resources::new();
    used.add_exclusive(in_use);
    used.add_exclusive(wanted);
    let shared_are_there = wanted.iter().filter(|entry| entry.kind().is_shared()).all(|entry| {
        agent
            .total
            .iter()
            .any(|have| *have.kind() == entry.kind().unallocated())
    });
    agent.total.contains(&used) && shared_are_there
}

fn duplicate(task_id: &TaskId) -> Refusal {
    Refusal {
        state: TaskState::TaskError,
        reason: Reason::TaskInvalid,
        message: format!("Task has duplicate ID: {task_id}"),
    }
}

fn refuse(task: &Task, refusal: Refusal, launched: &mut Launched, changes: &mut Changes) {
    let Refusal { state, reason, message } = refusal;
    let status = changes.status(task, state, reason, &message);
    if !Bug::RefusedSilently.is_injected() {
        changes.tell(task, status);
    }
    launched.refused.push(RefusedTask {
        task_id: task.id.clone(),
        state,
        reason,
        message,
    });
}
