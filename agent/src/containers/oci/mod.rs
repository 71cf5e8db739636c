//! The configuration of a container, with Docker's defaults. Source: the OCI runtime specification, `config-linux.md`.

pub(crate) mod capabilities;
pub(super) mod command;
mod devices;
mod seccomp;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::{Value, json};

use self::devices::Devices;
use super::gpus::Edits;
use super::images::ImageConfig;
use super::lease::Lease;
use super::users::User;
use super::{cannot, ipc, network};
use crate::spec::container::{ContainerSpec, Ipc};
use crate::spec::{CPU_PERIOD_MICROS, CgroupSpec, PROCESS_PATH, ProcessSpec};

const MASKED_PATHS: &str = "/proc/acpi /proc/asound /proc/interrupts /proc/kcore /proc/keys /proc/latency_stats \
    /proc/sched_debug /proc/scsi /proc/timer_list /proc/timer_stats /sys/devices/virtual/powercap /sys/firmware";
const READ_ONLY_PATHS: &str = "/proc/bus /proc/fs /proc/irq /proc/sys /proc/sysrq-trigger";

/// Statically linked programs of the host for the parameter `init`, and their path in the container.
const INIT_PROGRAMS: [&str; 3] = ["docker-init", "tini-static", "catatonit"];
const INIT: &str = "/dev/init";

/// Docker sets these in a network namespace, so that any user may listen on port 80 and ping.
const NETWORK_SYSCTLS: [(&str, &str); 2] = [
    ("net.ipv4.ip_unprivileged_port_start", "0"),
    ("net.ipv4.ping_group_range", "0 2147483647"),
];

#[derive(Clone, Debug, Serialize)]
pub(super) struct Mount {
    pub(super) destination: PathBuf,
    r#type: String,
    source: String,
    options: Vec<String>,
}

impl Mount {
    fn new(kind: &str, destination: impl Into<PathBuf>, options: &str) -> Mount {
        Mount {
            destination: destination.into(),
            r#type: kind.into(),
            source: kind.into(),
            options: options.split_terminator(',').map(str::to_owned).collect(),
        }
    }

    /// Later mounts of the host propagate into it, as for tasks without containerd.
    pub(super) fn bind(source: &Path, destination: impl Into<PathBuf>, is_read_only: bool) -> Mount {
        let options = match is_read_only {
            true if kernel_is_at_least("5.12") => "rbind,ro,rro",
            true => "rbind,ro",
            false => "rbind",
        };
        Mount {
            source: source.display().to_string(),
            ..Mount::new("bind", destination, options)
        }
    }
}

/// The inputs of a configuration.
pub(super) struct Configuration<'a> {
    pub(super) spec: &'a ProcessSpec,
    pub(super) container: &'a ContainerSpec,
    pub(super) cgroup: &'a CgroupSpec,
    pub(super) image: &'a ImageConfig,
    pub(super) user: User,
    pub(super) hostname: String,
    pub(super) volumes: Vec<Mount>,
    pub(super) gpus: Vec<Edits>,
    pub(super) group_ipc: Option<&'a Lease>,
    pub(super) available_capabilities: u64,
}

impl Configuration<'_> {
    pub(super) fn build(&self) -> Result<Value, String> {
        let confinement = &self.container.confinement;
        let requested = confinement
            .devices
            .iter()
            .chain(self.gpus.iter().flat_map(|edits| &edits.device_nodes));
        let devices = Devices::find(requested, confinement.is_privileged)?;
        let unless_privileged = |paths: &'static str| {
            paths
                .split(' ')
                .filter(|_| !confinement.is_privileged)
                .collect::<Vec<_>>()
        };
        let mut hooks: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for hook in self.gpus.iter().flat_map(|edits| &edits.hooks) {
            hooks.entry(&hook.hook_name).or_default().push(hook);
        }
        let (_, cgroup) = split_cgroup(&self.cgroup.path)?;
        Ok(json!({
            "ociVersion": "1.0.2",
            "root": {"path": "rootfs", "readonly": confinement.is_read_only},
            "hostname": (!confinement.has_host_uts).then_some(&self.hostname),
            "process": self.process()?,
            "mounts": self.mounts()?,
            "hooks": hooks,
            "linux": {
                "namespaces": self.namespaces(),
                "cgroupsPath": Path::new("/").join(cgroup),
                "resources": self.resources(&devices),
                "devices": Vec::from_iter(devices.nodes.values()),
                "sysctl": self.sysctls(),
                "seccomp": seccomp::filter(confinement)?,
                "maskedPaths": unless_privileged(MASKED_PATHS),
                "readonlyPaths": unless_privileged(READ_ONLY_PATHS),
            },
        }))
    }

    fn process(&self) -> Result<Value, String> {
        let container = self.container;
        let mut arguments = command::arguments(self.spec, container, self.image)?;
        if container.has_init {
            arguments.splice(..0, [INIT.into(), "--".into()]);
        }
        let base = [format!("PATH={PROCESS_PATH}"), format!("HOSTNAME={}", self.hostname)];
        let defaults = base
            .iter()
            .chain(&container.default_environment)
            .chain(&self.image.env)
            .chain(self.gpus.iter().flat_map(|edits| &edits.env));
        let directory = match &container.working_dir {
            Some(directory) => directory.clone(),
            None if self.image.working_dir.is_empty() && !container.is_docker => container.sandbox_directory.clone(),
            None => Path::new("/").join(&self.image.working_dir),
        };
        let mut user = self.user.clone();
        user.additional_gids
            .extend(self.gpus.iter().flat_map(|edits| &edits.additional_gids));
        let rlimits = container
            .rlimits
            .iter()
            .map(|(name, (soft, hard))| json!({"type": name, "soft": soft, "hard": hard}));
        Ok(json!({
            "args": arguments,
            "env": command::environment(defaults.map(String::as_str), self.spec),
            "cwd": directory,
            "user": user,
            "capabilities": capabilities::sets(&container.confinement, self.available_capabilities),
            "noNewPrivileges": container.confinement.no_new_privileges,
            "apparmorProfile": container.confinement.apparmor,
            "rlimits": Vec::from_iter(rlimits),
            // Otherwise it would inherit the protection of containerd.
            "oomScoreAdj": self.cgroup.oom_score_adj.unwrap_or(0).max(own_oom_score()),
        }))
    }

    fn mounts(&self) -> Result<Vec<Mount>, String> {
        let container = self.container;
        let inert =
            |kind: &str, path: &Path, options: &str| Mount::new(kind, path, &format!("nosuid,nodev,noexec,{options}"));
        let (shm, access) = (
            Path::new("/dev/shm"),
            if container.confinement.is_privileged {
                "rw"
            } else {
                "ro"
            },
        );
        let mut mounts = vec![
            inert("proc", "/proc".as_ref(), ""),
            inert("sysfs", "/sys".as_ref(), access),
            inert("cgroup", "/sys/fs/cgroup".as_ref(), access),
            inert("mqueue", "/dev/mqueue".as_ref(), ""),
            Mount::new("tmpfs", "/dev", "nosuid,strictatime,mode=755,size=65536k"),
            Mount::new(
                "devpts",
                "/dev/pts",
                "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5",
            ),
            match self.group_ipc {
                Some(group) => Mount::bind(&group.path(ipc::SHM), shm, false),
                None if container.confinement.ipc == Ipc::Host => Mount::bind(shm, shm, false),
                None => inert("tmpfs", shm, &format!("mode=1777,size={}", container.shm_bytes)),
            },
        ];
        // A volume at /dev or /sys replaces the mounts below it, too.
        mounts.retain(|own| {
            !self
                .volumes
                .iter()
                .any(|volume| own.destination.starts_with(&volume.destination))
        });
        if container.has_init {
            mounts.push(Mount::bind(&find_init()?, INIT, true));
        }
        mounts.extend(self.gpus.iter().flat_map(|edits| &edits.mounts).map(|mount| Mount {
            destination: mount.container_path.clone(),
            r#type: mount.r#type.clone().unwrap_or_default(),
            source: mount.host_path.display().to_string(),
            options: mount.options.clone(),
        }));
        mounts.extend(self.volumes.iter().cloned());
        mounts.extend(
            container
                .tmpfs
                .iter()
                .map(|(path, options)| inert("tmpfs", path, &options.join(","))),
        );
        // Parents sort before their children, and the last mount at a path replaces the others.
        let sorted: BTreeMap<_, _> = mounts
            .into_iter()
            .map(|mount| (mount.destination.clone(), mount))
            .collect();
        Ok(sorted.into_values().collect())
    }

    fn namespaces(&self) -> Vec<Value> {
        let confinement = &self.container.confinement;
        let all = [
            ("mount", true, None),
            ("pid", !confinement.has_host_pids, None),
            ("uts", !confinement.has_host_uts, None),
            (
                "ipc",
                confinement.ipc != Ipc::Host,
                self.group_ipc.map(|group| group.path(ipc::NAMESPACE)),
            ),
            (
                "network",
                self.spec.network.is_some(),
                self.spec.network.as_ref().map(network::path),
            ),
            ("cgroup", self.cgroup.v1_paths.is_empty(), None),
        ];
        all.iter()
            .filter(|(_, is_own, _)| *is_own)
            .map(|(kind, _, path)| json!({"type": kind, "path": path}))
            .collect()
    }

    /// The supervisor has set the agent's limits already.
    fn resources(&self, devices: &Devices) -> Value {
        let (tuning, cgroup) = (&self.container.tuning, self.cgroup);
        let lower = |own: Option<u64>, agent: Option<u64>| own.map(|own| own.min(agent.unwrap_or(own)));
        let quota = lower(tuning.cpu_quota_micros, cgroup.cpu_max_micros);
        let swap = tuning.memory_swap_bytes.filter(|_| !cgroup.limits_swap);
        json!({
            "devices": devices.rules,
            "cpu": {"cpus": tuning.cpuset, "quota": quota, "period": quota.and(Some(CPU_PERIOD_MICROS))},
            "memory": {"limit": swap.and(cgroup.memory_bytes), "swap": swap, "swappiness": tuning.swappiness},
            "pids": lower(tuning.pids_max, cgroup.pids_max).map(|limit| json!({"limit": limit})),
        })
    }

    fn sysctls(&self) -> BTreeMap<&str, &str> {
        let applies =
            |name: &str| self.spec.network.is_some() && Path::new("/proc/sys").join(name.replace('.', "/")).exists();
        let own = self
            .container
            .sysctls
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        NETWORK_SYSCTLS
            .into_iter()
            .filter(|(name, _)| applies(name))
            .chain(own)
            .collect()
    }
}

/// The mount point of a cgroup's hierarchy, and its path in there. The cgroup itself need not exist.
pub(super) fn split_cgroup(path: &Path) -> Result<(&Path, &Path), String> {
    let mut existing = path
        .ancestors()
        .filter_map(|above| Some((above, above.metadata().ok()?.dev())))
        .peekable();
    let device = existing.peek().map(|(_, device)| *device);
    let mount = existing
        .take_while(|(_, other)| Some(*other) == device)
        .last()
        .map_or(path, |(mount, _)| mount);
    Ok((
        mount,
        path.strip_prefix(mount)
            .map_err(cannot("find the hierarchy of", path))?,
    ))
}

/// Going below it may need `CAP_SYS_RESOURCE`. A negative score counts as 0.
fn own_oom_score() -> u16 {
    std::fs::read_to_string("/proc/self/oom_score_adj")
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(0)
}

fn find_init() -> Result<PathBuf, String> {
    let directories = PROCESS_PATH.split(':').chain(["/usr/libexec/docker"]);
    let mut candidates = directories.flat_map(|directory| INIT_PROGRAMS.map(|name| Path::new(directory).join(name)));
    candidates.find(|path| path.is_file()).ok_or_else(|| {
        format!(
            "Docker parameter 'init': this host has none of {}",
            INIT_PROGRAMS.join(", ")
        )
    })
}

fn kernel_is_at_least(version: &str) -> bool {
    let numbers = |text: &str| {
        text.split(['.', '-'])
            .map_while(|part| part.parse().ok())
            .collect::<Vec<u32>>()
    };
    std::fs::read_to_string("/proc/sys/kernel/osrelease").is_ok_and(|own| numbers(own.trim()) >= numbers(version))
}
