//! What a launch asks for beyond its own sandbox. A framework that may not run as root needs a grant for each such privilege.
//!
//! The text of a privilege is what `mesoraft identities update --grant` takes. Docker's parameters are judged by a list of
//! harmless ones, because an Apache Mesos agent passes any parameter to `docker run`.

use std::collections::BTreeSet;

use proto::v1::capability_info::Capability;
use proto::v1::container_info::{DockerInfo, Type};
use proto::v1::linux_info::IpcMode;
use proto::v1::{CommandInfo, ContainerInfo, ExecutorInfo, Resource, TaskInfo, Volume, mount_propagation, volume};

/// Reads the tasks and sandboxes of all frameworks through the API.
pub const SANDBOXES: &str = "sandboxes";
/// Precedes the principal that has created a persistent volume.
pub const VOLUMES: &str = "volumes:";

const KINDS: &str = "path:PATH[:ro], device:PATH, port:NUMBER, capability:NAME, privileged, unconfined, seccomp:PROFILE, \
    host_pid, host_ipc, host_uts, rlimit:NICE, rlimit:RTPRIO, parameter:KEY, volume_driver:NAME, volumes:PRINCIPAL, \
    sandboxes or znode:PATH";
const BYTES_MAX: usize = 1024;

/// Docker's defaults without `MKNOD`, whose device files outlast the container, and `NET_RAW`, which reads the host's traffic.
const HARMLESS_CAPABILITIES: &str =
    "CHOWN DAC_OVERRIDE FOWNER FSETID KILL SETGID SETUID SETPCAP NET_BIND_SERVICE SYS_CHROOT AUDIT_WRITE SETFCAP";

const HARMLESS_PARAMETERS: &str = "add-host cap-drop cpu-period cpu-quota cpu-shares cpus cpuset-cpus dns dns-opt dns-option \
    dns-search entrypoint env expose group-add health-cmd health-interval health-retries health-start-period health-timeout \
    hostname init interactive ip ip6 label log-opt memory-reservation memory-swap memory-swappiness no-healthcheck pids-limit \
    read-only restart rm shm-size stop-signal stop-timeout sysctl tmpfs tty user workdir";

/// A task or an executor.
#[derive(Clone, Copy, Debug, Default)]
pub struct Launched<'a> {
    /// Its container.
    pub container: Option<&'a ContainerInfo>,
    /// Its command.
    pub command: Option<&'a CommandInfo>,
    /// Its own resources.
    pub resources: &'a [Resource],
    /// It belongs to a task group, so its parent is an executor and not the host.
    pub is_member: bool,
}

impl<'a> Launched<'a> {
    /// Of a task.
    pub fn task(task: &'a TaskInfo, is_member: bool) -> Self {
        Launched {
            container: task.container.as_ref(),
            command: task.command.as_ref(),
            resources: &task.resources,
            is_member,
        }
    }

    /// Of an executor.
    pub fn executor(executor: &'a ExecutorInfo) -> Self {
        Launched {
            container: executor.container.as_ref(),
            command: executor.command.as_ref(),
            resources: &executor.resources,
            is_member: false,
        }
    }
}

/// The privileges that an executor and its tasks ask for. They include the creator of every persistent volume.
pub fn privileges_of(launched: &[Launched<'_>]) -> BTreeSet<String> {
    let mut needs = Needs {
        resources: launched.iter().flat_map(|it| it.resources).collect(),
        found: BTreeSet::new(),
    };
    for part in launched {
        let persistent = part
            .resources
            .iter()
            .filter_map(|it| it.disk.as_ref()?.persistence.as_ref());
        for principal in persistent.filter_map(|it| it.principal.as_deref()) {
            needs.add(format!("{VOLUMES}{principal}"));
        }
        for uri in part.command.iter().flat_map(|it| &it.uris) {
            needs.upwards(uri.output_file());
        }
        if let Some(container) = part.container {
            needs.container(container, part.is_member);
        }
    }
    needs.found
}

/// Whether `grant` allows `privilege`. It does not extend to the paths below its own, which could be links that a task has made.
pub fn covers_privilege(grant: &str, privilege: &str) -> bool {
    grant == privilege || (grant.starts_with("path:") && privilege.strip_suffix(":ro") == Some(grant))
}

/// A grant as an operator has typed it, in the form of the privilege. Errors: no launch could ask for it.
pub fn parse_grant(text: &str) -> Result<String, String> {
    let (kind, value) = text.trim().split_once(':').unwrap_or((text.trim(), ""));
    let grant = match (kind, value) {
        ("privileged" | "unconfined" | "host_pid" | "host_ipc" | "host_uts" | SANDBOXES, "") => Some(kind.to_owned()),
        (_, "") => None,
        ("path", _) if value.starts_with('/') || leads_upwards(value) => Some(match value.strip_suffix(":ro") {
            Some(path) => format!("path:{}:ro", normal(path)),
            None => format!("path:{}", normal(value.strip_suffix(":rw").unwrap_or(value))),
        }),
        ("device" | "znode", _) if value.starts_with('/') => Some(format!("{kind}:{}", normal(value))),
        ("port", _) => value.parse::<u32>().ok().map(|port| format!("port:{port}")),
        ("capability", _) => Some(format!("capability:{}", capability_name(value))),
        ("rlimit", _) => limit_privilege(value),
        ("seccomp" | "parameter" | "volume_driver" | "volumes", _) => Some(format!("{kind}:{value}")),
        _ => None,
    };
    let grant = grant.filter(|it| it.len() <= BYTES_MAX);
    grant.ok_or_else(|| format!("expected {KINDS}, with absolute paths and at most {BYTES_MAX} bytes"))
}

struct Needs<'a> {
    resources: Vec<&'a Resource>,
    found: BTreeSet<String>,
}

impl Needs<'_> {
    /// Commas separate the values of `--grant`.
    fn add(&mut self, privilege: impl AsRef<str>) {
        let escaped = privilege.as_ref().replace('%', "%25").replace(',', "%2C");
        self.found.insert(escaped);
    }

    fn add_if(&mut self, is_requested: bool, privilege: &str) {
        if is_requested {
            self.add(privilege);
        }
    }

    /// Our agent rejects such a path, but Apache's follows it out of the sandbox.
    fn upwards(&mut self, path: &str) {
        if leads_upwards(path) {
            self.path(path, false);
        }
    }

    fn path(&mut self, path: &str, is_read_only: bool) {
        // A name that ends in `:ro` must not pass for a read-only mount of another.
        let path = normal(path).replace(':', "%3A");
        self.add(format!("path:{path}{}", if is_read_only { ":ro" } else { "" }));
    }

    fn port(&mut self, port: u32) {
        let allocated = self.resources.iter().filter(|it| it.name == "ports");
        let mut ranges = allocated.flat_map(|it| &it.ranges).flat_map(|it| &it.range);
        if !ranges.any(|it| (it.begin..=it.end).contains(&port.into())) {
            self.add(format!("port:{port}"));
        }
    }

    /// Without an image, a capability applies to the host's files and processes.
    fn capability(&mut self, name: &str, has_image: bool) {
        if !(has_image && HARMLESS_CAPABILITIES.split(' ').any(|it| it == name)) {
            self.add(format!("capability:{name}"));
        }
    }

    fn container(&mut self, container: &ContainerInfo, is_member: bool) {
        let docker = container.docker.as_ref().filter(|_| container.r#type() == Type::Docker);
        let has_image = docker.is_some() || container.mesos.as_ref().is_some_and(|it| it.image.is_some());
        container.volumes.iter().for_each(|it| self.volume(it, docker));
        for network in container.network_infos.iter().filter(|it| it.name.is_some()) {
            match docker {
                // It checks its own port mappings against the task's resources.
                Some(_) => self.parameter("network", network.name()),
                None => network.port_mappings.iter().for_each(|it| self.port(it.host_port)),
            }
        }
        for limit in container.rlimit_info.iter().flat_map(|it| &it.rlimits) {
            let name = limit.r#type().as_str_name().trim_start_matches("RLMT_");
            self.found.extend(limit_privilege(name));
        }
        if let Some(linux) = &container.linux_info {
            let sets = [
                &linux.capability_info,
                &linux.effective_capabilities,
                &linux.bounding_capabilities,
            ];
            for number in sets.into_iter().flatten().flat_map(|it| &it.capabilities) {
                let capability = Capability::try_from(*number).unwrap_or(Capability::Unknown);
                self.capability(capability.as_str_name(), has_image);
            }
            self.add_if(linux.share_pid_namespace(), "host_pid");
            self.add_if(linux.ipc_mode() == IpcMode::ShareParent && !is_member, "host_ipc");
            let seccomp = linux.seccomp.clone().unwrap_or_default();
            self.add_if(seccomp.unconfined(), "unconfined");
            seccomp
                .profile_name
                .iter()
                .for_each(|it| self.add(format!("seccomp:{it}")));
        }
        if let Some(docker) = docker {
            self.add_if(docker.privileged(), "privileged");
            // `docker run` would take it for an option.
            self.add_if(docker.image.starts_with('-'), "privileged");
            self.driver(docker.volume_driver.as_deref().unwrap_or_default());
            docker
                .parameters
                .iter()
                .for_each(|it| self.parameter(&it.key, &it.value));
        }
    }

    fn driver(&mut self, name: &str) {
        if !matches!(name, "" | "local") {
            self.add(format!("volume_driver:{name}"));
        }
    }

    fn volume(&mut self, volume: &Volume, docker: Option<&DockerInfo>) {
        let (source, is_read_only) = (
            volume.source.clone().unwrap_or_default(),
            volume.mode() == volume::Mode::Ro,
        );
        let paths = [
            volume.host_path.as_ref(),
            source.host_path.as_ref().map(|it| &it.path),
            source.sandbox_path.as_ref().map(|it| &it.path),
            source.docker_volume.as_ref().map(|it| &it.name),
        ];
        for path in paths.into_iter().flatten() {
            if path.starts_with('/') || leads_upwards(path) {
                self.path(path, is_read_only);
            }
        }
        self.upwards(&volume.container_path);
        // Apache's agent joins the parts with colons for `docker run -v`.
        let mut parts = paths.into_iter().flatten().chain([&volume.container_path]);
        self.add_if(docker.is_some() && parts.any(|it| it.contains(':')), "parameter:volume");
        let propagation = source.host_path.as_ref().and_then(|it| it.mount_propagation);
        let is_shared = propagation.is_some_and(|it| it.mode() == mount_propagation::Mode::Bidirectional);
        self.add_if(is_shared, "privileged");
        if let Some(named) = &source.docker_volume {
            // The local driver's options mount any path. The Mesos containerizer has a default driver of its own.
            let has_options = named.driver_options.as_ref().is_some_and(|it| !it.parameter.is_empty());
            match named.driver() {
                "" | "local" if has_options || docker.is_none() => self.add("volume_driver:local"),
                driver => self.driver(driver),
            }
        }
        if let Some(csi) = &source.csi_volume {
            self.add(format!("volume_driver:{}", csi.plugin_name));
        }
    }

    fn parameter(&mut self, key: &str, value: &str) {
        let is_off = matches!(value.to_ascii_lowercase().as_str(), "false" | "f" | "0");
        let parts = Vec::from_iter(value.split(':'));
        match (key, value) {
            _ if HARMLESS_PARAMETERS.split(' ').any(|it| it == key) => {}
            ("privileged" | "oom-kill-disable", _) if is_off => {}
            ("privileged", _) => self.add(key),
            ("pid" | "ipc" | "uts", "host") => self.add(format!("host_{key}")),
            ("ipc", "private" | "shareable" | "none") | ("runtime", "runc") => {}
            ("log-driver", "json-file" | "local" | "none") => {}
            ("net" | "network", _) if !value.contains("container:") => {}
            ("cap-add", _) => self.capability(&capability_name(value), true),
            ("device", _) if value.starts_with('/') => self.add(format!("device:{}", normal(parts[0]))),
            ("ulimit", _) => self.found.extend(value.split('=').next().and_then(limit_privilege)),
            ("volume-driver", _) => self.driver(value),
            ("volume", _) if parts.len() == 1 || !value.starts_with(['/', '.']) => {}
            ("volume", _) if value.starts_with('/') => {
                let options = Vec::from_iter(parts[2..].iter().flat_map(|it| it.split(',')));
                self.path(parts[0], options.contains(&"ro") && !options.contains(&"rw"));
                self.add_if(options.iter().any(|it| it.ends_with("shared")), "privileged");
            }
            ("publish", _) if let Some(Ok(port)) = parts.iter().nth_back(1).map(|it| it.parse()) => self.port(port),
            ("security-opt", _) => match value.split_once(['=', ':']).unwrap_or((value, "")) {
                ("no-new-privileges", _) => {}
                ("seccomp" | "apparmor", "unconfined") | ("label", "disable") => self.add("unconfined"),
                _ => self.add("parameter:security-opt"),
            },
            _ => self.add(format!("parameter:{key}")),
        }
    }
}

/// These limits let a process starve all others.
fn limit_privilege(name: &str) -> Option<String> {
    let name = name.to_ascii_uppercase();
    matches!(&*name, "NICE" | "RTPRIO").then(|| format!("rlimit:{name}"))
}

fn capability_name(text: &str) -> String {
    text.to_ascii_uppercase().trim_start_matches("CAP_").to_owned()
}

fn leads_upwards(path: &str) -> bool {
    path.split('/').any(|part| part == "..")
}

/// Without repeated and trailing slashes.
fn normal(path: &str) -> String {
    let parts: std::path::PathBuf = std::path::Path::new(path).components().collect();
    parts.display().to_string()
}

#[cfg(test)]
mod tests;
