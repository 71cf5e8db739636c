//! Keeps the tasks of a framework apart from those of others, if the masters ask for that.

use std::path::{Path, PathBuf};

use authorization::process_user;
use enrollment::{ISOLATION_LABEL, RESTRICTED};
use proto::v1::linux_info::IpcMode;
use proto::v1::{ContainerInfo, FrameworkInfo, Resource, TaskInfo};

use super::{Book, Executor, ExecutorKind, ExecutorState};
use crate::containers::ipc;
use crate::containers::request::{is_docker, mesos_image};
use crate::resources::disk_root;
use crate::spec::{Privacy, Setup, Tenant, names};

/// The masters append their label, so one that the framework has given itself does not count.
pub(super) fn tenant_of(framework: &FrameworkInfo) -> Tenant {
    let mut labels = framework.labels.iter().flat_map(|it| &it.labels);
    let label = labels.rfind(|it| it.key == ISOLATION_LABEL);
    Tenant {
        principal: framework.principal().to_owned(),
        is_isolated: label.is_some(),
        is_restricted: label.is_some_and(|it| it.value() == RESTRICTED),
    }
}

fn shares_host_ipc(container: Option<&ContainerInfo>) -> bool {
    let linux = container.and_then(|it| it.linux_info.as_ref());
    linux.is_some_and(|it| it.ipc_mode() == IpcMode::ShareParent)
}

impl Book {
    /// Why this agent cannot hide tasks from each other.
    pub(crate) fn lack_of_isolation(&self) -> Option<&str> {
        match (self.is_root, self.config.switch_user) {
            (false, _) => Some("the agent does not run as root"),
            (true, false) => Some("the agent runs all tasks as root, because of --switch_user=false"),
            (true, true) => self.groups.no_namespaces.as_deref(),
        }
    }

    /// Completes the setup of a task's process, or without a task of the executor's. `directory` is that of its supervisor.
    pub(super) fn isolate(
        &self,
        setup: &mut Setup,
        (framework, run, task): (&FrameworkInfo, &Executor, Option<&TaskInfo>),
        directory: &Path,
    ) {
        let (container, command) = task.map_or((&run.info.container, &run.info.command), |it| {
            (&it.container, &it.command)
        });
        let (container, user) = (container.as_ref(), command.as_ref().and_then(|it| it.user.as_deref()));
        let has_image = container.is_some_and(|it| is_docker(it) || mesos_image(it).is_some());
        // It could otherwise run a setuid file that its containers have left, or mount its own `/etc/sudoers`.
        setup.no_new_privileges |= setup.tenant.is_restricted && !has_image;
        let is_root = process_user(user.unwrap_or(&framework.user)) == "root";
        if !setup.tenant.is_isolated || is_root || self.lack_of_isolation().is_some() {
            return;
        }
        let framework_id = framework.id.as_ref().map_or("", |it| &it.value);
        let sandbox = self
            .layout
            .sandbox(&run.agent_id, framework_id, run.id(), &run.container_id);
        let resources = run
            .info
            .resources
            .iter()
            .chain(task.iter().flat_map(|it| &it.resources));
        let own = Vec::from_iter(self.volumes_among(resources).chain([sandbox]));
        let disks = self.info.resources.iter().filter_map(disk_root);
        let mut privacy = Privacy {
            hidden: self.layout.of_all_frameworks(disks),
            closed: match setup.tenant.is_restricted && has_image {
                true => own.iter().filter_map(|it| self.closable_parent(it)).collect(),
                false => Vec::new(),
            },
            gets_more: task.is_none(),
            temporary: Some(directory.join(names::LAYER).join(ipc::TEMPORARY)),
            own,
        };
        if !self.uses_containerd(container) {
            let shares_pids = container.and_then(|it| it.linux_info.as_ref()?.share_pid_namespace);
            setup.has_private_pids |= !has_image && shares_pids != Some(true);
            if run.kind != ExecutorKind::Default {
                setup.has_private_ipc = !shares_host_ipc(container);
            } else if !setup.has_private_ipc && !shares_host_ipc(run.info.container.as_ref()) {
                let lease = self.group_lease(run);
                (privacy.temporary, setup.group_ipc) = (Some(lease.join(ipc::TEMPORARY)), Some(lease));
            }
        }
        setup.privacy = Some(privacy);
    }

    pub(super) fn group_lease(&self, run: &Executor) -> PathBuf {
        self.layout.containers().join(ipc::LEASES).join(&run.container_id)
    }

    fn volumes_among<'a>(&self, resources: impl Iterator<Item = &'a Resource>) -> impl Iterator<Item = PathBuf> {
        resources.filter_map(|it| self.layout.volume(it))
    }

    /// A task that was started without isolation reaches its directories through those of the host, which have to stay open.
    fn closable_parent(&self, path: &Path) -> Option<PathBuf> {
        let parent = path.parent()?;
        let runs = self
            .frameworks
            .iter()
            .flat_map(|(id, it)| it.executors.values().map(move |run| (id, run)));
        let mut earlier = runs.filter(|(_, run)| !run.is_isolated && run.state != ExecutorState::Terminated);
        let is_needed = earlier.any(|(id, run)| {
            let resources = run
                .tasks
                .values()
                .flat_map(|it| &it.info.resources)
                .chain(&run.info.resources);
            let sandbox = self.layout.sandbox(&run.agent_id, id, run.id(), &run.container_id);
            self.volumes_among(resources)
                .chain([sandbox])
                .any(|it| it.starts_with(parent))
        });
        (!is_needed).then(|| parent.to_owned())
    }
}
