//! What a process may use: the resources of its tasks, or their limits where they have any, which may be infinite.

use proto::v1::{Resource, TaskInfo};

use super::{Book, Effect, Executor, ExecutorKind};
use crate::resources::{memory_megabytes, scalar_total};
use crate::spec::{CPU_PERIOD_MICROS, CPU_WEIGHT_PER_CPU, CgroupSpec};

/// Range of `cpu.weight`.
const CPU_WEIGHT_MIN_MAX: (f64, f64) = (1.0, 10_000.0);

/// The kernel takes no smaller `cpu.max`.
const CPU_MAX_MICROS_MIN: f64 = 1_000.0;

/// `pids.max` for each task: a fork bomb must not take the host with it.
const PIDS_MAX: u64 = 32_768;

/// The kernel takes no larger `pids.max`.
const KERNEL_PIDS_MAX: u64 = 1 << 22;

/// Mesos sets no lower memory limit, whatever a task requests.
const MEMORY_BYTES_MIN: u64 = 32 << 20;

impl Book {
    /// The control group of a task that the agent runs itself.
    pub(super) fn task_cgroup(&self, process: &str, run: &Executor, task: &TaskInfo) -> Option<CgroupSpec> {
        if !shares_cgroups(run) {
            return self.cgroup(run, process, &[], &[task]);
        }
        // A member still has a group of its own, to be killed and measured separately.
        let parent = self.executor_cgroup(run)?;
        Some(CgroupSpec {
            path: parent.path.join(process),
            v1_paths: parent.v1_paths.iter().map(|path| path.join(process)).collect(),
            parent: Some(Box::new(parent)),
            ..CgroupSpec::default()
        })
    }

    /// The control group of an executor with the tasks it has now.
    pub(super) fn executor_cgroup(&self, run: &Executor) -> Option<CgroupSpec> {
        let live = run.tasks.values().filter(|entry| !entry.is_terminal());
        let tasks: Vec<&TaskInfo> = live.map(|entry| &entry.info).collect();
        self.cgroup(run, &run.container_id, &run.info.resources, &tasks)
    }

    /// Lets the limits of an executor follow its tasks. Until a custom one has subscribed, its group may not exist.
    pub(super) fn resize_executor(&mut self, framework: &str, executor: &str) {
        let run = self
            .frameworks
            .get(framework)
            .and_then(|known| known.executors.get(executor));
        // Without tasks it may have no resources at all, which would lift its limits.
        let run = run.filter(|run| {
            ((run.kind == ExecutorKind::Custom && run.is_subscribed) || shares_cgroups(run)) && !run.all_terminal()
        });
        let limits = run.and_then(|run| self.executor_cgroup(run));
        self.effects.extend(limits.map(Effect::Resize));
    }

    fn cgroup(&self, run: &Executor, process: &str, own: &[Resource], tasks: &[&TaskInfo]) -> Option<CgroupSpec> {
        let has_containers = self.has_containers(run);
        let for_containers = self.groups.containers.as_ref().filter(|_| has_containers);
        let root = self.groups.limits.as_ref().or(for_containers)?;
        let settings = &self.config.tasks;
        let total_limit = |name| -> f64 {
            let of_tasks = tasks
                .iter()
                .filter_map(|task| limit(task, name).or_else(|| amount(&task.resources, name)));
            of_tasks.chain(amount(own, name)).sum()
        };
        let is_capped = settings.cgroups_enable_cfs || tasks.iter().any(|task| limit(task, "cpus").is_some());
        let cpu_max = Some(total_limit("cpus")).filter(|cpus| is_capped && cpus.is_finite() && *cpus > 0.0);
        let is_cpu_only =
            !root.v1_paths.is_empty() && settings.cgroups_v1_cpu && !self.config.cgroups_v1 && !has_containers;
        let megabytes = if is_cpu_only { f64::INFINITY } else { total_limit("mem") };
        let memory_bytes = megabytes.is_finite().then_some((megabytes * 1024.0 * 1024.0) as u64);
        let allocated = |name| amount(tasks.iter().flat_map(|task| &task.resources).chain(own), name);
        let cpus = allocated("cpus");
        let bursts = tasks
            .iter()
            .any(|task| limit(task, "mem") > amount(&task.resources, "mem"));
        let (min, max) = CPU_WEIGHT_MIN_MAX;
        Some(CgroupSpec {
            path: root.path.join(process),
            v1_paths: root.v1_paths.iter().map(|root| root.join(process)).collect(),
            memory_bytes: memory_bytes
                .filter(|bytes| *bytes > 0)
                .map(|bytes| bytes.max(MEMORY_BYTES_MIN)),
            cpu_weight: cpus.map(|cpus| (cpus * CPU_WEIGHT_PER_CPU as f64).clamp(min, max) as u64),
            cpu_max_micros: cpu_max
                .map(|cpus| (cpus * CPU_PERIOD_MICROS as f64).round().max(CPU_MAX_MICROS_MIN) as u64),
            limits_swap: settings.cgroups_limit_swap,
            parent: None,
            pids_max: Some((PIDS_MAX * tasks.len().max(1) as u64).min(KERNEL_PIDS_MAX)),
            oom_score_adj: allocated("mem").filter(|_| bursts).and_then(oom_score_adj),
        })
    }
}

/// Masters make sure that the tasks of an executor agree on `share_cgroups`.
pub(super) fn shares_cgroups(run: &Executor) -> bool {
    let setting = |task: &TaskInfo| task.container.as_ref()?.linux_info.as_ref()?.share_cgroups;
    let mut live = run.tasks.values().filter(|entry| !entry.is_terminal());
    run.kind == ExecutorKind::Default && live.all(|entry| setting(&entry.info) != Some(false))
}

/// When the host runs out of memory, this ranks a process above its allocation before any that is within its own.
/// Apache Mesos and Kubernetes use the same formula.
fn oom_score_adj(allocated_megabytes: f64) -> Option<u16> {
    Some((1000.0 - 1000.0 * allocated_megabytes / memory_megabytes()?) as u16)
}

fn amount<'a>(resources: impl IntoIterator<Item = &'a Resource>, name: &str) -> Option<f64> {
    scalar_total(&resources.into_iter().collect::<Vec<_>>(), name)
}

fn limit(task: &TaskInfo, name: &str) -> Option<f64> {
    task.limits.get(name).map(|limit| limit.value)
}
