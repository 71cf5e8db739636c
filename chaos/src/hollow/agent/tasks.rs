//! Its tasks: how they begin, change and end, and the updates that tell the master.

use std::sync::Arc;

use proto::internal::{
    ExitedExecutorMessage, KillTaskMessage, ShutdownExecutorMessage, StatusUpdateAcknowledgementMessage,
    StatusUpdateMessage,
};
use proto::v1::task_status::{Reason, Source};
use proto::v1::{ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo, Task, TaskId, TaskInfo, TaskState, TaskStatus};

use super::messages::{key, operation_status, status, status_update, to_master};
use super::{HollowAgent, HollowTask, Outgoing, Surroundings, TICKS_PER_RETRY, TaskKey};
use crate::hollow::counts::{add, subtract};
use crate::hollow::life;

impl HollowAgent {
    /// Tasks that are launched together. `starts_executor` is the master's word on whether their executor is new here.
    pub(super) fn launch(
        &mut self,
        framework: &FrameworkInfo,
        tasks: &[TaskInfo],
        executor: Option<&ExecutorInfo>,
        starts_executor: Option<bool>,
        around: &Surroundings<'_>,
    ) -> Vec<Outgoing> {
        let (Some(framework_id), Some(own_id)) = (framework.id.clone(), self.info.id.clone()) else {
            return Vec::new();
        };
        let tasks = tasks.iter().filter(|task| task.agent_id == own_id);
        if let (false, Some(starts), Some(executor)) = (self.deduplicates, starts_executor, executor) {
            let executor = (framework_id.value.clone(), executor.executor_id.value.clone());
            let has_it = self.executors.contains_key(&executor);
            if has_it && starts {
                around
                    .observer
                    .executor_replaced(&self.info.hostname, &own_id.value, &executor);
            }
            if has_it == starts {
                let dropped =
                    |task: &TaskInfo| self.dropped(&framework_id, &task.task_id, Reason::ExecutorTerminated, around);
                return tasks.map(dropped).collect();
            }
        }
        tasks
            .flat_map(|task| self.begin(framework, &framework_id, task, executor, around))
            .collect()
    }

    fn begin(
        &mut self,
        framework: &FrameworkInfo,
        framework_id: &FrameworkId,
        info: &TaskInfo,
        executor: Option<&ExecutorInfo>,
        around: &Surroundings<'_>,
    ) -> Vec<Outgoing> {
        let own_id = info.agent_id.clone();
        let key = key(framework_id, &info.task_id);
        let is_known = self.tasks.contains_key(&key) || self.observed.is_over(&key);
        // For an agent that does not know it again it is another launch, which must not come.
        let repeated = is_known && self.deduplicates;
        around
            .observer
            .launch_received(&self.info.hostname, &own_id.value, &key, repeated);
        if is_known {
            add(&around.counts.repeated_launches);
            return Vec::new();
        }
        if self.deduplicates && self.denied.contains(&key) {
            return vec![self.dropped(framework_id, &info.task_id, Reason::Reconciliation, around)];
        }
        if self.is_draining {
            return vec![self.dropped(framework_id, &info.task_id, Reason::AgentDraining, around)];
        }
        if !self.deduplicates && !self.operations.has(&info.resources) {
            return vec![self.dropped(framework_id, &info.task_id, Reason::ResourcesUnknown, around)];
        }
        if !self.deduplicates && self.denied.contains(&key) {
            around.observer.denial_ignored(&self.info.hostname, &own_id.value, &key);
        }
        around.observer.started(&self.info.hostname, &own_id.value, &key);
        self.frameworks
            .entry(Arc::clone(&key.0))
            .or_insert_with(|| framework.clone());
        if let Some(executor) = executor {
            let key = (framework_id.value.clone(), executor.executor_id.value.clone());
            let executor = ExecutorInfo {
                framework_id: Some(framework_id.clone()),
                ..executor.clone()
            };
            self.executors
                .entry(key)
                .or_insert_with(|| (executor, around.new_executor.map(|new| new())));
        }
        let executor_id = executor.map(|executor| executor.executor_id.clone());
        let task = Task {
            name: info.name.clone(),
            task_id: info.task_id.clone(),
            framework_id: framework_id.clone(),
            executor_id,
            agent_id: info.agent_id.clone(),
            state: TaskState::TaskStaging.into(),
            resources: info.resources.clone(),
            labels: info.labels.clone(),
            ..Task::default()
        };
        self.tasks.insert(key.clone(), HollowTask::new(task));
        add(&around.counts.launches);
        add(&around.counts.tasks);
        let mut out = Vec::new();
        if around.starting_updates {
            out.extend(self.change(&key, TaskState::TaskStarting, None, around));
        }
        out.extend(self.change(&key, TaskState::TaskRunning, None, around));
        if let Some(executor) = executor {
            let ids = (framework_id.value.clone(), executor.executor_id.value.clone());
            out.extend(self.with_executor(&ids, around, |executor| executor.launched(info)));
        }
        let own_life = if around.heeds_commands { life::of(info) } else { None };
        self.began.push((key, own_life));
        out
    }

    /// The task finishes; nothing when it has ended already.
    pub(in crate::hollow) fn finish(&mut self, key: &TaskKey, around: &Surroundings<'_>) -> Option<Outgoing> {
        self.change(key, TaskState::TaskFinished, None, around)
    }

    /// The task's process fails.
    pub(in crate::hollow) fn fail(&mut self, key: &TaskKey, around: &Surroundings<'_>) -> Option<Outgoing> {
        self.change(key, TaskState::TaskFailed, Some(Reason::CommandExecutorFailed), around)
    }

    /// Lets every task finish.
    pub(in crate::hollow) fn finish_all(&mut self, around: &Surroundings<'_>) -> Vec<Outgoing> {
        let keys: Vec<TaskKey> = self.tasks.keys().cloned().collect();
        keys.iter().filter_map(|key| self.finish(key, around)).collect()
    }

    pub(super) fn kill(&mut self, message: &KillTaskMessage, around: &Surroundings<'_>) -> Vec<Outgoing> {
        let key = key(&message.framework_id, &message.task_id);
        if let Some(id) = &self.info.id {
            around.observer.kill_received(&self.info.hostname, &id.value, &key);
        }
        if self.tasks.contains_key(&key) {
            return self
                .change(&key, TaskState::TaskKilled, None, around)
                .into_iter()
                .collect();
        }
        if !self.frameworks.contains_key(&key.0) {
            return Vec::new();
        }
        vec![self.dropped(
            &message.framework_id,
            &message.task_id,
            Reason::ExecutorTerminated,
            around,
        )]
    }

    /// Everything on the agent ends, and nothing begins until then.
    pub(super) fn drain(&mut self, around: &Surroundings<'_>) -> Vec<Outgoing> {
        self.is_draining = !self.tasks.is_empty();
        let keys: Vec<TaskKey> = self.tasks.keys().cloned().collect();
        let reason = Some(Reason::AgentDraining);
        keys.iter()
            .filter_map(|key| self.change(key, TaskState::TaskKilled, reason, around))
            .collect()
    }

    /// An executor ends with its last task. Its master is told, unless there is none just now: it finds out by the next
    /// registration.
    pub(super) fn end_executor(
        &mut self,
        framework_id: &FrameworkId,
        executor_id: Option<ExecutorId>,
    ) -> Option<Outgoing> {
        let executor_id = executor_id?;
        let is_used = |((of, _), task): (&TaskKey, &HollowTask)| {
            **of == framework_id.value && task.executor_id.as_ref() == Some(&executor_id)
        };
        if self.tasks.iter().any(is_used) {
            return None;
        }
        let key = (framework_id.value.clone(), executor_id.value.clone());
        self.executors.remove(&key)?;
        let message = ExitedExecutorMessage {
            slave_id: self.info.id.clone()?,
            framework_id: framework_id.clone(),
            executor_id,
            status: 0,
        };
        self.registered
            .then(|| to_master("mesos.internal.ExitedExecutorMessage", &message))
    }

    pub(super) fn shut_executor_down(
        &mut self,
        message: &ShutdownExecutorMessage,
        around: &Surroundings<'_>,
    ) -> Vec<Outgoing> {
        let (Some(framework_id), Some(executor_id)) = (&message.framework_id, &message.executor_id) else {
            return Vec::new();
        };
        let is_of = |(of, task_id): &TaskKey, task: &HollowTask| {
            let executor = task.executor_id.as_ref().map_or(&**task_id, |executor| &executor.value);
            **of == framework_id.value && executor == executor_id.value
        };
        let keys: Vec<TaskKey> = self
            .tasks
            .iter()
            .filter(|(key, task)| is_of(key, task))
            .map(|(key, _)| key.clone())
            .collect();
        let reason = Some(Reason::ExecutorTerminated);
        keys.iter()
            .filter_map(|key| self.change(key, TaskState::TaskFailed, reason, around))
            .collect()
    }

    pub(super) fn remove_framework(&mut self, framework_id: &FrameworkId, around: &Surroundings<'_>) {
        self.frameworks.remove(framework_id.value.as_str());
        self.executors
            .retain(|(framework, _), _| *framework != framework_id.value);
        let framework = Some(framework_id.value.as_str());
        self.observed
            .give_up(around.observer.recorder, framework, "the framework was removed");
        let counts = around.counts;
        let observed = &mut self.observed;
        self.tasks.retain(|key, task| {
            let stays = *key.0 != framework_id.value;
            if !stays {
                observed.task_is_over(&around.observer, key.clone());
                subtract(&counts.tasks, 1);
                subtract(&counts.running, u64::from(task.state() == TaskState::TaskRunning));
            }
            stays
        });
        self.is_draining &= !self.tasks.is_empty();
    }

    /// Changes the state of a task and queues the update; returns it when it is the one to be sent now.
    pub(super) fn change(
        &mut self,
        key: &TaskKey,
        state: TaskState,
        reason: Option<Reason>,
        around: &Surroundings<'_>,
    ) -> Option<Outgoing> {
        let task = self.tasks.get_mut(key)?;
        let before = task.state();
        if before.is_terminal() {
            return None;
        }
        if state == TaskState::TaskRunning {
            add(&around.counts.running);
        } else if before == TaskState::TaskRunning {
            subtract(&around.counts.running, 1);
        }
        task.progress.state = state.into();
        let status = TaskStatus {
            task_id: TaskId {
                value: key.1.to_string(),
            },
            executor_id: task.executor_id.clone(),
            reason: reason.map(Into::into),
            ..status(self.info.id.as_ref()?, state, Source::Executor, around)
        };
        if around.observer.recorder.is_some() {
            // Real agents report how their tasks came to be where they are.
            task.progress.statuses.push(status.clone());
        }
        let update = status_update(
            &FrameworkId {
                value: key.0.to_string(),
            },
            status,
            state,
            around.now,
        );
        task.updates.push_back(update);
        let is_first = task.updates.len() == 1;
        is_first.then(|| self.send_first(key, around)).flatten()
    }

    /// An acknowledgement: the next update of the task is due, or the task is over.
    pub(super) fn acknowledged(
        &mut self,
        message: &StatusUpdateAcknowledgementMessage,
        around: &Surroundings<'_>,
    ) -> Vec<Outgoing> {
        let key = key(&message.framework_id, &message.task_id);
        self.observed.acknowledged(&around.observer, &message.uuid);
        let Some(task) = self.tasks.get_mut(&key) else {
            return Vec::new();
        };
        if task.updates.front().and_then(|update| update.uuid.as_ref()) != Some(&message.uuid) {
            return Vec::new();
        }
        task.updates.pop_front();
        task.updates.shrink_to_fit();
        self.sent.remove(&key);
        add(&around.counts.acknowledged);
        if task.updates.is_empty() && task.state().is_terminal() {
            let executor = task.executor_id.clone();
            self.tasks.remove(&key);
            subtract(&around.counts.tasks, 1);
            self.observed.task_is_over(&around.observer, key);
            self.is_draining &= !self.tasks.is_empty();
            return self.end_executor(&message.framework_id, executor).into_iter().collect();
        }
        self.send_first(&key, around).into_iter().collect()
    }

    /// The first update of every task that has any, and what came of operations.
    pub(super) fn unacknowledged(&mut self, around: &Surroundings<'_>) -> Vec<Outgoing> {
        let keys: Vec<TaskKey> = self
            .tasks
            .iter()
            .filter(|(_, task)| !task.updates.is_empty())
            .map(|(key, _)| key.clone())
            .collect();
        let mut out: Vec<Outgoing> = keys.iter().filter_map(|key| self.send_first(key, around)).collect();
        if self.registered {
            out.extend(self.operations.unacknowledged().map(operation_status));
        }
        out
    }

    /// Counts a tick, and sends again what has waited too long for its acknowledgement.
    pub(in crate::hollow) fn overdue(&mut self, around: &Surroundings<'_>) -> Vec<Outgoing> {
        self.ticks += 1;
        self.sent.retain(|key, _| self.tasks.contains_key(key));
        let overdue = self
            .sent
            .iter()
            .filter(|(_, sent)| self.ticks - **sent >= TICKS_PER_RETRY);
        let keys: Vec<TaskKey> = overdue.map(|(key, _)| key.clone()).collect();
        let mut out: Vec<Outgoing> = keys.iter().filter_map(|key| self.send_first(key, around)).collect();
        if self.registered && self.ticks.is_multiple_of(TICKS_PER_RETRY) {
            out.extend(self.operations.unacknowledged().map(operation_status));
        }
        out
    }

    /// Sends the oldest update of a task, with the task's present state beside it.
    pub(super) fn send_first(&mut self, key: &TaskKey, around: &Surroundings<'_>) -> Option<Outgoing> {
        let task = self.tasks.get_mut(key)?;
        let update = task.updates.front_mut()?;
        update.latest_state = Some(task.progress.state);
        task.progress.status_update_state = Some(update.status.state);
        task.progress.status_update_uuid = update.uuid.as_deref().map(Vec::from);
        if !self.registered {
            return None;
        }
        add(&around.counts.updates_sent);
        if self.sent.insert(key.clone(), self.ticks).is_some() {
            add(&around.counts.updates_repeated);
        }
        // With an update the agent tells its task's latest state too, and so all that is still to come.
        let told = if update.latest_state == Some(update.status.state) {
            1
        } else {
            task.updates.len()
        };
        for update in task.updates.iter().take(told) {
            self.observed.reporting(&around.observer, &self.info.hostname, update);
        }
        let update = task.updates.front()?.clone();
        let message = StatusUpdateMessage {
            update,
            pid: Some(self.pid.clone()),
            launched_at: None,
        };
        Some(to_master("mesos.internal.StatusUpdateMessage", &message))
    }

    /// The answer about a task that is not here. Sent once; a master that still cares asks again.
    pub(super) fn dropped(
        &mut self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        reason: Reason,
        around: &Surroundings<'_>,
    ) -> Outgoing {
        self.denied.insert(key(framework_id, task_id));
        let agent_id = self.info.id.clone().unwrap_or_default();
        let state = TaskState::TaskDropped;
        let status = TaskStatus {
            task_id: task_id.clone(),
            reason: Some(reason.into()),
            ..status(&agent_id, state, Source::Agent, around)
        };
        add(&around.counts.updates_sent);
        let update = status_update(framework_id, status, state, around.now);
        self.observed.reporting(&around.observer, &self.info.hostname, &update);
        let message = StatusUpdateMessage {
            update,
            pid: Some(self.pid.clone()),
            launched_at: None,
        };
        to_master("mesos.internal.StatusUpdateMessage", &message)
    }
}
