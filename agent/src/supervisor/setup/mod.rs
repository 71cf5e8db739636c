//! Settings that the launcher applies to itself before it becomes the task: namespaces, rlimits, user and privileges.
//!
//! Source: Mesos `src/slave/containerizer/mesos/launch.cpp`.

mod privileges;

use std::fs::{self, File};
use std::path::Path;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::resource::{Resource, setrlimit};
use proto::v1::r_limit_info::r_limit::Type as RlimitType;

use crate::containers::ipc;
use crate::spec::{Rlimit, Setup, Volume, VolumeSource};
use crate::user::Identity;

impl Setup {
    pub(super) fn needs_launcher(&self) -> bool {
        !self.rlimits.is_empty() || self.capabilities.is_some()
    }

    /// Creates the namespaces, or enters those of the process `join`.
    pub(super) fn enter_namespaces(&self, join: Option<i32>) -> Result<(), String> {
        let wanted = [
            (self.hostname.is_some(), "uts", CloneFlags::CLONE_NEWUTS),
            (
                self.has_private_ipc || self.group_ipc.is_some(),
                "ipc",
                CloneFlags::CLONE_NEWIPC,
            ),
        ];
        for (_, name, flag) in wanted.into_iter().filter(|(is_wanted, ..)| *is_wanted) {
            let shared = self
                .group_ipc
                .as_ref()
                .filter(|_| name == "ipc")
                .map(|lease| lease.join(ipc::NAMESPACE));
            let entered = match join.map(|pid| format!("/proc/{pid}/ns/{name}").into()).or(shared) {
                Some(path) => File::open(path).and_then(|file| Ok(setns(file, flag)?)),
                None => unshare(flag).map_err(Into::into),
            };
            entered.map_err(|error| format!("cannot enter the container's {name} namespace: {error}"))?;
        }
        match self.hostname.as_ref().filter(|_| join.is_none()) {
            Some(name) => fs::write("/proc/sys/kernel/hostname", name)
                .map_err(|error| format!("cannot set the hostname '{name}': {error}")),
            None => Ok(()),
        }
    }

    /// Files to mount, with their content, so that the container's hostname resolves.
    pub(super) fn hostname_files(&self) -> Result<Vec<(Volume, Vec<u8>)>, String> {
        let Some(name) = &self.hostname else {
            return Ok(Vec::new());
        };
        let mut hosts = fs::read("/etc/hosts").map_err(|error| format!("cannot read /etc/hosts: {error}"))?;
        hosts.extend(format!("\n127.0.0.1 {name}\n").bytes());
        let files = [
            ("/etc/hosts", hosts),
            ("/etc/hostname", format!("{name}\n").into_bytes()),
        ];
        let in_memory = |(path, content): (&str, Vec<u8>)| {
            let volume = Volume {
                container_path: path.into(),
                source: VolumeSource::Secret {
                    bytes: content.len(),
                    mode: 0o444,
                },
                is_read_only: true,
            };
            (volume, content)
        };
        Ok(files
            .into_iter()
            .filter(|(path, _)| Path::new(path).exists())
            .map(in_memory)
            .collect())
    }

    /// The last step before `exec`. Limits come first, because raising a hard limit takes privileges.
    pub(super) fn drop_privileges(
        &self,
        identity: Option<&Identity>,
        groups: &[nix::unistd::Gid],
    ) -> Result<(), String> {
        self.rlimits.iter().try_for_each(Rlimit::apply)?;
        privileges::assume(identity, groups, self.capabilities)?;
        self.forbid_new_privileges()
    }

    /// Applies to the calling thread, and to what that starts.
    pub(super) fn forbid_new_privileges(&self) -> Result<(), String> {
        if self.no_new_privileges {
            nix::sys::prctl::set_no_new_privs().map_err(|error| format!("cannot set no_new_privs: {error}"))?;
        }
        Ok(())
    }
}

impl Rlimit {
    fn apply(&self) -> Result<(), String> {
        let kind = RlimitType::try_from(self.kind).unwrap_or(RlimitType::Unknown);
        let resource = match kind {
            RlimitType::Unknown => return Err("an rlimit has an unknown type".into()),
            RlimitType::RlmtAs => Resource::RLIMIT_AS,
            RlimitType::RlmtCore => Resource::RLIMIT_CORE,
            RlimitType::RlmtCpu => Resource::RLIMIT_CPU,
            RlimitType::RlmtData => Resource::RLIMIT_DATA,
            RlimitType::RlmtFsize => Resource::RLIMIT_FSIZE,
            RlimitType::RlmtLocks => Resource::RLIMIT_LOCKS,
            RlimitType::RlmtMemlock => Resource::RLIMIT_MEMLOCK,
            RlimitType::RlmtMsgqueue => Resource::RLIMIT_MSGQUEUE,
            RlimitType::RlmtNice => Resource::RLIMIT_NICE,
            RlimitType::RlmtNofile => Resource::RLIMIT_NOFILE,
            RlimitType::RlmtNproc => Resource::RLIMIT_NPROC,
            RlimitType::RlmtRss => Resource::RLIMIT_RSS,
            RlimitType::RlmtRtprio => Resource::RLIMIT_RTPRIO,
            RlimitType::RlmtRttime => Resource::RLIMIT_RTTIME,
            RlimitType::RlmtSigpending => Resource::RLIMIT_SIGPENDING,
            RlimitType::RlmtStack => Resource::RLIMIT_STACK,
        };
        setrlimit(resource, self.soft, self.hard)
            .map_err(|error| format!("Failed to set {} limit: {error}", kind.as_str_name()))
    }
}

/// Closes the descriptors that the agent inherited from its parent, so that tasks do not inherit them too. Those that
/// this process opens are close-on-exec.
pub(super) fn close_inherited_descriptors() -> std::io::Result<()> {
    for entry in fs::read_dir("/proc/self/fdinfo")? {
        let entry = entry?;
        let inherited = || {
            let number = entry
                .file_name()
                .to_str()?
                .parse::<i32>()
                .ok()
                .filter(|number| *number > 2)?;
            let info = fs::read_to_string(entry.path()).ok()?;
            let flags = info.lines().find_map(|line| line.strip_prefix("flags:"))?;
            (i32::from_str_radix(flags.trim(), 8).ok()? & nix::libc::O_CLOEXEC == 0).then_some(number)
        };
        inherited().map(nix::unistd::close).transpose()?;
    }
    Ok(())
}
