//! What the agent counts, under the names of Mesos agents, which exporters read.
//!
//! Source: Mesos `src/slave/metrics.cpp`; what mesos_exporter and the integrations of Datadog and collectd look for is all there.

use metrics::Sample;
use proto::v1::{Resource, TaskState};
use tokio::time::Instant;

use super::{Book, ExecutorState, TaskEntry};
use crate::resources::scalar_total;

/// Since the process started.
#[derive(Debug)]
pub(super) struct Counts {
    since: Instant,
    tasks_finished: u64,
    tasks_failed: u64,
    tasks_killed: u64,
    tasks_lost: u64,
    tasks_gone: u64,
    tasks_error: u64,
    pub(super) executors_terminated: u64,
    pub(super) valid_status_updates: u64,
    pub(super) invalid_status_updates: u64,
    pub(super) valid_framework_messages: u64,
    pub(super) invalid_framework_messages: u64,
    pub(super) container_launch_errors: u64,
}

impl Counts {
    pub(super) fn new() -> Self {
        Counts {
            since: Instant::now(),
            tasks_finished: 0,
            tasks_failed: 0,
            tasks_killed: 0,
            tasks_lost: 0,
            tasks_gone: 0,
            tasks_error: 0,
            executors_terminated: 0,
            valid_status_updates: 0,
            invalid_status_updates: 0,
            valid_framework_messages: 0,
            invalid_framework_messages: 0,
            container_launch_errors: 0,
        }
    }

    /// A task got a new state.
    pub(super) fn task(&mut self, state: i32) {
        let count = match TaskState::try_from(state) {
            Ok(TaskState::TaskFinished) => &mut self.tasks_finished,
            Ok(TaskState::TaskFailed) => &mut self.tasks_failed,
            Ok(TaskState::TaskKilled) => &mut self.tasks_killed,
            Ok(TaskState::TaskLost) => &mut self.tasks_lost,
            Ok(TaskState::TaskGone | TaskState::TaskGoneByOperator) => &mut self.tasks_gone,
            Ok(TaskState::TaskError) => &mut self.tasks_error,
            _ => return,
        };
        *count += 1;
    }

    fn samples(&self) -> [Sample; 14] {
        [
            ("tasks_finished", self.tasks_finished),
            ("tasks_failed", self.tasks_failed),
            ("tasks_killed", self.tasks_killed),
            ("tasks_lost", self.tasks_lost),
            ("tasks_gone", self.tasks_gone),
            ("tasks_error", self.tasks_error),
            ("executors_terminated", self.executors_terminated),
            // Nothing here takes resources away from an executor that runs.
            ("executors_preempted", 0),
            ("valid_status_updates", self.valid_status_updates),
            ("invalid_status_updates", self.invalid_status_updates),
            ("valid_framework_messages", self.valid_framework_messages),
            ("invalid_framework_messages", self.invalid_framework_messages),
            ("container_launch_errors", self.container_launch_errors),
            // An agent that cannot read its records does not start.
            ("recovery_errors", 0),
        ]
        .map(|(name, count)| Sample::counter(format!("slave/{name}"), count))
    }
}

impl Book {
    /// Everything measured, except the machine itself.
    pub(crate) fn metrics(&self) -> Vec<Sample> {
        let runs = || self.frameworks.values().flat_map(|known| known.executors.values());
        let tasks: Vec<&TaskEntry> = runs().flat_map(|run| run.tasks.values()).collect();
        let tasks_in = |state: TaskState| tasks.iter().filter(|entry| entry.task.state == state as i32).count();
        let executors_in = |state: ExecutorState| runs().filter(|run| run.state == state).count();
        let frameworks = self.frameworks.values().filter(|known| !known.executors.is_empty());
        let gauges = [
            ("registered", usize::from(self.is_connected)),
            ("frameworks_active", frameworks.count()),
            ("tasks_staging", tasks_in(TaskState::TaskStaging)),
            ("tasks_starting", tasks_in(TaskState::TaskStarting)),
            ("tasks_running", tasks_in(TaskState::TaskRunning)),
            ("tasks_killing", tasks_in(TaskState::TaskKilling)),
            ("executors_registering", executors_in(ExecutorState::Registering)),
            ("executors_running", executors_in(ExecutorState::Running)),
            ("executors_terminating", executors_in(ExecutorState::Terminating)),
        ];
        let mut all: Vec<Sample> = gauges
            .map(|(name, count)| Sample::gauge(format!("slave/{name}"), count as f64))
            .into();
        let uptime = self.counts.since.elapsed().as_secs_f64();
        all.push(Sample::gauge("slave/uptime_secs", uptime));
        all.extend(self.counts.samples());
        all.extend(metrics::tls::samples(&*self.seams.network));
        let live = tasks.iter().filter(|entry| !entry.is_terminal());
        let of_tasks = live.flat_map(|entry| &entry.info.resources);
        let running = runs().filter(|run| run.state != ExecutorState::Terminated);
        let used: Vec<&Resource> = of_tasks.chain(running.flat_map(|run| &run.info.resources)).collect();
        all.extend(self.resource_samples(&used));
        all
    }

    /// Revocable resources are there for exporters that ask for them: this agent offers none.
    fn resource_samples(&self, used: &[&Resource]) -> Vec<Sample> {
        let total: Vec<&Resource> = self.info.resources.iter().collect();
        let mut samples = Vec::new();
        for name in ["cpus", "gpus", "mem", "disk"] {
            let amount = |list: &[&Resource]| scalar_total(list, name).unwrap_or(0.0);
            for (name, total, used) in [
                (name.to_owned(), amount(&total), amount(used)),
                (format!("{name}_revocable"), 0.0, 0.0),
            ] {
                let share = if total > 0.0 { used / total } else { 0.0 };
                samples.push(Sample::gauge(format!("slave/{name}_total"), total));
                samples.push(Sample::gauge(format!("slave/{name}_used"), used));
                samples.push(Sample::gauge(format!("slave/{name}_percent"), share));
            }
        }
        samples
    }
}
