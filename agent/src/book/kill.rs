//! Everything that ends tasks before their time: kills, shutdowns, drains.

use planted::Bug;
use proto::internal::KillTaskMessage;
use proto::v1::executor::{Event, event};
use proto::v1::framework_info::capability::Type as FrameworkCapability;
use proto::v1::task_status::Reason;
use proto::v1::{DrainConfig, KillPolicy, TaskState, TaskStatus};
use tokio::time::Instant;

use super::model::{KillCause, Verdict};
use super::process_spec::{millis, millis_of};
use super::updates::gone_or_lost;
use super::{Book, Effect, Executor, ExecutorKind, ExecutorState, Timer};

impl Book {
    /// A framework wants a task to end.
    pub(crate) fn kill_task(&mut self, message: &KillTaskMessage) {
        let (framework, task) = (&message.framework_id.value, &message.task_id.value);
        if !self.will_report(framework, task) {
            let known = self.frameworks.get(framework);
            let info = known.map(|known| known.info.clone()).unwrap_or_default();
            let cause = (Reason::ExecutorTerminated, "Cannot find executor");
            return self.report_unknown(&info, framework, task, message.launched_at, cause);
        }
        let is_recovered = |(run, _): (&Executor, _)| self.recovered_runs.contains(&run.container_id);
        if Bug::AgentKillIgnored.is_injected() && self.task(framework, task).is_some_and(is_recovered) {
            return;
        }
        self.kill(framework, task, message.kill_policy, KillCause::Asked);
    }

    fn kill(&mut self, framework: &str, task: &str, policy: Option<KillPolicy>, cause: KillCause) {
        let key = (framework.to_owned(), task.to_owned());
        let Some(executor_id) = self.task_index.get(&key).cloned() else {
            return;
        };
        let default = millis_of(self.config.kill_grace_period);
        let Some(run) = self.executor_mut(framework, &executor_id) else {
            return;
        };
        if run.kind != ExecutorKind::Custom {
            return self.kill_built_in(framework, task, policy, cause);
        }
        let container_id = run.container_id.clone();
        let Some(entry) = run.tasks.get_mut(task) else { return };
        if entry.is_terminal() {
            return;
        }
        if entry.delivered {
            // Also for an executor that is not subscribed just now: it hears of it when it is.
            let grace = grace_of(policy.or(entry.info.kill_policy), default);
            entry.kill = Some((grace, entry.kill.map_or(cause, |(_, first)| first)));
            self.save_task(framework, task);
            self.await_executor(framework, &executor_id, self.config.executor_registration_timeout);
            return self.pass_kill_on(&container_id, task, policy);
        }
        let text = "Killed before delivery to the executor";
        self.judge(
            framework,
            task,
            Verdict::agent(TaskState::TaskKilled, Reason::TaskKilledDuringLaunch, text),
        );
        let is_idle = self
            .executor_mut(framework, &executor_id)
            .is_some_and(|run| run.all_terminal());
        if is_idle {
            self.shut_down_executor(framework, &executor_id);
        }
    }

    fn pass_kill_on(&mut self, container_id: &str, task: &str, kill_policy: Option<KillPolicy>) {
        let kill = event::Kill {
            task_id: task.into(),
            kill_policy,
        };
        let event = Event {
            r#type: Some(event::Type::Kill as i32),
            kill: Some(kill),
            ..Default::default()
        };
        self.effects.push(Effect::ToExecutor {
            container_id: container_id.to_owned(),
            event: Box::new(event),
        });
    }

    /// An executor that has just subscribed may have missed kills.
    pub(super) fn repeat_kills(&mut self, framework: &str, executor: &str) {
        let Some(run) = self.executor_mut(framework, executor) else {
            return;
        };
        let container_id = run.container_id.clone();
        let tasks = run.tasks.iter().filter(|(_, entry)| !entry.is_terminal());
        let kills: Vec<(String, u64)> = tasks
            .filter_map(|(task, entry)| Some((task.clone(), entry.kill?.0)))
            .collect();
        for (task, grace) in kills {
            let nanoseconds = i64::try_from(grace.saturating_mul(1_000_000)).unwrap_or(i64::MAX);
            let policy = KillPolicy {
                grace_period: Some(proto::v1::DurationInfo { nanoseconds }),
            };
            self.pass_kill_on(&container_id, &task, Some(policy));
        }
    }

    /// Ends a task that the agent runs itself.
    pub(super) fn kill_built_in(&mut self, framework: &str, task: &str, policy: Option<KillPolicy>, cause: KillCause) {
        let default = millis_of(self.config.kill_grace_period);
        let announces = self
            .frameworks
            .get(framework)
            .is_some_and(|known| known.has(FrameworkCapability::TaskKillingState));
        let Some(entry) = self.task_mut(framework, task) else {
            return;
        };
        if entry.is_terminal() {
            return;
        }
        let grace = grace_of(policy.or(entry.info.kill_policy), default);
        let is_first = entry.kill.is_none();
        entry.kill = Some((grace, entry.kill.map_or(cause, |(_, first)| first)));
        let process = entry.process.clone();
        if is_first && announces {
            let mut verdict = Verdict::executor(TaskState::TaskKilling, None);
            verdict.reason = (cause != KillCause::Asked).then_some(Reason::AgentDraining);
            self.judge(framework, task, verdict);
        }
        self.save_task(framework, task);
        if let Some(directory) = process.and_then(|process| self.directory_of(&process)) {
            self.effects.push(Effect::Kill {
                directory,
                grace_ms: grace,
            });
        }
    }

    /// Ends an executor with all its tasks.
    pub(crate) fn shut_down_executor(&mut self, framework: &str, executor: &str) {
        let grace = self.config.executor_shutdown_grace_period;
        let Some(run) = self.executor_mut(framework, executor) else {
            return;
        };
        if matches!(run.state, ExecutorState::Terminating | ExecutorState::Terminated) {
            return;
        }
        let was_registering = run.state == ExecutorState::Registering;
        run.state = ExecutorState::Terminating;
        let container_id = run.container_id.clone();
        if run.kind != ExecutorKind::Custom {
            let tasks: Vec<String> = run.tasks.keys().cloned().collect();
            for task in tasks {
                self.kill_built_in(framework, &task, None, KillCause::Asked);
            }
            return self.built_in_executor_may_end(framework, executor);
        }
        let grace = run
            .info
            .shutdown_grace_period
            .map_or(grace, |own| std::time::Duration::from_millis(millis(own.nanoseconds)));
        self.save_executor(framework, executor);
        let event = Event {
            r#type: Some(event::Type::Shutdown as i32),
            ..Default::default()
        };
        self.effects.push(Effect::ToExecutor {
            container_id: container_id.clone(),
            event: Box::new(event),
        });
        let wait = if was_registering {
            std::time::Duration::ZERO
        } else {
            grace
        };
        self.wake_at(
            Instant::now() + wait,
            Timer::Shutdown(framework.to_owned(), container_id),
        );
    }

    /// The most that an executor has asked for to end in.
    pub(crate) fn longest_shutdown_grace(&self) -> std::time::Duration {
        let runs = self.frameworks.values().flat_map(|known| known.executors.values());
        let asked = runs.filter_map(|run| Some(millis(run.info.shutdown_grace_period?.nanoseconds)));
        std::time::Duration::from_millis(asked.max().unwrap_or(0))
    }

    /// A custom executor did not end in time.
    pub(super) fn shutdown_timed_out(&mut self, framework: &str, container: &str) {
        if let Some(directory) = self.directory_of(container) {
            tracing::info!(
                framework_id = framework,
                container_id = container,
                "killing an executor"
            );
            self.effects.push(Effect::Kill { directory, grace_ms: 0 });
        }
    }

    /// Unless a custom executor is subscribed or already awaited, it has this long to subscribe. Work for it must not wait
    /// for ever.
    pub(super) fn await_executor(&mut self, framework: &str, executor: &str, timeout: std::time::Duration) {
        let run = self.executor_mut(framework, executor);
        let Some(run) = run.filter(|run| !run.is_subscribed && run.subscribe_by.is_none()) else {
            return;
        };
        let deadline = Instant::now() + timeout;
        run.subscribe_by = Some(deadline);
        let timer = Timer::Registration(framework.to_owned(), run.container_id.clone());
        self.wake_at(deadline, timer);
    }

    /// A custom executor may not have subscribed in time.
    pub(super) fn registration_timed_out(&mut self, framework: &str, container: &str) {
        let Some(known) = self.frameworks.get(framework) else {
            return;
        };
        let run = known.executors.values().find(|run| run.container_id == container);
        let is_overdue = |run: &Executor| run.subscribe_by.is_some_and(|by| by <= Instant::now());
        let Some(run) = run.filter(|run| is_overdue(run) && run.state != ExecutorState::Terminated) else {
            return;
        };
        let id = run.id().to_owned();
        let is_new = run.state == ExecutorState::Registering;
        let reason = if is_new {
            Reason::ExecutorRegistrationTimeout
        } else {
            Reason::ExecutorReregistrationTimeout
        };
        let text = if is_new {
            "Executor did not register in time"
        } else {
            "Executor did not reregister in time"
        };
        let state = if is_new {
            TaskState::TaskFailed
        } else {
            gone_or_lost(&known.info)
        };
        self.end_tasks(framework, &id, &Verdict::agent(state, reason, text));
        self.shutdown_timed_out(framework, container);
    }

    /// The operator drains this agent.
    pub(crate) fn drain(&mut self, config: DrainConfig) {
        if !self.has_unfinished_tasks() {
            return;
        }
        let tasks: Vec<(String, String)> = self.task_index.keys().cloned().collect();
        let is_gone = config.mark_gone.unwrap_or(false);
        let grace = config.max_grace_period;
        (self.drain, self.is_drain_current) = (Some(config), true);
        self.save_agent();
        for (framework, task) in tasks {
            let Some(known) = self.frameworks.get(&framework) else {
                continue;
            };
            let cause = if is_gone && known.has(FrameworkCapability::PartitionAware) {
                KillCause::DrainGone
            } else {
                KillCause::Drain
            };
            let own = self
                .task_mut(&framework, &task)
                .and_then(|entry| entry.info.kill_policy?.grace_period);
            let default = i64::try_from(self.config.kill_grace_period.as_nanos()).unwrap_or(i64::MAX);
            let own = own.map_or(default, |own| own.nanoseconds);
            let nanoseconds = grace.map_or(own, |grace| grace.nanoseconds.min(own));
            let policy = KillPolicy {
                grace_period: Some(proto::v1::DurationInfo { nanoseconds }),
            };
            self.kill(&framework, &task, Some(policy), cause);
        }
    }

    /// While the agent is drained, that is why executors of frameworks kill their tasks.
    pub(super) fn explain_by_drain(&self, framework: &str, status: &mut TaskStatus) {
        let Some(drain) = &self.drain else { return };
        if !matches!(status.state(), TaskState::TaskKilling | TaskState::TaskKilled) {
            return;
        }
        status.reason = Some(Reason::AgentDraining as i32);
        let known = self.frameworks.get(framework);
        let is_partition_aware = known.is_some_and(|known| known.has(FrameworkCapability::PartitionAware));
        if drain.mark_gone() && is_partition_aware && status.state() == TaskState::TaskKilled {
            status.state = TaskState::TaskGoneByOperator as i32;
        }
    }

    fn has_unfinished_tasks(&self) -> bool {
        let mut runs = self.frameworks.values().flat_map(|known| known.executors.values());
        runs.any(|run| !run.is_abandoned && !run.all_terminal())
    }

    /// Masters repeat a drain at each reregistration. A launch without that means that they have declared the remaining tasks lost,
    /// and that the agent was reactivated. The kills continue.
    pub(super) fn end_obsolete_drain(&mut self) {
        if self.is_connected && !self.is_drain_current && self.drain.take().is_some() {
            self.save_agent();
        }
    }

    /// The drain is over when the last task has ended. No message announces a reactivation, so the drain must not wait
    /// for what the master does not wait for, such as an idle executor.
    pub(super) fn drain_may_end(&mut self) {
        if self.drain.is_some() && !self.has_unfinished_tasks() {
            self.drain = None;
            self.save_agent();
        }
    }
}

/// Milliseconds between the request and the end.
fn grace_of(policy: Option<KillPolicy>, default: u64) -> u64 {
    policy
        .and_then(|policy| policy.grace_period)
        .map_or(default, |grace| millis(grace.nanoseconds))
}
