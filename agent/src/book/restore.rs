//! Puts the book together again after a restart of the agent, or of the host.

use planted::Bug;
use proto::v1::task_status::Reason;
use proto::v1::{FrameworkInfo, TaskState};

use super::model::KillCause;
use super::repeated::Past;
use super::stream::UpdateStream;
use super::{Book, Effect, Executor, ExecutorKind, ExecutorState, Framework, ProcessOwner, TaskEntry};
use crate::store::record::TaskRecord;
use crate::store::{Recovered, RecoveredExecutor, RecoveredFramework};

impl Book {
    /// Takes over what a former agent of this work directory left.
    pub(crate) fn restore(&mut self, recovered: Recovered) {
        let has_forgotten_id = recovered.agent.as_ref().is_some_and(|agent| agent.info.is_none());
        if let Some(agent) = recovered.agent {
            self.checkpointed_resources = agent.checkpointed_resources;
            self.drain = agent.drain;
            self.info.id = agent.info.as_ref().and_then(|info| info.id.clone());
            self.registered_info = agent.info;
            self.restore_operations(
                agent.operations,
                agent.seen_operations,
                agent.destroyed_volumes,
                agent.uncreated_volumes,
            );
        }
        self.denied.restore(recovered.denied);
        let orphans = recovered.orphans.into_iter();
        self.effects.extend(orphans.map(|path| Effect::RemoveSandbox { path }));
        for path in recovered.incomplete {
            self.changes.remove(path);
        }
        for framework in recovered.frameworks {
            self.restore_framework(framework);
        }
        // The previous agent may have stored the end of its id without that of its runs.
        if has_forgotten_id {
            self.shut_down_everything();
        }
        self.kill_abandoned();
        // The previous agent may have stored the drain without its kills, and a restored master does not repeat it.
        if let Some(drain) = self.drain {
            self.drain(drain);
        }
        self.drain_may_end();
        self.collect_garbage();
    }

    fn restore_framework(&mut self, recovered: RecoveredFramework) {
        let Some(info) = recovered.record.info else { return };
        let id = info.id.as_ref().map(|id| id.value.clone()).unwrap_or_default();
        // Masters end the tasks of a framework without checkpointing as soon as the agent's connection breaks.
        let abandons = recovered.record.shut_down || !info.checkpoint();
        let framework = Framework {
            info,
            pid: recovered.record.pid,
            executors: Default::default(),
            completed: Default::default(),
            saved: None,
        };
        self.frameworks.insert(id.clone(), framework);
        let mut completed = Vec::new();
        let mut live = Vec::new();
        for found in recovered.executors {
            let (is_completed, is_terminating) = (found.record.completed, found.record.terminating);
            let user = self
                .frameworks
                .get(&id)
                .map(|known| known.info.clone())
                .unwrap_or_default();
            let Some(run) = restored_executor(found, &user) else {
                continue;
            };
            if is_completed {
                for (task, entry) in &run.tasks {
                    self.remember(&id, task, Past::of(entry));
                }
                completed.push(run);
            } else {
                live.push((run.id().to_owned(), abandons || run.is_abandoned, is_terminating));
                self.restore_run(&id, run);
            }
        }
        completed.sort_by_key(|run| run.completed_micros);
        if let Some(known) = self.frameworks.get_mut(&id) {
            known.completed.extend(completed);
        }
        for (executor, is_abandoned, is_terminating) in live {
            if is_abandoned {
                self.abandon(&id, &executor);
            } else if is_terminating {
                self.shut_down_executor(&id, &executor);
            }
            self.resume_run(&id, &executor);
        }
    }

    fn restore_run(&mut self, framework: &str, mut run: Executor) {
        // Its end follows from that of its tasks, which was not stored. The master would never hear of it otherwise.
        if run.kind != ExecutorKind::Custom && !run.all_terminal() {
            (run.state, run.exit_status) = (ExecutorState::Running, None);
        }
        let executor = run.id().to_owned();
        let owner = |task: Option<String>| ProcessOwner {
            framework: framework.to_owned(),
            executor: executor.clone(),
            task,
        };
        if run.kind == ExecutorKind::Custom && run.exit_status.is_none() {
            self.processes.insert(run.container_id.clone(), owner(None));
        }
        for (task, entry) in &run.tasks {
            let key = (framework.to_owned(), task.clone());
            // Its id may have been used again, for a task of another executor.
            if !entry.completed || !self.task_index.contains_key(&key) {
                self.task_index.insert(key, executor.clone());
            }
            let is_ignored = Bug::AgentExitUnreported.is_injected();
            if let (Some(process), false) = (&entry.process, entry.is_terminal() || is_ignored) {
                self.processes.insert(process.clone(), owner(Some(task.clone())));
            }
            // The order may not have reached the supervisor.
            if let (Some(process), Some((grace_ms, _)), false) = (&entry.process, entry.kill, entry.is_terminal()) {
                let directory = self.layout.process(framework, &run.container_id, process);
                self.effects.push(Effect::Kill { directory, grace_ms });
            }
        }
        if Bug::AgentKillIgnored.is_injected() {
            self.recovered_runs.insert(run.container_id.clone());
        }
        if let Some(known) = self.frameworks.get_mut(framework) {
            known.executors.insert(executor, run);
        }
    }

    /// Draws the consequences of a run's records. They are written one by one, so the previous agent may have stored an
    /// event without what follows from it.
    fn resume_run(&mut self, framework: &str, executor: &str) {
        let Some(run) = self.executor_mut(framework, executor) else {
            return;
        };
        let has_failed = |entry: &&TaskEntry| entry.is_terminal() && entry.task.state() != TaskState::TaskFinished;
        let failed = run.tasks.values().filter(has_failed);
        let failed_groups: Vec<u32> = failed.filter_map(|entry| entry.group).collect();
        match (run.kind, run.exit_status) {
            (ExecutorKind::Custom, None) => {
                self.await_executor(framework, executor, self.config.executor_reregistration_timeout);
            }
            (ExecutorKind::Custom, Some(_)) => {
                self.fail_executor(framework, executor, Reason::ExecutorTerminated, "Executor terminated");
            }
            _ => {
                for group in failed_groups {
                    self.end_group(framework, executor, group);
                }
                self.built_in_executor_may_end(framework, executor);
            }
        }
        self.complete_executor(framework, executor);
    }
}

fn restored_executor(found: RecoveredExecutor, framework: &FrameworkInfo) -> Option<Executor> {
    let record = found.record;
    let kind = ExecutorKind::from_number(record.kind);
    let tasks = found.tasks.into_iter().filter_map(restored_task);
    let tasks: std::collections::BTreeMap<_, _> =
        tasks.map(|entry| (entry.info.task_id.value.clone(), entry)).collect();
    let next_group = tasks.values().filter_map(|entry| entry.group).max().unwrap_or(0);
    tracing::debug!(
        framework_id = framework.name,
        container_id = record.container_id,
        "recovered an executor"
    );
    Some(Executor {
        info: record.info?,
        kind,
        container_id: record.container_id,
        agent_id: record.agent_id,
        driver: record.driver.as_deref().and_then(libprocess::Upid::parse),
        token: record.token.as_deref().and_then(libprocess::Token::parse),
        is_exempt: record.is_exempt,
        is_isolated: record.is_isolated,
        was_rejected: false,
        state: if record.exit_status.is_some() {
            ExecutorState::Terminated
        } else {
            ExecutorState::Running
        },
        tasks,
        is_subscribed: false,
        subscribe_by: None,
        is_abandoned: record.abandoned,
        has_default_container: record.has_default_container,
        pid: None,
        exit_status: record.exit_status,
        networks: Vec::new(),
        ignored: Vec::new(),
        next_group,
        completed_micros: record.completed.then_some(record.completed_micros),
    })
}

fn restored_task(record: TaskRecord) -> Option<TaskEntry> {
    Some(TaskEntry {
        info: record.info?,
        task: record.task?,
        stream: UpdateStream::recovered(record.pending),
        pid: None,
        ignored: Vec::new(),
        process: record.process,
        group: record.group,
        kill: record
            .kill_grace_ms
            .map(|grace| (grace, KillCause::from_number(record.kill_cause))),
        completed: record.completed,
        delivered: record.delivered,
        launched_at: record.launched_at,
    })
}
