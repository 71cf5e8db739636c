//! LAUNCH and LAUNCH_GROUP. Each one that passes validation is one command.

use std::collections::BTreeMap;
use std::sync::Arc;

use master_core::command::LaunchTasks;
use master_core::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use master_core::machine::CommandKind;
use master_core::resources::Resources;
use master_core::{Encoded, validate};
use planted::Bug;
use proto::v1::offer::operation;
use proto::v1::task_status::Reason;
use proto::v1::{self, ExecutorInfo, TaskInfo};
use replicated_log::ProposeError;

use crate::leadership::handlers::LaunchHandler;
use crate::leadership::offers::accept::{Pool, allocate_to};
use crate::leadership::planted_bugs;
use crate::leadership::proposals::Pending;

/// The executors that a launch names, each once.
#[derive(Debug, Default)]
struct Executors(BTreeMap<ExecutorId, v1::ExecutorInfo>);

impl Executors {
    fn add(&mut self, executor: &v1::ExecutorInfo) {
        let id = ExecutorId::from(&executor.executor_id);
        self.0.entry(id).or_insert_with(|| executor.clone());
    }
}

impl LaunchHandler<'_> {
    pub(crate) fn launch(&mut self, pool: &mut Pool, tasks: Vec<TaskInfo>) {
        let mut valid = Vec::new();
        let mut requested = Vec::new();
        let mut executors = Executors::default();
        for mut task in tasks {
            let of_executor = task.executor.iter().flat_map(|it| &it.resources);
            let admitted = validate::launch_format(&task)
                .and_then(|()| self.authorizer().authorize_task(pool, &task))
                .and_then(|()| self.check_volumes(pool, Reason::TaskInvalid, of_executor.chain(&task.resources)));
            complete_task(&mut task, &pool.framework_id, &pool.role);
            infer_health_check_type(&mut task);
            if let Some(executor) = &task.executor {
                self.decrypt_running(pool, executor);
            }
            let task_id = TaskId::from(&task.task_id);
            let in_flight = self.launches.has_task(&pool.framework_id, &task_id);
            let checked = if in_flight {
                Err(duplicate(&task_id))
            } else {
                admitted.and_then(|()| {
                    validate::launch(
                        self.registry,
                        &pool.framework_id,
                        &pool.agent_id,
                        &pool.starting,
                        &pool.available,
                        &task,
                    )
                })
            };
            let used = match checked {
                Ok(used) => used,
                Err(refusal) => {
                    if !self
                        .events()
                        .drop_if_taken(pool, std::slice::from_ref(&task), task.executor.as_ref())
                    {
                        self.events().task_error(pool, &task, refusal.reason, &refusal.message);
                    }
                    continue;
                }
            };
            let used = pool.take(used);
            if let Some(executor) = &task.executor {
                pool.starting.add(executor);
                executors.add(executor);
            }
            self.launches.begin_task(&pool.framework_id, &task_id);
            requested.push((task_id, used));
            valid.push(Encoded::new(&task));
        }
        if !valid.is_empty() {
            self.propose_launch(pool, valid, None, requested, executors);
        }
    }

    /// Lets validation compare an executor with the plain form of the one that runs under its id, which is decoded once per
    /// ACCEPT.
    fn decrypt_running(&self, pool: &mut Pool, executor: &ExecutorInfo) {
        let id = ExecutorId::from(&executor.executor_id);
        if pool.starting.contains(&id) {
            return;
        }
        let Some(running) = self.registry.executor(&pool.agent_id, &pool.framework_id, &id) else {
            return;
        };
        let keys = &self.context.config.secrets_keys;
        let plain = match keys.is_empty() {
            true => running.info.decode().map_err(|error| error.to_string()),
            false => keys.open(&pool.framework_id, &running.info),
        };
        match plain {
            Ok(running) => pool.starting.add(&running),
            Err(problem) => {
                tracing::warn!(framework_id = %pool.framework_id, problem, "cannot add tasks to a running executor");
            }
        }
    }

    /// Errors: Apache's agent would run the task without one of these volumes (`filesystem/linux.cpp`, `update`).
    fn check_volumes<'r>(
        &self,
        pool: &Pool,
        reason: Reason,
        resources: impl Iterator<Item = &'r v1::Resource>,
    ) -> Result<(), validate::Refusal> {
        let persistent = resources.filter_map(|it| it.disk.as_ref().filter(|it| it.persistence.is_some()));
        let mut paths = persistent.filter_map(|it| Some(&it.volume.as_ref()?.container_path));
        let is_apache = || {
            self.registry
                .agent(&pool.agent_id)
                .is_some_and(|it| !it.deduplicates_launches)
        };
        match paths.find(|path| path.contains('/')).filter(|_| is_apache()) {
            Some(path) => Err(validate::Refusal {
                reason,
                message: format!(
                    "Apache's agent cannot attach a persistent volume at '{path}': use a path without '/'"
                ),
            }),
            None => Ok(()),
        }
    }

    pub(crate) fn launch_group(&mut self, pool: &mut Pool, group: operation::LaunchGroup) {
        let operation::LaunchGroup {
            mut executor,
            mut task_group,
        } = group;
        let admitted = validate::launch_group_format(&executor, &task_group)
            .and_then(|()| self.authorizer().authorize_group(pool, &executor, &task_group.tasks))
            .and_then(|()| {
                let of_tasks = task_group.tasks.iter().flat_map(|it| &it.resources);
                self.check_volumes(pool, Reason::TaskGroupInvalid, of_tasks.chain(&executor.resources))
            });
        allocate_to(&mut executor.resources, &pool.role);
        self.decrypt_running(pool, &executor);
        for task in &mut task_group.tasks {
            complete_task(task, &pool.framework_id, &pool.role);
        }
        let in_flight = task_group
            .tasks
            .iter()
            .map(|task| TaskId::from(&task.task_id))
            .find(|task_id| self.launches.has_task(&pool.framework_id, task_id));
        let checked = match in_flight {
            Some(task_id) => Err(validate::Refusal {
                reason: Reason::TaskGroupInvalid,
                message: format!("Task '{task_id}' is invalid: {}", duplicate(&task_id).message),
            }),
            None => admitted.and_then(|()| {
                validate::launch_group(
                    self.registry,
                    &pool.framework_id,
                    &pool.agent_id,
                    &pool.starting,
                    &pool.available,
                    &executor,
                    &task_group,
                )
            }),
        };
        let used = match checked {
            Ok(used) => used,
            Err(_) if self.events().drop_if_taken(pool, &task_group.tasks, Some(&executor)) => return,
            Err(refusal) => {
                for mut task in task_group.tasks {
                    task.executor.get_or_insert_with(|| ExecutorInfo {
                        executor_id: executor.executor_id.clone(),
                        ..ExecutorInfo::default()
                    });
                    self.events().task_error(pool, &task, refusal.reason, &refusal.message);
                }
                return;
            }
        };
        if task_group.tasks.is_empty() {
            return;
        }
        let used = pool.take(used);
        pool.starting.add(&executor);
        // The whole group stands or falls together, so that its sum is booked on the first task.
        let mut requested = Vec::new();
        for (position, task) in task_group.tasks.iter().enumerate() {
            let task_id = TaskId::from(&task.task_id);
            self.launches.begin_task(&pool.framework_id, &task_id);
            requested.push((
                task_id,
                if position == 0 {
                    used.clone()
                } else {
                    Resources::default()
                },
            ));
        }
        let with_executor = |mut task: TaskInfo| {
            task.executor.get_or_insert_with(|| executor.clone());
            Encoded::new(&task)
        };
        let tasks = task_group.tasks.into_iter().map(with_executor).collect();
        let mut executors = Executors::default();
        executors.add(&executor);
        self.propose_launch(pool, tasks, Some(Encoded::new(&executor)), requested, executors);
    }

    fn propose_launch(
        &mut self,
        pool: &Pool,
        tasks: Vec<Encoded<TaskInfo>>,
        group: Option<Encoded<v1::ExecutorInfo>>,
        requested: Vec<(TaskId, Resources)>,
        executors: Executors,
    ) {
        for executor in executors.0.values() {
            self.launches
                .begin_executor(&pool.agent_id, &pool.framework_id, executor);
        }
        let kind = group
            .as_ref()
            .map_or(operation::Type::Launch, |_| operation::Type::LaunchGroup);
        self.events().count(&pool.framework_id, |it| it.operations.count(kind));
        let command = LaunchTasks {
            framework_id: pool.framework_id.clone(),
            agent_id: pool.agent_id.clone(),
            tasks,
            group,
            master_pid: self.tenure.pid(),
        };
        let pending = Pending::Launch {
            framework_id: pool.framework_id.clone(),
            agent_id: pool.agent_id.clone(),
            tasks: requested,
            executors: executors.0.into_keys().collect(),
            reply: pool.reply.for_command(),
        };
        let kind = CommandKind::LaunchTasks(command);
        if Bug::SendBeforeCommit.is_injected() {
            planted_bugs::send_at_once(&self.messenger(), &kind);
        }
        self.framework_handler().propose_accepted(pool, kind, pending);
    }

    /// The launch is in the registry: what its tasks and new executors hold is now used, the rest of what was asked for
    /// (tasks refused after all, an executor that several tasks brought along) is free again.
    pub(crate) fn account_launch(
        &mut self,
        pending: Option<&Pending>,
        launched: &[Arc<master_core::registry::Task>],
        executors: &[ExecutorId],
    ) {
        let Some(Pending::Launch {
            framework_id,
            agent_id,
            tasks,
            executors: named,
            ..
        }) = pending
        else {
            // Of an earlier leadership of this replica: the allocator counts the agent anew.
            if let Some(task) = launched.first() {
                self.agent_handler().agent_total_changed(&task.agent_id.clone());
            }
            return;
        };
        for (task_id, _) in tasks {
            self.launches.end_task(framework_id, task_id);
        }
        for executor_id in named {
            self.launches.end_executor(agent_id, framework_id, executor_id);
        }
        let started = executors
            .iter()
            .filter_map(|id| self.registry.executor(agent_id, framework_id, id))
            .map(|executor| &executor.resources);
        let mut used: Resources = launched.iter().map(|task| &*task.resources).chain(started).sum();
        let shared = used.take_shared();
        if !shared.is_empty() {
            // One offered copy serves any number of tasks, each of which holds its own.
            self.allocator.use_unoffered(framework_id, agent_id, &shared);
        }
        let mut unused: Resources = tasks.iter().map(|(_, resources)| resources).sum();
        let missing = unused.take_available(&used);
        let unoffered = self.allocator.allocated(framework_id, agent_id, &used);
        if !unused.is_empty() {
            self.offering().recover_offered(framework_id, agent_id, &unused, None);
        }
        if !missing.is_empty() || !unoffered.is_empty() {
            // The registry counts more than was asked for, or the agent was counted anew while the launch was on its way:
            // the registry's books are the ones that hold.
            tracing::info!(%framework_id, %agent_id, %missing, %unoffered, "a launch uses more than its offers held");
            self.agent_handler().agent_total_changed(agent_id);
        }
    }

    /// A launch is not in the log: its resources return. With `untold`, its tasks get an update that says why.
    pub(crate) fn launch_failed(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        tasks: Vec<(TaskId, Resources)>,
        executors: &[ExecutorId],
        untold: Option<&ProposeError>,
    ) {
        for executor_id in executors {
            self.launches.end_executor(agent_id, framework_id, executor_id);
        }
        for (task_id, resources) in tasks {
            if let Some(error) = untold {
                self.events().task_not_launched(framework_id, agent_id, &task_id, error);
            }
            self.launches.end_task(framework_id, &task_id);
            self.offering()
                .recover_offered(framework_id, agent_id, &resources, None);
        }
    }
}

fn duplicate(task_id: &TaskId) -> validate::Refusal {
    validate::Refusal {
        reason: Reason::TaskInvalid,
        message: format!("Task has duplicate ID: {task_id}"),
    }
}

/// Fills in what the master adds before a task is sent: allocation roles and the executor's framework.
fn complete_task(task: &mut TaskInfo, framework_id: &FrameworkId, role: &str) {
    allocate_to(&mut task.resources, role);
    if let Some(executor) = &mut task.executor {
        allocate_to(&mut executor.resources, role);
        executor.framework_id.get_or_insert_with(|| framework_id.to_proto());
    }
}

/// Frameworks that are older than `HealthCheck.type` do not set it.
fn infer_health_check_type(task: &mut TaskInfo) {
    if let Some(check) = task.health_check.as_mut().filter(|check| check.r#type.is_none()) {
        check.r#type = match (&check.command, &check.http) {
            (Some(_), None) => Some(v1::health_check::Type::Command.into()),
            (None, Some(_)) => Some(v1::health_check::Type::Http.into()),
            _ => None,
        };
    }
}
