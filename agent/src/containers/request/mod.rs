//! Checks a `ContainerInfo` against the operator's settings, and translates it for a supervisor. No I/O.
//!
//! Source: `Docker::RunOptions::create` of Mesos, and its isolators `docker/runtime`, `network/cni` and `linux/*`.

mod confinement;
mod networks;
pub(crate) mod parameters;
#[cfg(test)]
mod tests;
mod volumes;

use proto::v1::container_info::{DockerInfo, Type};
use proto::v1::{CommandInfo, ContainerInfo, Image, Resource};

use self::parameters::Parameters;
pub(crate) use self::volumes::with_host_paths;
use super::images::credentials::DockerConfig;
use super::settings::ContainerSettings;
use crate::TaskSettings;
use crate::resources::scalar_total;
use crate::spec::ProcessSpec;
use crate::spec::container::{ContainerSpec, GpuSpec, PullSpec};
use crate::spec::reference::Reference;
use crate::store::Layout;

/// Docker's default.
const SHM_BYTES: u64 = 64 << 20;

const ONLY_DOCKER_IMAGES: &str = "this agent supports only images of type DOCKER";

/// The definition of a task or a custom executor.
pub(crate) struct Request<'a> {
    pub(crate) settings: &'a ContainerSettings,
    pub(crate) tasks: &'a TaskSettings,
    pub(crate) layout: &'a Layout,
    pub(crate) info: &'a ContainerInfo,
    pub(crate) command: &'a CommandInfo,
    /// For a member of a task group: the container of its executor.
    pub(crate) parent: Option<&'a ContainerInfo>,
    /// The container id of the executor.
    pub(crate) run: &'a str,
    pub(crate) is_executor: bool,
    /// The resources of the executor and all its tasks.
    pub(crate) run_resources: Vec<&'a Resource>,
    pub(crate) resources: Vec<&'a Resource>,
}

pub(crate) fn is_docker(info: &ContainerInfo) -> bool {
    info.r#type == Type::Docker as i32
}

pub(crate) fn mesos_image(info: &ContainerInfo) -> Option<&Image> {
    info.mesos.as_ref()?.image.as_ref()
}

/// Returns the warnings of the parameters.
pub(crate) fn check_image_and_parameters(info: &ContainerInfo) -> Result<Vec<String>, String> {
    if mesos_image(info).is_some_and(|image| image.docker.is_none()) {
        return Err(ONLY_DOCKER_IMAGES.to_owned());
    }
    let docker = info.docker.as_ref().filter(|_| is_docker(info));
    let parameters = docker.map_or(&[][..], |docker| &docker.parameters);
    Ok(Parameters::apply(parameters, &mut ContainerSpec::default())?.warnings)
}

impl Request<'_> {
    /// Adds the network of a process that the agent's own launcher starts.
    pub(crate) fn add_network(&self, spec: &mut ProcessSpec) -> Result<(), String> {
        self.set_network(spec, &Parameters::default())
    }

    fn set_network(&self, spec: &mut ProcessSpec, parameters: &Parameters) -> Result<(), String> {
        spec.network = self.network(parameters)?;
        if spec.network.is_some() {
            self.remove_defaults(spec, &super::network::ADDRESS_VARIABLES);
        }
        Ok(())
    }

    /// Removes these variables, unless the task has set them.
    fn remove_defaults(&self, spec: &mut ProcessSpec, names: &[&str]) {
        let own = || {
            self.command
                .environment
                .iter()
                .flat_map(|environment| &environment.variables)
        };
        spec.environment
            .retain(|(name, _)| !names.contains(&name.as_str()) || own().any(|own| own.name == *name));
    }

    /// Makes `spec` that of a container under containerd.
    pub(crate) fn add_container(&self, spec: &mut ProcessSpec) -> Result<(), String> {
        let settings = self.settings;
        let socket = settings.containerd.clone().ok_or(
            "Docker containers need containerd: start the agent with --containerizers=docker,mesos or --containerd",
        )?;
        let is_docker = is_docker(self.info);
        let names_user = self.command.user.is_some() || spec.user.as_deref() != Some("root");
        let mut container = ContainerSpec {
            id: format!("mesos-{}", spec.container_id),
            socket,
            state: self.layout.containers(),
            is_docker,
            is_executor: self.is_executor,
            pull: self.pull()?,
            replaces_cmd: self.command.arguments_replace_cmd(),
            runs_as_host_user: !is_docker && spec.user.is_some() && names_user,
            task_user: spec.user.clone(),
            sandbox_directory: settings.sandbox_directory.clone(),
            named_volumes: self.layout.named_volumes(),
            hostname: [Some(self.info), self.parent]
                .into_iter()
                .find_map(|info| info?.hostname.clone().filter(|name| !name.is_empty())),
            shm_bytes: self.tasks.default_container_shm_size.unwrap_or(SHM_BYTES),
            gpus: self.gpus()?,
            ..ContainerSpec::default()
        };
        self.read_linux_info(&mut container)?;
        let parameters = Parameters::apply(self.docker().map_or(&[], |docker| &docker.parameters), &mut container)?;
        self.confine(&mut container.confinement, &parameters, spec.setup.tenant.is_restricted)?;
        if container
            .hostname
            .as_deref()
            .is_some_and(|name| name.len() > 64 || parameters::word(name).is_err())
        {
            return Err("'hostname' must be at most 64 printable characters".into());
        }
        self.set_network(spec, &parameters)?;
        self.remove_defaults(spec, &["PATH"]);
        let defaults = self.tasks.default_variables(self.command);
        let moved = spec.environment.extract_if(.., |(name, _)| defaults.contains_key(name));
        container.default_environment = moved.map(|(name, value)| format!("{name}={value}")).collect();
        spec.setup.warnings.extend(parameters.warnings);
        spec.environment
            .push(("MESOS_SANDBOX".into(), settings.sandbox_directory.display().to_string()));
        spec.environment
            .extend(is_docker.then(|| ("MESOS_CONTAINER_NAME".into(), container.id.clone())));
        spec.environment.extend(parameters.environment);
        if parameters.has_terminal {
            spec.terminal.get_or_insert((24, 80));
        }
        spec.container = Some(Box::new(container));
        Ok(())
    }

    fn docker(&self) -> Option<&DockerInfo> {
        self.info.docker.as_ref().filter(|_| is_docker(self.info))
    }

    fn pull(&self) -> Result<PullSpec, String> {
        let settings = self.settings;
        let (image, is_forced, secret) = match (self.docker(), mesos_image(self.info)) {
            (Some(docker), _) => (Reference::parse(&docker.image, None)?, docker.force_pull_image(), None),
            (None, Some(image)) => {
                let docker = image.docker.as_ref().ok_or(ONLY_DOCKER_IMAGES)?;
                (
                    Reference::parse(&docker.name, settings.docker_registry.as_deref())?,
                    !image.cached(),
                    docker.config.as_ref(),
                )
            }
            (None, None) => return Err("a container of type DOCKER needs 'docker'".into()),
        };
        let config = secret.map(|secret| {
            DockerConfig::parse(
                &secret
                    .value
                    .as_ref()
                    .ok_or("this agent resolves secrets by value only")?
                    .data,
            )
        });
        let config = config
            .transpose()
            .map_err(|error| format!("'image.docker.config': {error}"))?;
        Ok(PullSpec {
            is_forced,
            timeout: settings.image_pull_timeout,
            task_auth: config.and_then(|config| config.find(&image)),
            agent_auth: settings.docker_config.find(&image),
            image,
        })
    }

    fn gpus(&self) -> Result<Option<GpuSpec>, String> {
        let (settings, count) = (self.settings, scalar_total(&self.resources, "gpus").unwrap_or(0.0));
        if count.fract() != 0.0 {
            return Err(format!("the resource 'gpus' must be a whole number, not {count}"));
        }
        Ok((count > 0.0).then(|| GpuSpec {
            count: count as usize,
            kind: settings.gpu_cdi_kind.clone(),
            spec_dirs: settings.cdi_spec_dirs.clone(),
            candidates: settings.gpu_devices.clone(),
        }))
    }
}
