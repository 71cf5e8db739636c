//! The privileges that a container asks for, and those that the operator allows.

use std::collections::BTreeSet;

use proto::v1::linux_info::IpcMode;
use proto::v1::r_limit_info::r_limit;
use proto::v1::{CapabilityInfo, LinuxInfo};

use super::Request;
use super::parameters::Parameters;
use crate::containers::oci::capabilities;
use crate::spec::container::{Confinement, ContainerSpec, Ipc, Seccomp};

impl Request<'_> {
    fn linux(&self) -> LinuxInfo {
        self.info.linux_info.clone().unwrap_or_default()
    }

    /// Sets what Docker parameters may then override.
    pub(super) fn read_linux_info(&self, container: &mut ContainerSpec) -> Result<(), String> {
        let (linux, confinement) = (self.linux(), &mut container.confinement);
        confinement.is_privileged = self.docker().is_some_and(|docker| docker.privileged());
        confinement.has_host_pids = linux.share_pid_namespace();
        let parent = self.parent.map(|parent| parent.linux_info.clone().unwrap_or_default());
        let (ipc, shm_megabytes) = match (linux.ipc_mode(), parent) {
            (IpcMode::Private, _) | (IpcMode::Unknown, None) => (Ipc::Private, linux.shm_size),
            (_, Some(parent)) if parent.ipc_mode() != IpcMode::ShareParent => {
                (Ipc::Group(self.run.into()), parent.shm_size)
            }
            _ => (Ipc::Host, None),
        };
        if linux.shm_size.is_some() && ipc != Ipc::Private {
            return Err("'linux_info.shm_size' needs 'ipc_mode' PRIVATE".into());
        }
        confinement.ipc = ipc;
        container.shm_bytes = shm_megabytes
            .filter(|size| *size > 0)
            .map_or(container.shm_bytes, |size| u64::from(size) << 20);
        for limit in self.info.rlimit_info.iter().flat_map(|info| &info.rlimits) {
            let values = match (limit.soft, limit.hard) {
                (None, None) => (u64::MAX, u64::MAX),
                (Some(soft), Some(hard)) => (soft, hard),
                _ => return Err("'rlimit_info': expected both 'soft' and 'hard', or neither".into()),
            };
            set_rlimit(
                container,
                limit.r#type().as_str_name().trim_start_matches("RLMT_"),
                values,
            )?;
        }
        Ok(())
    }

    pub(super) fn confine(
        &self,
        confinement: &mut Confinement,
        parameters: &Parameters,
        is_restricted: bool,
    ) -> Result<(), String> {
        confinement.no_new_privileges |= self.tasks.no_new_privileges;
        confinement.seccomp = self.seccomp(parameters)?;
        self.set_capabilities(confinement, parameters, is_restricted)?;
        if confinement.is_privileged && self.tasks.bounding_capabilities.is_some() {
            return Err("'privileged' exceeds this agent's --bounding_capabilities".into());
        }
        let loosened = [
            (confinement.is_privileged, "'privileged'"),
            (confinement.seccomp == Seccomp::Unconfined, "turning off seccomp"),
            (confinement.has_host_pids, "the host's PID namespace"),
            (confinement.has_host_uts, "the host's UTS namespace"),
            (confinement.ipc == Ipc::Host, "the host's IPC namespace"),
            (!confinement.devices.is_empty(), "the parameter 'device'"),
        ];
        match loosened.iter().find(|(is_requested, _)| *is_requested) {
            Some((_, what)) if !self.settings.allow_privileged_containers => Err(format!(
                "{what} is not allowed: this agent has --allow_privileged_containers=false"
            )),
            _ => Ok(()),
        }
    }

    fn seccomp(&self, parameters: &Parameters) -> Result<Seccomp, String> {
        let (settings, info) = (self.settings, self.linux().seccomp.unwrap_or_default());
        let name = match (info.unconfined() || parameters.is_unconfined, &info.profile_name) {
            (true, Some(_)) => {
                return Err("'linux_info.seccomp': expected 'profile_name' or 'unconfined', not both".into());
            }
            (true, None) => return Ok(Seccomp::Unconfined),
            (false, name) => name.as_ref().or(settings.seccomp_profile_name.as_ref()),
        };
        match (name, &settings.seccomp_config_dir) {
            (None, _) => Ok(Seccomp::Default),
            (Some(name), Some(directory)) if !name.split('/').any(|part| matches!(part, "" | "..")) => {
                Ok(Seccomp::Profile(directory.join(name)))
            }
            (Some(name), _) => Err(format!(
                "the seccomp profile '{name}' is not in this agent's --seccomp_config_dir"
            )),
        }
    }

    fn set_capabilities(
        &self,
        confinement: &mut Confinement,
        parameters: &Parameters,
        is_restricted: bool,
    ) -> Result<(), String> {
        let (linux, operator) = (self.linux(), &self.tasks);
        let default = if is_restricted {
            capabilities::restricted()
        } else {
            capabilities::default()
        };
        let allowed = match &operator.bounding_capabilities {
            Some(allowed) => names(allowed),
            None if self.settings.allow_privileged_containers => capabilities::all(),
            None => &capabilities::default() | &operator.effective_capabilities.as_ref().map(names).unwrap_or_default(),
        };
        #[allow(deprecated)]
        let effective = match (&linux.capability_info, &linux.effective_capabilities) {
            (Some(_), Some(_)) => {
                return Err("Only one of 'capability_info' or 'effective_capabilities' is allowed".into());
            }
            (old, new) => old.as_ref().or(new.as_ref()),
        };
        let effective = effective.or(operator
            .effective_capabilities
            .as_ref()
            .filter(|_| self.docker().is_none()));
        let mut bounding = linux
            .bounding_capabilities
            .as_ref()
            .or(effective)
            .map_or_else(|| &default & &allowed, names);
        let (added, dropped) = (&parameters.added_capabilities, &parameters.dropped_capabilities);
        if added.contains(capabilities::ALL) {
            bounding = &capabilities::all() - dropped;
        } else {
            bounding.retain(|name| !dropped.contains(name) && !dropped.contains(capabilities::ALL));
            bounding.extend(added.iter().cloned());
        }
        if let Some(name) = bounding.difference(&allowed).next() {
            return Err(format!(
                "the capability {name} is not allowed on this agent; see --bounding_capabilities"
            ));
        }
        confinement.ambient = effective.map(names).unwrap_or_default();
        if let Some(name) = confinement.ambient.difference(&bounding).next() {
            return Err(format!("capability {name} is not among the bounding capabilities"));
        }
        confinement.bounding = if confinement.is_privileged {
            capabilities::all()
        } else {
            bounding
        };
        Ok(())
    }
}

fn names(info: &CapabilityInfo) -> BTreeSet<String> {
    info.capabilities()
        .map(|capability| capability.as_str_name().to_owned())
        .collect()
}

pub(super) fn set_rlimit(container: &mut ContainerSpec, name: &str, (soft, hard): (u64, u64)) -> Result<(), String> {
    let upper = name.to_ascii_uppercase();
    r_limit::Type::from_str_name(&format!("RLMT_{upper}")).ok_or_else(|| format!("unknown resource limit '{name}'"))?;
    if soft > hard {
        return Err(format!("the soft limit of '{name}' exceeds its hard limit"));
    }
    container.rlimits.insert(format!("RLIMIT_{upper}"), (soft, hard));
    Ok(())
}
