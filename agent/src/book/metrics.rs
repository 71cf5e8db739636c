//! What the agent counts, under the names of Mesos agents, which exporters read.
//!
//! Source: Mesos `src/slave/metrics.cpp`; what mesos_exporter and the integrations of Datadog and collectd look for is all there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use metrics::Sample;
use proto::v1::task_status::{Reason, Source};
use proto::v1::{Resource, TaskState};
use tokio::time::Instant;

use super::{Book, ExecutorState, ProcessOwner, TaskEntry};
use crate::resources::scalar_total;
use crate::supervisor::counter::Counter;

/// Sandbox removals, which run on other threads.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    running: AtomicU64,
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl Removals {
    pub(crate) fn end(&self, has_succeeded: bool) {
        let outcome = if has_succeeded { &self.succeeded } else { &self.failed };
        outcome.fetch_add(1, Ordering::Relaxed);
        self.running.fetch_sub(1, Ordering::Relaxed);
    }
}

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
    pub(super) status_updates_dropped: u64,
    pub(super) valid_framework_messages: u64,
    pub(super) invalid_framework_messages: u64,
    pub(super) container_launch_errors: u64,
    pub(super) updates_by_reason: BTreeMap<(TaskState, Source, Reason), u64>,
    of_supervisors: [u64; Counter::ALL.len()],
    removals: Arc<Removals>,
    recovery_time: Duration,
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
            status_updates_dropped: 0,
            valid_framework_messages: 0,
            invalid_framework_messages: 0,
            container_launch_errors: 0,
            updates_by_reason: BTreeMap::new(),
            of_supervisors: [0; Counter::ALL.len()],
            removals: Arc::default(),
            recovery_time: Duration::ZERO,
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

    fn samples(&self) -> [Sample; 15] {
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
            ("status_updates_dropped", self.status_updates_dropped),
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
    pub(crate) fn count(&mut self, counter: Counter) {
        self.counts.of_supervisors[counter as usize] += 1;
    }

    pub(crate) fn set_recovery_time(&mut self, time: Duration) {
        self.counts.recovery_time = time;
    }

    /// Counts a removal as pending until [`Removals::end`].
    pub(crate) fn begin_sandbox_removal(&self) -> Arc<Removals> {
        self.counts.removals.running.fetch_add(1, Ordering::Relaxed);
        self.counts.removals.clone()
    }

    pub(crate) fn is_removing_sandboxes(&self) -> bool {
        self.counts.removals.running.load(Ordering::Relaxed) > 0
    }

    /// Everything measured, except the machine itself.
    pub(crate) fn metrics(&self, fetcher_cache_bytes: u64) -> Vec<Sample> {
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
        all.push(Sample::gauge(
            "slave/recovery_time_secs",
            self.counts.recovery_time.as_secs_f64(),
        ));
        all.extend(self.counts.samples());
        for ((state, source, reason), count) in &self.counts.updates_by_reason {
            let name = ["slave", state.as_str_name(), source.as_str_name(), reason.as_str_name()].join("/");
            all.push(Sample::counter(name.to_ascii_lowercase(), *count));
        }
        all.extend(self.containerizer_samples(fetcher_cache_bytes));
        all.extend(self.gc_samples());
        all.extend(metrics::tls::samples(&*self.seams.network));
        let live = tasks.iter().filter(|entry| !entry.is_terminal());
        let of_tasks = live.flat_map(|entry| &entry.info.resources);
        let running = runs().filter(|run| run.state != ExecutorState::Terminated);
        let used: Vec<&Resource> = of_tasks.chain(running.flat_map(|run| &run.info.resources)).collect();
        all.extend(self.resource_samples(&used));
        all
    }

    fn containerizer_samples(&self, fetcher_cache_bytes: u64) -> Vec<Sample> {
        let image = |owner: &ProcessOwner| {
            let run = self.frameworks.get(&owner.framework)?.executors.get(&owner.executor)?;
            let container = match &owner.task {
                Some(task) => &run.tasks.get(task)?.info.container,
                None => &run.info.container,
            };
            container.as_ref()?.mesos.as_ref()?.image.as_ref()
        };
        let with_image = self.processes.values().filter_map(image).count();
        let mut samples = vec![
            Sample::gauge(
                "containerizer/mesos/filesystem/containers_new_rootfs",
                with_image as f64,
            ),
            Sample::gauge(
                "containerizer/fetcher/cache_size_total_bytes",
                self.config.tasks.fetcher_cache_size as f64,
            ),
            Sample::gauge(
                "containerizer/fetcher/cache_size_used_bytes",
                fetcher_cache_bytes as f64,
            ),
            // This agent has no XFS quotas or bind backend.
            Sample::gauge("containerizer/mesos/disk/project_ids_free", 0.0),
            Sample::gauge("containerizer/mesos/disk/project_ids_total", 0.0),
            Sample::counter("containerizer/mesos/provisioner/bind/remove_rootfs_errors", 0),
        ];
        samples.extend(Counter::ALL.map(|it| Sample::counter(it.name(), self.counts.of_supervisors[it as usize])));
        samples
    }

    fn gc_samples(&self) -> [Sample; 4] {
        let removals = &self.counts.removals;
        let scheduled: usize = self.frameworks.values().map(|known| known.completed.len()).sum();
        let pending = scheduled as u64 + removals.running.load(Ordering::Relaxed);
        [
            Sample::gauge("gc/path_removals_pending", pending as f64),
            Sample::counter("gc/path_removals_succeeded", removals.succeeded.load(Ordering::Relaxed)),
            Sample::counter("gc/path_removals_failed", removals.failed.load(Ordering::Relaxed)),
            Sample::gauge(
                "slave/executor_directory_max_allowed_age_secs",
                self.disk.sandbox_age_max.unwrap_or(self.config.gc_delay).as_secs_f64(),
            ),
        ]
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
