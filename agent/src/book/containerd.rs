//! Which containers containerd runs, and the parts of their process specs and status updates that differ.

use std::path::Path;

use proto::v1::network_info::{IpAddress, PortMapping, Protocol};
use proto::v1::{ContainerInfo, DurationInfo, NetworkInfo, TaskInfo};

use super::volumes::{self, Sandboxes, Volumes};
use super::{Book, Executor, ExecutorKind, ignored};
use crate::containers::request::{self, Request, is_docker, mesos_image};
use crate::spec::ProcessSpec;
use crate::spec::container::Attached;

/// Checks what of a container does not depend on an agent's flags or host. Returns a sentence for each setting that has no
/// effect.
///
/// Errors: why a task with this container fails.
pub fn check_container(info: &ContainerInfo) -> Result<Vec<String>, String> {
    let sandboxes = Sandboxes {
        own: "/sandbox".into(),
        parent: Some("/parent".into()),
        persistent: Vec::new(),
        has_many_users: false,
    };
    volumes::read(
        Some(&request::with_host_paths(info, Path::new("/volumes"))?),
        &sandboxes,
    )?;
    request::check_image_and_parameters(info)
}

impl Book {
    pub(super) fn uses_containerd(&self, container: Option<&ContainerInfo>) -> bool {
        let takes_images = self.config.containers.containerd.is_some() && self.config.image_dir.is_none();
        container.is_some_and(|info| is_docker(info) || takes_images && mesos_image(info).is_some())
    }

    /// Whether containerd runs the executor, or one of the tasks of a built-in executor.
    pub(super) fn has_containers(&self, run: &Executor) -> bool {
        match run.kind {
            ExecutorKind::Custom => self.uses_containerd(run.info.container.as_ref()),
            _ => run
                .tasks
                .values()
                .any(|entry| self.uses_containerd(entry.info.container.as_ref())),
        }
    }

    /// The volumes of a container, with those that only Docker has.
    pub(super) fn container_volumes(
        &self,
        container: Option<&ContainerInfo>,
        sandboxes: &Sandboxes,
    ) -> Result<Volumes, String> {
        let plain = container.map(|info| request::with_host_paths(info, &self.layout.named_volumes()));
        volumes::read(plain.transpose().map_err(launch_failure)?.as_ref(), sandboxes)
    }

    /// Adds the container, the networks and the log rotation of a task, or else of the executor.
    pub(super) fn containerized(
        &self,
        mut spec: ProcessSpec,
        run: &Executor,
        task: Option<&TaskInfo>,
    ) -> Result<ProcessSpec, String> {
        let (info, command) = task.map_or((&run.info.container, &run.info.command), |task| {
            (&task.container, &task.command)
        });
        let live = run.tasks.values().filter(|entry| !entry.is_terminal());
        let run_resources: Vec<_> = live
            .flat_map(|entry| &entry.info.resources)
            .chain(&run.info.resources)
            .collect();
        let none = ContainerInfo {
            r#type: proto::v1::container_info::Type::Mesos as i32,
            ..Default::default()
        };
        let request = Request {
            settings: &self.config.containers,
            tasks: &self.config.tasks,
            layout: &self.layout,
            info: info.as_ref().unwrap_or(&none),
            command: &command.clone().unwrap_or_default(),
            parent: (run.kind == ExecutorKind::Default).then(|| run.info.container.as_ref().unwrap_or(&none)),
            run: &run.container_id,
            is_executor: task.is_none(),
            resources: task.map_or_else(|| run_resources.clone(), |task| task.resources.iter().collect()),
            run_resources,
        };
        let known_warnings = spec.setup.warnings.len();
        let ignored = ignored::settings(
            request.info,
            request.parent.unwrap_or(&none),
            self.uses_containerd(info.as_ref()),
        );
        spec.setup.warnings.extend(ignored);

        let docker = info
            .as_ref()
            .filter(|info| is_docker(info))
            .and_then(|info| info.docker.as_ref());
        let parameters = docker.map_or(&[][..], |docker| &docker.parameters);
        spec.rotation = self
            .config
            .output
            .rotation(&spec.environment, parameters, &mut spec.setup.warnings);
        let added = match self.uses_containerd(info.as_ref()) {
            true => request.add_container(&mut spec),
            false => request.add_network(&mut spec),
        };
        for warning in &spec.setup.warnings[known_warnings..] {
            tracing::warn!(executor_id = run.id(), "{warning}");
        }
        added.map(|()| spec).map_err(launch_failure)
    }

    /// Makes `--docker_stop_timeout` the grace period of a DOCKER task that has none.
    pub(super) fn apply_stop_timeout(&mut self, framework: &str, task: &str) {
        if let Some(timeout) = self.config.containers.docker_stop_timeout
            && let Some(entry) = self.task_mut(framework, task)
            && entry.info.container.as_ref().is_some_and(is_docker)
        {
            let nanoseconds = i64::try_from(timeout.as_nanos()).unwrap_or(i64::MAX);
            entry
                .info
                .kill_policy
                .get_or_insert_default()
                .grace_period
                .get_or_insert(DurationInfo { nanoseconds });
        }
    }
}

fn launch_failure(error: String) -> String {
    format!("Failed to launch container: {error}")
}

/// A network as status updates show it.
pub(super) fn network_info(Attached { attachment, ips, .. }: &Attached) -> NetworkInfo {
    let addresses = ips.iter().map(|ip| IpAddress {
        protocol: Some(if ip.is_ipv4() { Protocol::IPv4 } else { Protocol::IPv6 } as i32),
        ip_address: Some(ip.to_string()),
    });
    let ports = attachment.ports.iter().map(|mapping| PortMapping {
        host_port: mapping.host_port.into(),
        container_port: mapping.container_port.into(),
        protocol: Some(mapping.protocol.clone()),
    });
    NetworkInfo {
        ip_addresses: addresses.collect(),
        port_mappings: ports.collect(),
        // The agent encoded it itself.
        ..proto::json::from_slice(attachment.info.to_string().as_bytes(), "NetworkInfo").unwrap_or_default()
    }
}
