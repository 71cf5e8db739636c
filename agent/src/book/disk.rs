//! Disk quotas: which directories count against which allocation, and the end of a container that exceeds one.
//!
//! Source: the `disk/du` isolator of Mesos. An executor's sandbox has one quota, and each persistent volume its own.

use std::collections::HashMap;
use std::path::PathBuf;

use proto::v1::resource::disk_info::source::Type as SourceType;
use proto::v1::task_status::Reason;
use proto::v1::{DiskStatistics, Resource, TaskState};

use super::model::Verdict;
use super::{Book, Effect, Executor, ExecutorState};
use crate::resources::scalar_total;
use crate::spec::names;

const MEGABYTE: f64 = 1024.0 * 1024.0;

#[derive(Debug, Default)]
pub(super) struct DiskState {
    /// The age at which sandboxes were last removed.
    pub(super) sandbox_age_max: Option<std::time::Duration>,
    /// The latest measurements, by container id.
    pub(super) usage: HashMap<String, Vec<DiskStatistics>>,
    /// The last state of each process that is being killed for its disk usage.
    pub(super) exceeded: HashMap<String, Verdict>,
}

/// Directories that share an allocation.
#[derive(Debug)]
pub(crate) struct DiskQuota {
    /// The first is the sandbox or the volume.
    pub(crate) directories: Vec<PathBuf>,
    framework: String,
    executor: String,
    container: String,
    resources: Vec<Resource>,
}

impl Book {
    pub(crate) fn disk_quotas(&self) -> Vec<DiskQuota> {
        let mut quotas = Vec::new();
        for (framework, known) in &self.frameworks {
            for run in known
                .executors
                .values()
                .filter(|run| run.state != ExecutorState::Terminated)
            {
                let live = run.tasks.values().filter(|entry| !entry.is_terminal());
                let all = live.flat_map(|entry| &entry.info.resources).chain(&run.info.resources);
                let mut add = |directories, resources| {
                    quotas.push(DiskQuota {
                        directories,
                        framework: framework.clone(),
                        executor: run.id().to_owned(),
                        container: run.container_id.clone(),
                        resources,
                    });
                };
                let mut ephemeral = Vec::new();
                for resource in all.filter(|resource| resource.name == "disk").cloned() {
                    match self.layout.volume(&resource) {
                        Some(volume) => add(vec![volume], vec![resource]),
                        None => ephemeral.push(resource),
                    }
                }
                let sandbox = self
                    .layout
                    .sandbox(&run.agent_id, framework, run.id(), &run.container_id);
                let layers = self
                    .processes_of(run)
                    .map(|(_, directory)| directory.join(names::LAYER));
                add([sandbox].into_iter().chain(layers).collect(), ephemeral);
            }
        }
        quotas
    }

    /// Takes the bytes used of each quota.
    pub(crate) fn disk_measured(&mut self, usage: Vec<(DiskQuota, u64)>) {
        let used: HashMap<_, _> = usage
            .iter()
            .map(|(quota, bytes)| (&quota.directories[0], *bytes))
            .collect();
        self.disk.usage.clear();
        self.disk
            .exceeded
            .retain(|process, _| self.processes.contains_key(process));
        let limit = |quota: &DiskQuota| scalar_total(&quota.resources.iter().collect::<Vec<_>>(), "disk");
        let former: HashMap<_, _> = usage
            .iter()
            .map(|(quota, _)| (&quota.directories[0], limit(quota)))
            .collect();
        for quota in self.disk_quotas() {
            let Some(&bytes) = used.get(&quota.directories[0]) else {
                continue;
            };
            let disk = quota
                .resources
                .first()
                .and_then(|it| it.disk.clone())
                .unwrap_or_default();
            // The file system itself limits a MOUNT disk.
            let is_mount = disk.source.as_ref().is_some_and(|it| it.r#type() == SourceType::Mount);
            let limit_bytes = limit(&quota).map(|megabytes| (megabytes * MEGABYTE) as u64);
            self.disk
                .usage
                .entry(quota.container.clone())
                .or_default()
                .push(DiskStatistics {
                    source: disk.source,
                    persistence: disk.persistence,
                    limit_bytes,
                    used_bytes: Some(bytes),
                });
            // Tasks may have come or gone during the measurement.
            let limits = limit(&quota).zip(former[&quota.directories[0]]);
            if let Some(allowed) = limits.map(|(present, former)| present.max(former))
                && bytes as f64 > allowed * MEGABYTE
                && self.config.tasks.enforce_container_disk_quota
                && !is_mount
            {
                let text = format!("Disk usage ({}KB) exceeds quota ({allowed}MB)", bytes >> 10);
                self.quota_exceeded(quota, &text);
            }
        }
    }

    fn quota_exceeded(&mut self, quota: DiskQuota, text: &str) {
        tracing::warn!(
            framework_id = quota.framework,
            executor_id = quota.executor,
            "killing a container: {text}"
        );
        let run = &self.frameworks[&quota.framework].executors[&quota.executor];
        let verdict = Verdict {
            limitation: quota.resources,
            ..Verdict::agent(TaskState::TaskFailed, Reason::ContainerLimitationDisk, text)
        };
        for (process, directory) in self.processes_of(run).collect::<Vec<_>>() {
            self.disk.exceeded.insert(process, verdict.clone());
            self.effects.push(Effect::Kill { directory, grace_ms: 0 });
        }
    }

    /// The name and directory of each live process of an executor.
    fn processes_of(&self, run: &Executor) -> impl Iterator<Item = (String, PathBuf)> {
        let members = run.tasks.values().filter_map(|entry| entry.process.as_ref());
        let members = members.filter(|process| **process != run.container_id);
        members
            .chain([&run.container_id])
            .filter_map(|process| Some((process.clone(), self.directory_of(process)?)))
    }
}
