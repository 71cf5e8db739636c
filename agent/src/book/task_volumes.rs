//! Persistent volumes of a custom executor's tasks. They are linked into the executor's sandbox while the task lives.

use std::collections::BTreeMap;
use std::path::PathBuf;

use proto::v1::task_status::Reason;
use proto::v1::{ExecutorInfo, Resource, TaskInfo, volume};

use super::{Book, Effect, Executor, ExecutorKind, ExecutorState, volumes};

/// The links that an executor's sandbox should have, and no longer have: name and volume.
#[derive(Debug)]
pub(crate) struct VolumeLinks {
    pub(crate) sandbox: PathBuf,
    pub(crate) wanted: Vec<(String, PathBuf)>,
    pub(crate) stale: Vec<(String, PathBuf)>,
    /// Those that keep their owner.
    pub(crate) in_use: Vec<PathBuf>,
    /// Those that the executor or its running tasks have.
    pub(crate) kept: Vec<PathBuf>,
    /// The directory of the executor's supervisor.
    pub(crate) process: PathBuf,
    framework: String,
    executor: String,
    container: String,
}

/// Why a task's volume cannot reach its executor: it would take a mount in a container that may already run.
pub(super) fn unsupported(executor: &ExecutorInfo, tasks: &[TaskInfo]) -> Option<String> {
    let has_image = executor.container.as_ref().is_some_and(|container| {
        container.docker.is_some() || container.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some())
    });
    let problem = |resource: &Resource| {
        let disk = resource.disk.as_ref()?;
        let id = &disk.persistence.as_ref()?.id;
        let is_executors = executor.resources.iter().any(|own| own.disk == resource.disk);
        let mount = disk.volume.as_ref()?;
        let needs_mount = has_image || mount.mode() == volume::Mode::Ro || mount.container_path.starts_with('/');
        (!is_executors && needs_mount).then(|| {
            format!(
                "persistent volume '{id}' must be a resource of the executor if it is read-only, its path is absolute, or the \
                 executor has an image"
            )
        })
    };
    tasks.iter().flat_map(|task| &task.resources).find_map(problem)
}

impl Book {
    /// The shared volumes of this executor and its tasks that other executors are using.
    pub(super) fn volumes_in_use(&self, run: &Executor) -> Vec<PathBuf> {
        let shared = |run: &Executor| {
            let live = run.tasks.values().filter(|entry| !entry.is_terminal());
            let resources = live.flat_map(|entry| &entry.info.resources).chain(&run.info.resources);
            Vec::from_iter(
                resources
                    .filter(|it| it.shared.is_some())
                    .filter_map(|it| self.layout.volume(it)),
            )
        };
        let runs = self.frameworks.values().flat_map(|known| known.executors.values());
        let others = runs.filter(|it| it.container_id != run.container_id && it.state != ExecutorState::Terminated);
        let mut volumes = shared(run);
        volumes.retain(|volume| {
            others
                .clone()
                .any(|other| other.has_started() && shared(other).contains(volume))
        });
        volumes
    }

    /// Lets the links follow the tasks. Until the executor has subscribed, its sandbox may not be ready.
    pub(super) fn link_task_volumes(&mut self, framework: &str, executor: &str) {
        let run = self
            .frameworks
            .get(framework)
            .and_then(|known| known.executors.get(executor));
        let Some(run) = run.filter(|run| run.kind == ExecutorKind::Custom && run.is_subscribed) else {
            return;
        };
        let own: BTreeMap<_, _> = volumes::persistent(&run.info.resources, &self.layout)
            .into_iter()
            .collect();
        let (mut wanted, mut used, mut stale) = (Vec::new(), Vec::new(), Vec::new());
        for entry in run.tasks.values() {
            let links = volumes::persistent(&entry.info.resources, &self.layout).into_iter();
            let list = match (entry.is_terminal(), entry.delivered) {
                (true, _) => &mut stale,
                (false, true) => &mut used,
                (false, false) => &mut wanted,
            };
            list.extend(links.filter(|(name, volume)| own.get(name) != Some(volume)));
        }
        stale.retain(|link| !used.contains(link));
        if wanted.is_empty() && stale.is_empty() {
            return;
        }
        self.effects.push(Effect::LinkVolumes(VolumeLinks {
            sandbox: self
                .layout
                .sandbox(&run.agent_id, framework, executor, &run.container_id),
            wanted,
            stale,
            in_use: self.volumes_in_use(run),
            kept: used.into_iter().chain(own).map(|(_, volume)| volume).collect(),
            process: self.layout.process(framework, &run.container_id, &run.container_id),
            framework: framework.to_owned(),
            executor: executor.to_owned(),
            container: run.container_id.clone(),
        }));
    }

    /// As in Mesos, the executor is killed: its task would write to the sandbox instead of the volume.
    pub(crate) fn linking_failed(&mut self, links: &VolumeLinks, text: &str) {
        self.fail_executor(&links.framework, &links.executor, Reason::ContainerUpdateFailed, text);
        self.shutdown_timed_out(&links.framework, &links.container);
    }
}
