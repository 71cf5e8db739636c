//! Translates `hostname`, `rlimit_info` and `linux_info` for processes that the agent's own launcher starts.
//!
//! A setting that cannot be applied fails the task if it is a security restriction. Otherwise it yields a warning,
//! because an Apache Mesos agent without the corresponding isolator runs such a task too.

use std::path::Path;

use nix::sys::resource::RLIM_INFINITY;
use proto::v1::capability_info::Capability;
use proto::v1::linux_info::IpcMode;
use proto::v1::r_limit_info::RLimit;
use proto::v1::{CapabilityInfo, ContainerInfo, FrameworkInfo, LinuxInfo, TaskInfo};

use super::isolation::tenant_of;
use super::{Book, Executor};
use crate::TaskSettings;
use crate::containers::ipc;
use crate::containers::oci::capabilities::mask_for_image_dir;
use crate::containers::request::mesos_image;
use crate::spec::{Capabilities, Rlimit, Setup, Volume, VolumeSource};

/// The protocol adds this to the kernel's number of a capability.
const CAPABILITY_BASE: i32 = Capability::Chown as i32;

/// The kernel's limit.
const HOSTNAME_BYTES_MAX: usize = 64;

impl Book {
    /// The setup of a task's process, or without a task of the executor's. `directory` is that of its supervisor.
    ///
    /// Errors: a message for the task's status.
    pub(super) fn setup(
        &self,
        framework: &FrameworkInfo,
        run: &Executor,
        task: Option<&TaskInfo>,
        directory: &Path,
    ) -> Result<Setup, String> {
        let tenant = tenant_of(framework);
        let mut setup = self.requested_setup(run, task, tenant.is_restricted)?;
        setup.tenant = tenant;
        self.isolate(&mut setup, (framework, run, task), directory);
        Ok(setup)
    }

    fn requested_setup(&self, run: &Executor, task: Option<&TaskInfo>, is_restricted: bool) -> Result<Setup, String> {
        if self.uses_containerd(task.map_or(&run.info.container, |task| &task.container).as_ref()) {
            return Ok(Setup::default());
        }
        let (container, parent) = match task {
            Some(task) => (task.container.as_ref(), run.info.container.as_ref()),
            None => (run.info.container.as_ref(), None),
        };
        let none = ContainerInfo::default();
        let mut setup = translate(
            container.unwrap_or(&none),
            parent.unwrap_or(&none),
            &self.config.tasks,
            self.is_root,
        )
        .map_err(|error| format!("Failed to launch container: {error}"))?;
        if self.is_root && container.is_some_and(|it| mesos_image(it).is_some() && !names_capabilities(it)) {
            let Capabilities { effective, bounding } = setup.capabilities.unwrap_or(Capabilities {
                effective: 0,
                bounding: u64::MAX,
            });
            let bounding = bounding & (effective | mask_for_image_dir(is_restricted));
            setup.capabilities = Some(Capabilities { effective, bounding });
        }
        let outer = parent
            .and_then(|it| it.linux_info.as_ref())
            .filter(|it| it.ipc_mode() == IpcMode::Private);
        if let Some(outer) = outer.filter(|_| self.is_root && !setup.has_private_ipc) {
            setup.group_ipc = Some(self.group_lease(run));
            setup.shm_bytes = shm_bytes(outer, &self.config.tasks);
        }
        for warning in &setup.warnings {
            tracing::warn!(executor_id = run.id(), "{warning}");
        }
        Ok(setup)
    }
}

fn translate(
    container: &ContainerInfo,
    parent: &ContainerInfo,
    settings: &TaskSettings,
    is_root: bool,
) -> Result<Setup, String> {
    let linux = container.linux_info.clone().unwrap_or_default();
    if linux.seccomp.as_ref().is_some_and(|it| it.profile_name.is_some()) {
        return Err("'linux_info.seccomp.profile_name' is supported only for containers that containerd runs".into());
    }
    let has_private_ipc = linux.ipc_mode() == IpcMode::Private;
    let hostname = container.hostname.as_ref().or(parent.hostname.as_ref());
    let hostname = hostname.filter(|name| !name.is_empty());
    let is_valid = |name: &&String| name.len() <= HOSTNAME_BYTES_MAX && name.bytes().all(|it| it.is_ascii_graphic());
    let has_image = container.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some());
    let has_private_pids = is_root && (has_image || linux.share_pid_namespace == Some(false));
    let parent_ipc = parent.linux_info.as_ref().map(LinuxInfo::ipc_mode);

    let mut capabilities = capabilities(&linux, settings)?;
    // Otherwise a framework that may run only as an ordinary user could give itself root's privileges.
    let mut is_grant_denied = false;
    if let Some(sets) = capabilities
        .as_mut()
        .filter(|_| !settings.grants_capabilities && settings.bounding_capabilities.is_none())
    {
        let default = settings
            .effective_capabilities
            .as_ref()
            .map_or(Ok(0), |set| mask_within(set, set))?;
        is_grant_denied = sets.effective & !default != 0;
        sets.effective &= default;
    }
    let ignored = [
        (
            is_grant_denied,
            "'linux_info.effective_capabilities' only restricts a task without --isolation=linux/capabilities",
        ),
        (
            hostname.is_some() && !is_root,
            "'hostname' needs an agent that runs as root",
        ),
        (
            hostname.is_some_and(|name| !is_valid(&name)),
            "'hostname' must be at most 64 printable characters",
        ),
        (
            (has_private_ipc || parent_ipc == Some(IpcMode::Private)) && !is_root,
            "'linux_info.ipc_mode' needs an agent that runs as root",
        ),
        (
            linux.shm_size.is_some() && !has_private_ipc,
            "'linux_info.shm_size' needs 'ipc_mode' PRIVATE",
        ),
        (
            linux.share_pid_namespace == Some(has_private_pids),
            "'linux_info.share_pid_namespace' needs an agent that runs as root, and no image from --image_dir",
        ),
    ];
    let rlimits = container.rlimit_info.iter().flat_map(|info| &info.rlimits);
    Ok(Setup {
        rlimits: rlimits.map(rlimit).collect::<Result<_, _>>()?,
        capabilities,
        no_new_privileges: settings.no_new_privileges,
        hostname: hostname.filter(|name| is_root && is_valid(name)).cloned(),
        has_private_ipc: has_private_ipc && is_root,
        shm_bytes: shm_bytes(&linux, settings),
        has_private_pids: has_private_pids && !has_image,
        searches_working_directory: true,
        warnings: ignored
            .iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, reason)| format!("{}{reason}", super::ignored::PREFIX))
            .collect(),
        ..Setup::default()
    })
}

pub(super) fn names_capabilities(container: &ContainerInfo) -> bool {
    container.linux_info.as_ref().is_some_and(|it| {
        it.capability_info.is_some() || it.effective_capabilities.is_some() || it.bounding_capabilities.is_some()
    })
}

fn shm_bytes(linux: &LinuxInfo, settings: &TaskSettings) -> Option<u64> {
    linux
        .shm_size
        .map(|megabytes| u64::from(megabytes) << 20)
        .or(settings.default_container_shm_size)
}

/// The `/dev/shm` of the task group or the host, if the container needs a mount for it. As in Mesos, a member without
/// `ipc_mode` shares only the group's namespace, unless it must not see the host's.
pub(super) fn shared_memory(container: Option<&ContainerInfo>, setup: &Setup, has_image: bool) -> Option<Volume> {
    const SHM: &str = "/dev/shm";
    let mode = container.and_then(|it| it.linux_info.as_ref()).map(LinuxInfo::ipc_mode);
    let is_shared = mode == Some(IpcMode::ShareParent) || (setup.privacy.is_some() && setup.group_ipc.is_some());
    let path = setup
        .group_ipc
        .as_ref()
        .map(|lease| lease.join(ipc::SHM))
        .or_else(|| has_image.then(|| SHM.into()))?;
    is_shared.then(|| Volume {
        container_path: SHM.into(),
        source: VolumeSource::Host { path },
        is_read_only: false,
    })
}

fn rlimit(limit: &RLimit) -> Result<Rlimit, String> {
    let kind = limit.r#type();
    let (soft, hard) = match (limit.soft, limit.hard) {
        (None, None) => (RLIM_INFINITY, RLIM_INFINITY),
        (Some(soft), Some(hard)) if soft <= hard => (soft, hard),
        _ => {
            return Err(format!(
                "rlimit {}: expected 'soft' <= 'hard', or neither",
                kind.as_str_name()
            ));
        }
    };
    Ok(Rlimit {
        kind: kind as i32,
        soft,
        hard,
    })
}

/// Source: the `linux/capabilities` isolator of Mesos.
fn capabilities(linux: &LinuxInfo, settings: &TaskSettings) -> Result<Option<Capabilities>, String> {
    #[allow(deprecated)]
    let requested = match (&linux.capability_info, &linux.effective_capabilities) {
        (Some(_), Some(_)) => return Err("Only one of 'capability_info' or 'effective_capabilities' is allowed".into()),
        (former, present) => former.as_ref().or(present.as_ref()),
    };
    let effective = requested.or(settings.effective_capabilities.as_ref());
    let allowed = settings.bounding_capabilities.as_ref();
    let Some(bounding) = linux.bounding_capabilities.as_ref().or(allowed).or(effective) else {
        return Ok(None);
    };
    Ok(Some(Capabilities {
        bounding: mask_within(bounding, allowed.unwrap_or(bounding))?,
        effective: effective.map_or(Ok(0), |effective| mask_within(effective, bounding))?,
    }))
}

fn mask_within(set: &CapabilityInfo, bounding: &CapabilityInfo) -> Result<u64, String> {
    set.capabilities
        .iter()
        .try_fold(0, |mask, number| match Capability::try_from(*number) {
            Ok(Capability::Unknown) | Err(_) => Err("a capability is unknown".to_owned()),
            Ok(_) if bounding.capabilities.contains(number) => Ok(mask | 1 << (number - CAPABILITY_BASE)),
            Ok(other) => Err(format!(
                "capability {} is not among the bounding capabilities",
                other.as_str_name()
            )),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_are_granted_only_if_the_operator_allows_it() {
        let requested = CapabilityInfo {
            capabilities: vec![Capability::Setuid as i32],
        };
        let container = ContainerInfo {
            linux_info: Some(LinuxInfo {
                effective_capabilities: Some(requested),
                ..Default::default()
            }),
            ..Default::default()
        };
        for (grants_capabilities, effective, warnings) in [(false, 0, 1), (true, 0x80, 0)] {
            let settings = TaskSettings {
                grants_capabilities,
                ..Default::default()
            };
            let setup = translate(&container, &ContainerInfo::default(), &settings, true).unwrap();
            assert_eq!(
                setup.capabilities,
                Some(Capabilities {
                    effective,
                    bounding: 0x80
                })
            );
            assert_eq!(setup.warnings.len(), warnings);
        }
    }
}
