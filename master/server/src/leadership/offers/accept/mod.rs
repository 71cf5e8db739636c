//! ACCEPT: offers become tasks.
//!
//! The offers are consumed at once; what the operations do not use returns to the allocator with the framework's
//! filter. Each LAUNCH or LAUNCH_GROUP that passes validation is one command; `202` means that all of them are durable.

mod rejections;
pub(crate) mod replay;
mod sizes;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use libprocess::HttpResponse;
use master_core::allocator::refuse_duration;
use master_core::command::LaunchTasks;
use master_core::ids::{AgentId, ExecutorId, FrameworkId, OfferId, TaskId};
use master_core::machine::CommandKind;
use master_core::registry::AcceptStep;
use master_core::resources::Resources;
use master_core::{Encoded, validate};
use planted::{Bug, is_planted};
use proto::v1::offer::{Operation, operation};
use proto::v1::scheduler::call;
use proto::v1::task_status::Reason;
use proto::v1::{self, ExecutorInfo, TaskInfo};

use self::replay::Replay;
use super::history::Fate;
use super::state::Offer;
use crate::actor::reply::{Reply, SharedReply};
use crate::leadership::proposals::Pending;
use crate::leadership::{Leadership, planted_bugs};

/// What an ACCEPT works on: one agent's offered resources, shrinking.
pub(crate) struct Pool {
    pub(crate) framework_id: FrameworkId,
    pub(crate) agent_id: AgentId,
    pub(crate) role: String,
    /// Where the call comes from.
    pub(crate) peer: SocketAddr,
    pub(crate) available: Resources,
    pub(crate) starting: validate::StartingExecutors,
    /// Names this ACCEPT.
    pub(crate) number: u64,
    /// The part of `available` that returns without a filter: the results of operations, and shared volumes in use.
    pub(crate) produced: Resources,
    /// What operations have made that nothing else of this ACCEPT can use.
    pub(crate) withheld: Resources,
    /// The present operation, if a relay may repeat the call.
    step: Option<AcceptStep>,
    /// `available` is what is free now, in place of offers that a failover has voided.
    is_substitute: bool,
    pub(crate) reply: SharedReply,
}

impl Pool {
    /// Takes a launch's resources and returns the exclusive part. Shared volumes stay available for further tasks.
    fn take(&mut self, mut used: Resources) -> Resources {
        self.produced.add(&used.take_shared());
        self.available.take_available(&used);
        used
    }
}

/// The executors that a launch names, each once.
#[derive(Debug, Default)]
struct Executors(BTreeMap<ExecutorId, v1::ExecutorInfo>);

impl Executors {
    fn add(&mut self, executor: &v1::ExecutorInfo) {
        let id = ExecutorId::from(&executor.executor_id);
        self.0.entry(id).or_insert_with(|| executor.clone());
    }
}

impl Leadership {
    pub(crate) fn accept(
        &mut self,
        framework_id: &FrameworkId,
        peer: SocketAddr,
        mut accept: call::Accept,
        replay: Replay,
        reply: Reply,
    ) {
        accept.operations.iter_mut().for_each(validate::normalize);
        if let Err(oversized) = self.check_sizes(framework_id, &mut accept) {
            return self.reject_oversized(framework_id, &accept, oversized, reply);
        }
        self.skip_proposed(framework_id, replay.step, &mut accept.operations);
        let offer_ids: Vec<OfferId> = accept.offer_ids.iter().map(OfferId::from).collect();
        let lookup = |id: &OfferId| {
            self.offers.get(id).map(|offer| validate::OfferView {
                framework_id: &offer.framework_id,
                agent_id: &offer.agent_id,
                role: &offer.role,
            })
        };
        let checked = validate::offers(framework_id, &offer_ids, lookup);
        if is_planted(Bug::OldOfferHonoured) && checked.is_err() {
            return planted_bugs::accept_unchecked(self, framework_id, peer, accept.operations, reply);
        }
        if let Err(problem) = checked {
            if let Some(offer) = self.substitute_offer(framework_id, &accept, replay.source) {
                let mut pool = self.pool(&offer, peer, offer.resources.clone(), reply);
                pool.is_substitute = true;
                // The filter is for resources that the framework has seen.
                return self.carry_out(pool, accept.operations, replay.step, None);
            }
            self.refuse_accept(framework_id, &offer_ids, &accept.operations, &problem);
            reply.send(HttpResponse::new(202));
            return;
        }
        // Some libraries decline by accepting nothing.
        let fate = if accept.operations.is_empty() {
            Fate::Declined
        } else {
            Fate::Accepted
        };
        let offers: Vec<_> = offer_ids.iter().filter_map(|id| self.offers.remove(id, fate)).collect();
        let Some(first) = offers.first() else {
            reply.send(HttpResponse::new(202));
            return;
        };
        let mut available = Resources::default();
        for offer in &offers {
            available.add(&offer.resources);
        }
        let pool = self.pool(first, peer, available, reply);
        if !self.agents.is_connected(&pool.agent_id) {
            // Its offers are rescinded when it leaves, so that this is a race of a moment.
            self.drop_tasks(
                &pool,
                &accept.operations,
                Reason::AgentDisconnected,
                "Agent disconnected",
            );
            self.offering()
                .recover_offered(framework_id, &pool.agent_id, &pool.available, None);
            return;
        }
        if accept.operations.iter().all(replay::is_empty) {
            self.offering().pass_on(first);
        }
        self.carry_out(
            pool,
            accept.operations,
            replay.step,
            refuse_duration(accept.filters.as_ref()),
        );
    }

    fn carry_out(
        &mut self,
        mut pool: Pool,
        operations: Vec<Operation>,
        first: Option<AcceptStep>,
        refuse: Option<u64>,
    ) {
        for (index, operation) in operations.into_iter().enumerate() {
            pool.step = first.map(|step| step.at(index));
            self.operation(&mut pool, operation);
        }
        self.return_rest(pool, refuse);
    }

    /// Begins an ACCEPT of offers like `first`, which hold `available` together.
    pub(crate) fn pool(&mut self, first: &Offer, peer: SocketAddr, available: Resources, reply: Reply) -> Pool {
        Pool {
            framework_id: first.framework_id.clone(),
            agent_id: first.agent_id.clone(),
            role: first.role.clone(),
            peer,
            available,
            starting: self.launches.executors_on(&first.agent_id, &first.framework_id),
            number: self.remainders.next_accept(),
            produced: Resources::default(),
            withheld: Resources::default(),
            step: None,
            is_substitute: false,
            reply: SharedReply::new(reply),
        }
    }

    pub(crate) fn operation(&mut self, pool: &mut Pool, operation: Operation) {
        match operation.r#type() {
            operation::Type::Launch => {
                let tasks = operation.launch.map(|launch| launch.task_infos).unwrap_or_default();
                if operation.id.is_some() {
                    for task in &tasks {
                        self.task_error(
                            pool,
                            task,
                            Reason::TaskInvalid,
                            "Operation 'id' is not supported for LAUNCH",
                        );
                    }
                    return;
                }
                self.launch(pool, tasks);
            }
            operation::Type::LaunchGroup => {
                let Some(group) = operation.launch_group else { return };
                self.launch_group(pool, group);
            }
            _ => self.offer_operation(pool, operation),
        }
    }

    fn launch(&mut self, pool: &mut Pool, tasks: Vec<TaskInfo>) {
        let mut valid = Vec::new();
        let mut requested = Vec::new();
        let mut executors = Executors::default();
        for mut task in tasks {
            let admitted = validate::launch_format(&task).and_then(|()| self.authorize_task(pool, &task));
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
                        &self.registry,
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
                    if !self.drop_if_taken(pool, std::slice::from_ref(&task), task.executor.as_ref()) {
                        self.task_error(pool, &task, refusal.reason, &refusal.message);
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

    fn launch_group(&mut self, pool: &mut Pool, group: operation::LaunchGroup) {
        let operation::LaunchGroup {
            mut executor,
            mut task_group,
        } = group;
        let admitted = validate::launch_group_format(&executor, &task_group)
            .and_then(|()| self.authorize_group(pool, &executor, &task_group.tasks));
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
                    &self.registry,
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
            Err(_) if self.drop_if_taken(pool, &task_group.tasks, Some(&executor)) => return,
            Err(refusal) => {
                for mut task in task_group.tasks {
                    task.executor.get_or_insert_with(|| ExecutorInfo {
                        executor_id: executor.executor_id.clone(),
                        ..ExecutorInfo::default()
                    });
                    self.task_error(pool, &task, refusal.reason, &refusal.message);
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
        if is_planted(Bug::SendBeforeCommit) {
            planted_bugs::send_at_once(self, &kind);
        }
        self.propose_accepted(pool, kind, pending);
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
}

fn duplicate(task_id: &TaskId) -> validate::Refusal {
    validate::Refusal {
        reason: Reason::TaskInvalid,
        message: format!("Task has duplicate ID: {task_id}"),
    }
}

/// Tasks an operation would launch.
pub(crate) fn launched_by(operation: &Operation) -> impl Iterator<Item = &TaskInfo> {
    let single = operation.launch.iter().flat_map(|launch| launch.task_infos.iter());
    let grouped = operation
        .launch_group
        .iter()
        .flat_map(|launch| launch.task_group.tasks.iter());
    single.chain(grouped)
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

pub(crate) fn allocate_to(resources: &mut [v1::Resource], role: &str) {
    for resource in resources {
        resource
            .allocation_info
            .get_or_insert_with(|| v1::resource::AllocationInfo {
                role: Some(role.to_owned()),
            });
    }
}
