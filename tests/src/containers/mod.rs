//! A host with stock containerd, runc, CNI plugins and registries, and a cluster that runs containers on it.

mod host;
mod registry;
mod stage;

pub use self::host::{CNI_PLUGINS, Host, IP, SOCKET};
pub use self::registry::{PASSWORD, Registry, USER};
pub use self::stage::{Stage, docker_task, ports, resources, shell_task};
