//! The parts of a process spec that describe a container and its networks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::spec::reference::Reference;

/// A container that containerd runs. Its command, environment, volumes and limits are in the process spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerSpec {
    /// Its id in containerd.
    pub(crate) id: String,
    pub(crate) socket: PathBuf,
    /// The agent's directory of leases and image records.
    pub(crate) state: PathBuf,
    /// Whether Docker's rules apply to its command, user, volumes and signals, or those of the Mesos containerizer.
    pub(crate) is_docker: bool,
    pub(crate) is_executor: bool,
    pub(crate) pull: PullSpec,
    pub(crate) entrypoint: Option<String>,
    /// See `CommandInfo.arguments_replace_cmd`.
    pub(crate) replaces_cmd: bool,
    /// Replaces the image's user.
    pub(crate) user: Option<String>,
    /// Whether the user of the process spec, who is one of the host, replaces the image's.
    pub(crate) runs_as_host_user: bool,
    /// The user of the task's process spec. A check or a session with another one has asked for it.
    pub(crate) task_user: Option<String>,
    pub(crate) groups: Vec<String>,
    pub(crate) working_dir: Option<PathBuf>,
    pub(crate) sandbox_directory: PathBuf,
    /// The directory of Docker's named volumes.
    pub(crate) named_volumes: PathBuf,
    /// The mount points of volumes that have no name, and end with the container.
    pub(crate) anonymous_volumes: Vec<PathBuf>,
    /// Those of named volumes that are not filled from the image.
    pub(crate) empty_volumes: Vec<PathBuf>,
    /// The operator's variables, as `NAME=VALUE`. Those of the image replace them.
    pub(crate) default_environment: Vec<String>,
    pub(crate) hostname: Option<String>,
    pub(crate) extra_hosts: Vec<(String, IpAddr)>,
    pub(crate) dns: Dns,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) stop_signal: Option<i32>,
    pub(crate) has_init: bool,
    /// Mount points and their options.
    pub(crate) tmpfs: BTreeMap<PathBuf, Vec<String>>,
    pub(crate) shm_bytes: u64,
    /// Soft and hard limits by their names in C.
    pub(crate) rlimits: BTreeMap<String, (u64, u64)>,
    pub(crate) sysctls: BTreeMap<String, String>,
    pub(crate) tuning: Tuning,
    pub(crate) confinement: Confinement,
    pub(crate) gpus: Option<GpuSpec>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PullSpec {
    pub(crate) image: Reference,
    pub(crate) is_forced: bool,
    pub(crate) timeout: Duration,
    /// The task's credentials, which precede those in its sandbox.
    pub(crate) task_auth: Option<Auth>,
    /// The agent's credentials, which come last.
    pub(crate) agent_auth: Option<Auth>,
}

/// Cgroup settings from Docker parameters. They can only lower the limits of the agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tuning {
    pub(crate) cpuset: Option<String>,
    pub(crate) cpu_quota_micros: Option<u64>,
    pub(crate) pids_max: Option<u64>,
    /// Memory plus swap.
    pub(crate) memory_swap_bytes: Option<u64>,
    pub(crate) swappiness: Option<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Confinement {
    pub(crate) is_privileged: bool,
    /// Names without `CAP_`.
    pub(crate) bounding: BTreeSet<String>,
    /// Capabilities that the process has even if it is not root's.
    pub(crate) ambient: BTreeSet<String>,
    pub(crate) seccomp: Seccomp,
    pub(crate) apparmor: Option<String>,
    pub(crate) no_new_privileges: bool,
    pub(crate) is_read_only: bool,
    pub(crate) has_host_pids: bool,
    pub(crate) has_host_uts: bool,
    pub(crate) ipc: Ipc,
    pub(crate) devices: Vec<Device>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Seccomp {
    #[default]
    Default,
    Unconfined,
    Profile(PathBuf),
}

/// The owner of the IPC namespace and of `/dev/shm`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ipc {
    #[default]
    Private,
    Host,
    /// The executor with this container id.
    Group(String),
}

/// A device node, or a directory of them. The field names are those of CDI.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Device {
    pub(crate) path: PathBuf,
    pub(crate) host_path: Option<PathBuf>,
    pub(crate) permissions: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GpuSpec {
    pub(crate) count: usize,
    pub(crate) kind: String,
    pub(crate) spec_dirs: Vec<PathBuf>,
    /// See `ContainerSettings::gpu_devices`.
    pub(crate) candidates: Vec<String>,
}

/// Resolver settings, as in CNI results.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Dns {
    pub(crate) nameservers: Vec<String>,
    pub(crate) domain: Option<String>,
    pub(crate) search: Vec<String>,
    pub(crate) options: Vec<String>,
}

/// A network namespace. Without attachments it has only a loopback device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NetworkSpec {
    /// The container id of the executor, which the members of a task group have in common.
    pub(crate) id: String,
    pub(crate) state: PathBuf,
    pub(crate) config_dir: Option<PathBuf>,
    pub(crate) plugins_dir: String,
    pub(crate) bridge_subnet: String,
    pub(crate) attachments: Vec<Attachment>,
    pub(crate) default_dns: Dns,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attachment {
    pub(crate) name: String,
    pub(crate) ports: Vec<PortMapping>,
    pub(crate) requested_ips: Vec<IpAddr>,
    /// The `NetworkInfo`, which plugins such as Calico read.
    pub(crate) info: Value,
}

/// The field names are those of CNI's `portMappings`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PortMapping {
    pub(crate) host_port: u16,
    pub(crate) container_port: u16,
    pub(crate) protocol: String,
    #[serde(rename = "hostIP", skip_serializing_if = "Option::is_none")]
    pub(crate) host_ip: Option<IpAddr>,
}

/// An attachment with the addresses that it got.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attached {
    pub(crate) attachment: Attachment,
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) dns: Dns,
}

/// An entry of Docker's file, and the CRI's `AuthConfig`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, prost::Message)]
#[prost(skip_debug)]
#[serde(default)]
pub(crate) struct Auth {
    #[prost(string, tag = "1")]
    pub(crate) username: String,
    #[prost(string, tag = "2")]
    pub(crate) password: String,
    #[prost(string, tag = "3")]
    pub(crate) auth: String,
    #[prost(string, tag = "4")]
    #[serde(skip)]
    pub(crate) server_address: String,
    #[prost(string, tag = "5")]
    #[serde(rename = "identitytoken")]
    pub(crate) identity_token: String,
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Auth").finish_non_exhaustive()
    }
}
