//! The functions that change records. Each keeps the indexes and the derived sums right, as the tables do the state hash; none
//! decides anything.

use std::sync::Arc;

use crate::command::EncodedResources;
use crate::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use crate::registry::extension::Entity;
use crate::registry::table::{CompletedTask, UnreachableTask};
use crate::registry::{
    Agent, AgentRecord, Cluster, CompletedFramework, Deactivation, Executor, Framework, GoneAgent, History,
    LEADERSHIPS_MAX, LeadershipRecord, Machine, MachineName, Operation, Quota, Registry, Restoration, Task,
    UnreachableAgent, Weight,
};
use crate::resources::{Resources, Value};
use crate::version::{CLUSTER_SETTINGS, ClusterVersion};

impl Registry {
    /// The cluster's record, which is hashed when it is asked for.
    pub(crate) fn cluster_mut(&mut self) -> &mut Cluster {
        Arc::make_mut(&mut self.cluster)
    }

    /// Everything but the time and what the members support is as in a new cluster.
    pub(crate) fn forget_everything(&mut self) {
        let clock = self.cluster().clock;
        let former = std::mem::take(self);
        self.cluster_mut().clock = clock;
        if let Some(version) = former.cluster_version() {
            self.put_version(version.clone());
        }
        #[cfg(debug_assertions)]
        if let Some(rehearsal) = former.rehearsal() {
            self.put_rehearsal(rehearsal.clone());
        }
    }

    /// Says with which snapshot the cluster began.
    pub(crate) fn put_restoration(&mut self, restoration: Restoration) {
        self.restoration.insert(Arc::new(restoration));
    }

    /// Adds or replaces a leadership; the oldest makes room.
    pub(crate) fn put_leadership(&mut self, leadership: LeadershipRecord) {
        self.leaderships.insert((leadership.term, Arc::new(leadership)));
        if self.leaderships.len() > LEADERSHIPS_MAX
            && let Some(&(oldest, _)) = self.leaderships.get_min()
        {
            self.leaderships.remove(&oldest);
        }
    }

    /// The cluster has another version.
    pub(crate) fn put_version(&mut self, version: ClusterVersion) {
        self.version.insert(Arc::new(version));
    }

    #[cfg(debug_assertions)]
    pub(crate) fn put_rehearsal(&mut self, rehearsal: crate::registry::Rehearsal) {
        self.rehearsal.insert(Arc::new(rehearsal));
    }

    /// Number for the next entry of a bounded list.
    pub(crate) fn next_entry(&mut self) -> u64 {
        let cluster = self.cluster_mut();
        let number = cluster.next_entry;
        cluster.next_entry = number.wrapping_add(1);
        number
    }

    // Frameworks

    /// Adds or replaces a framework.
    pub(crate) fn put_framework(&mut self, framework: Framework) -> Arc<Framework> {
        let framework = Arc::new(framework);
        self.frameworks.insert((framework.id.clone(), framework.clone()));
        framework
    }

    /// Takes a framework out; its tasks and executors are gone already, its history stays.
    pub(crate) fn take_framework(&mut self, id: &FrameworkId) -> Option<Arc<Framework>> {
        let (id, framework) = self.frameworks.remove(id)?;
        self.schedulers.remove(&id);
        self.extensions.remove(&Entity::Framework(id));
        Some(framework)
    }

    /// Remembers a removed framework; the oldest one and its history make room.
    pub(crate) fn push_completed_framework(&mut self, number: u64, completed: CompletedFramework) {
        let id = completed.framework.id.clone();
        self.completed_frameworks.insert((number, id, Arc::new(completed)));
        self.trim_completed_frameworks();
    }

    /// Shortens every history to its limit.
    pub(super) fn trim_histories(&mut self) {
        self.trim_completed_frameworks();
        self.trim_absent_agents();
        for framework_id in self.histories.clone().keys() {
            self.trim_unreachable_tasks(framework_id);
            self.trim_completed_tasks(framework_id);
        }
    }

    fn trim_completed_frameworks(&mut self) {
        while self.completed_frameworks.len() > self.limits().completed_frameworks
            && let Some(oldest) = self.completed_frameworks.oldest().cloned()
        {
            self.completed_frameworks.remove(&oldest);
            self.forget_history(&oldest);
        }
    }

    fn forget_history(&mut self, framework_id: &FrameworkId) {
        let Some((_, history)) = self.histories.remove(framework_id) else {
            return;
        };
        for (task_id, task) in history.unreachable.iter() {
            self.unreachable_by_agent
                .remove(&(task.agent_id.clone(), framework_id.clone(), task_id.clone()));
        }
    }

    // Agents

    /// Admits an agent or replaces what is recorded of it; its total follows.
    pub(crate) fn put_agent(&mut self, record: AgentRecord) -> Arc<Agent> {
        let (pid, id) = (record.pid.clone(), record.id.clone());
        if let Some(former) = self.agents.insert(Arc::new(record)) {
            self.agents_by_pid.remove(&(former.pid.clone(), former.id.clone()));
        }
        self.agents_by_pid.insert((pid, id.clone()));
        self.agents[&id].clone()
    }

    /// Takes an admitted agent and its executors out; its tasks are gone already.
    pub(crate) fn take_agent(&mut self, id: &AgentId) -> Option<Arc<Agent>> {
        let (id, agent) = self.agents.remove(id)?;
        self.agents_by_pid.remove(&(agent.pid.clone(), id));
        Some(agent)
    }

    /// Remembers an unreachable agent; the oldest one makes room.
    pub(crate) fn push_unreachable_agent(&mut self, number: u64, agent: UnreachableAgent) {
        self.unreachable_agents
            .insert((number, agent.record.id.clone(), Arc::new(agent)));
        self.trim_absent_agents();
    }

    fn trim_absent_agents(&mut self) {
        let limit = self.limits().agents;
        while self.unreachable_agents.len() > limit
            && let Some(oldest) = self.unreachable_agents.oldest().cloned()
        {
            self.forget_unreachable_agent(&oldest);
        }
        while self.gone_agents.len() > limit
            && let Some(oldest) = self.gone_agents.oldest().cloned()
        {
            self.forget_gone_agent(&oldest);
        }
    }

    /// Takes an unreachable agent out with everything that belongs to it.
    pub(super) fn forget_unreachable_agent(&mut self, id: &AgentId) {
        self.take_unreachable_agent(id);
        self.take_operations(id);
        self.take_attachments(id);
        if self.has(CLUSTER_SETTINGS) {
            // Nothing could end them any more.
            for task in self.unreachable_tasks_of_agent(id) {
                self.take_unreachable_task(&task.framework_id, &task.id);
            }
        }
    }

    /// Takes out the records that last while an agent is admitted or unreachable, except for its operations.
    pub(super) fn take_attachments(&mut self, id: &AgentId) {
        self.deactivations.remove(id);
        self.extensions.remove(&Entity::Agent(id.clone()));
    }

    pub(super) fn forget_gone_agent(&mut self, id: &AgentId) {
        self.gone_agents.remove(id);
    }

    /// Takes an unreachable agent out.
    pub(crate) fn take_unreachable_agent(&mut self, id: &AgentId) -> Option<Arc<UnreachableAgent>> {
        self.unreachable_agents.remove(id).map(|(_, _, agent)| agent)
    }

    /// Remembers a gone agent; the oldest one makes room.
    pub(crate) fn push_gone_agent(&mut self, number: u64, agent: GoneAgent) {
        self.gone_agents.insert((number, agent.id.clone(), Arc::new(agent)));
        self.trim_absent_agents();
    }

    /// An admitted or unreachable agent is not used, or not for the same reason as before.
    pub(crate) fn put_deactivation(&mut self, deactivation: Deactivation) {
        self.deactivations
            .insert((deactivation.agent_id.clone(), Arc::new(deactivation)));
    }

    /// The agent may be used again, or is forgotten.
    pub(crate) fn take_deactivation(&mut self, agent_id: &AgentId) {
        self.deactivations.remove(agent_id);
    }

    /// A machine is to be taken down, or is down.
    pub(crate) fn put_machine(&mut self, machine: Machine) {
        self.machines.insert((machine.name(), Arc::new(machine)));
    }

    /// A machine is no longer in the schedule.
    pub(crate) fn take_machine(&mut self, name: &MachineName) {
        self.machines.remove(name);
    }

    // Executors

    /// Adds or replaces an executor of an admitted agent; its resources are in use.
    pub(crate) fn put_executor(&mut self, executor: Executor) {
        self.take_executor(&executor.agent_id, &executor.framework_id, &executor.id);
        self.occupy(&executor.agent_id, &executor.resources);
        self.agents.insert(Arc::new(executor));
    }

    /// Takes an executor out; its resources are free.
    pub(crate) fn take_executor(
        &mut self,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        executor_id: &ExecutorId,
    ) -> Option<Arc<Executor>> {
        let executor = self.agents.remove((agent_id, framework_id, executor_id))?;
        self.release(agent_id, &executor.resources);
        Some(executor)
    }

    // Tasks

    /// Adds a live task or replaces it; while it has not ended its resources are in use.
    pub(crate) fn put_task(&mut self, mut task: Task) -> Arc<Task> {
        self.share_resources(&mut task);
        let task = Arc::new(task);
        let former = self.tasks.insert(task.clone());
        let mut in_use = None;
        if let Some(former) = &former {
            debug_assert!(
                task.is_terminal() || !former.is_terminal(),
                "task {} came back to life",
                task.id
            );
            debug_assert_eq!(former.agent_id, task.agent_id, "task {} moved", task.id);
            in_use = Some(former.clone()).filter(|former| !former.is_terminal());
        }
        match (in_use, task.is_terminal()) {
            (Some(former), true) => self.release(&former.agent_id, &former.resources),
            (None, false) => self.occupy(&task.agent_id, &task.resources),
            (Some(former), false) if former.resources != task.resources => {
                self.occupy(&task.agent_id, &task.resources);
                self.release(&former.agent_id, &former.resources);
            }
            (Some(_), false) | (None, true) => {}
        }
        task
    }

    /// A new task that needs the same as its neighbour in the framework shares the neighbour's list: most do.
    pub(crate) fn share_resources(&self, task: &mut Task) {
        if Arc::strong_count(&task.resources) == 1
            && let Some(neighbour) = self.tasks.neighbour(task)
            && neighbour.resources == task.resources
        {
            task.resources = neighbour.resources.clone();
        }
    }

    /// Takes a live task out; its resources are free.
    pub(crate) fn take_task(&mut self, framework_id: &FrameworkId, task_id: &TaskId) -> Option<Arc<Task>> {
        let task = self.tasks.remove((framework_id, task_id))?;
        if !task.is_terminal() {
            self.release(&task.agent_id, &task.resources);
        }
        Some(task)
    }

    /// Adds a task to its framework's unreachable list; the oldest one makes room.
    pub(crate) fn push_unreachable_task(&mut self, number: u64, task: Arc<Task>) {
        let framework_id = task.framework_id.clone();
        self.unreachable_by_agent
            .insert((task.agent_id.clone(), framework_id.clone(), task.id.clone()));
        self.histories.insert(UnreachableTask(number, task));
        self.trim_unreachable_tasks(&framework_id);
    }

    fn trim_unreachable_tasks(&mut self, framework_id: &FrameworkId) {
        while let Some(History { unreachable, .. }) = self.histories.get(framework_id).map(Arc::as_ref)
            && unreachable.len() > self.limits().unreachable_tasks
            && let Some(oldest) = unreachable.oldest().cloned()
        {
            self.take_unreachable_task(framework_id, &oldest);
        }
    }

    /// Takes a task out of its framework's unreachable list.
    pub(crate) fn take_unreachable_task(&mut self, framework_id: &FrameworkId, task_id: &TaskId) -> Option<Arc<Task>> {
        let UnreachableTask(_, task) = self.histories.remove((framework_id, task_id))?;
        self.unreachable_by_agent
            .remove(&(task.agent_id.clone(), framework_id.clone(), task_id.clone()));
        Some(task)
    }

    /// Tasks in the unreachable lists that were on this agent.
    pub(crate) fn unreachable_tasks_of_agent(&self, agent_id: &AgentId) -> Vec<Arc<Task>> {
        let first = (agent_id.clone(), FrameworkId::from(""), TaskId::from(""));
        self.unreachable_by_agent
            .range(first..)
            .take_while(|(on, _, _)| on == agent_id)
            .filter_map(|(_, framework_id, task_id)| self.unreachable_task(framework_id, task_id).cloned())
            .collect()
    }

    /// Adds a task to its framework's completed list; the oldest one makes room.
    pub(crate) fn push_completed_task(&mut self, number: u64, task: Arc<Task>) {
        let framework_id = task.framework_id.clone();
        self.histories.insert(CompletedTask(number, task));
        self.trim_completed_tasks(&framework_id);
    }

    fn trim_completed_tasks(&mut self, framework_id: &FrameworkId) {
        let limit = self.limits().completed_tasks;
        while let Some(history) = self.histories.get(framework_id)
            && history.completed.len() > limit
            && let Some(&(oldest, _)) = history.completed.get_min()
        {
            self.histories.remove((framework_id, oldest));
        }
    }

    // Quotas and weights

    /// Sets a role's quota; an empty one is removed.
    pub(crate) fn put_quota(&mut self, quota: Quota) {
        let quota = Quota::new(&quota.role, quota.guarantees, quota.limits);
        self.take_quota(&quota.role);
        if quota.is_empty() {
            return;
        }
        self.quotas.insert((quota.role.clone(), Arc::new(quota)));
    }

    /// Takes a role's quota out.
    pub(crate) fn take_quota(&mut self, role: &Arc<str>) -> Option<Arc<Quota>> {
        self.quotas.remove(role).map(|(_, quota)| quota)
    }

    /// Sets a role's weight.
    pub(crate) fn put_weight(&mut self, weight: Weight) {
        self.weights.insert((weight.role.clone(), Arc::new(weight)));
    }

    // Operations

    /// Adds or replaces an operation of an admitted or unreachable agent.
    pub(crate) fn put_operation(&mut self, operation: Operation) -> Arc<Operation> {
        let operation = Arc::new(operation);
        let key = (operation.agent_id.clone(), operation.number);
        self.operations.insert((key, operation.clone()));
        operation
    }

    /// Takes an operation out: there is nothing more to do about it.
    pub(crate) fn take_operation(&mut self, operation: &Operation) {
        self.operations.remove(&(operation.agent_id.clone(), operation.number));
    }

    /// Takes out the operations and resource providers of an agent that will not come back.
    pub(crate) fn take_operations(&mut self, agent_id: &AgentId) -> Vec<Arc<Operation>> {
        self.providers.remove(agent_id);
        self.ended_operations.remove(agent_id);
        let operations: Vec<Arc<Operation>> = self.operations_of_agent(agent_id).cloned().collect();
        for operation in &operations {
            self.take_operation(operation);
        }
        operations
    }

    // Sums

    fn occupy(&mut self, agent_id: &AgentId, resources: &Resources) {
        if let Some(used) = self.agents.used_mut(agent_id) {
            used.add(resources);
        }
    }

    /// Frees what a task or executor held that is no longer among those that hold something.
    fn release(&mut self, agent_id: &AgentId, resources: &Resources) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        // Ranges and sets that overlap (a report may say so) cannot be subtracted, nor can sums that were cut off.
        let exact = resources.iter().all(|entry| matches!(entry.value(), Value::Scalar(_)))
            && agent.used.iter().all(|entry| entry.scalar() < i64::MAX);
        let mut used = agent.used.clone();
        if !exact || !used.subtract(resources) {
            used = self.recomputed_used(agent);
        }
        if let Some(recorded) = self.agents.used_mut(agent_id) {
            *recorded = used;
        }
    }

    /// Sum over an agent's executors and its tasks that have not ended.
    pub(crate) fn recomputed_used(&self, agent: &Agent) -> Resources {
        let executors = agent.executors.values().map(|executor| &executor.resources);
        let tasks = self
            .tasks_of_agent(&agent.id)
            .filter(|task| !task.is_terminal())
            .map(|task| &*task.resources);
        executors.chain(tasks).sum()
    }
}

/// Everything an agent has. What makes no sense was refused before it came here; if it does come, it counts as nothing.
pub(crate) fn total_resources(record: &AgentRecord) -> Resources {
    let checkpointed = record.checkpointed_resources.decode().unwrap_or_default().resources;
    let mut total = Resources::agent_total(&record.info.resources, &checkpointed)
        .or_else(|_| Resources::from_proto(&record.info.resources))
        .unwrap_or_default();
    for more in [&record.oversubscribed, &record.provider_resources]
        .into_iter()
        .flatten()
    {
        total.add(&decode_resources(more).unwrap_or_default());
    }
    total
}

/// The resources in a list. Errors: text that says what is wrong with them.
pub(crate) fn decode_resources(encoded: &EncodedResources) -> Result<Resources, String> {
    let message = encoded.decode().map_err(|error| error.to_string())?;
    Resources::from_proto(&message.resources).map_err(|error| error.to_string())
}
