//! Flags for containers that containerd runs, and for container networks.

use std::path::{PathBuf, absolute};

use agent::ContainerSettings;
use anyhow::{Context, Result, ensure};
use clap::builder::BoolishValueParser;

use crate::duration::MesosDuration;
use crate::flags::Declaration;

const USUAL_SOCKET: &str = "/run/containerd/containerd.sock";

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Containers")]
pub(super) struct ContainerFlags {
    /// Socket of containerd, which then runs containers of type DOCKER and, without --image_dir, those of type MESOS
    /// with an image
    #[arg(long, setting = "SOCKET")]
    containerd: Option<PathBuf>,

    /// If this list has `docker`, --containerd defaults to /run/containerd/containerd.sock
    #[arg(long, setting = "LIST", value_delimiter = ',')]
    containerizers: Vec<String>,

    /// Default registry credentials, in the format of Docker's config.json or .dockercfg
    #[arg(long, setting = "JSON|FILE", hide_env_values = true)]
    docker_config: Option<String>,

    /// Registry for containers of type MESOS whose image names none [default: Docker Hub]
    #[arg(long, setting = "URL")]
    docker_registry: Option<String>,

    /// Grace period of DOCKER tasks without a kill policy [default: 3secs, as for other tasks]
    #[arg(long, setting = "DURATION")]
    docker_stop_timeout: Option<MesosDuration>,

    /// Time after which an unfinished pull fails its task
    #[arg(long, setting = "DURATION", default_value = "10mins")]
    image_pull_timeout: MesosDuration,

    /// When unused images are removed before --gc_delay: image_disk_headroom (default 0.1), image_disk_watch_interval
    /// and excluded_images
    #[arg(long, setting = "JSON|FILE")]
    image_gc_config: Option<String>,

    /// Mount point of the sandbox in containers that containerd runs
    #[arg(long, setting = "DIR", default_value = "/mnt/mesos/sandbox")]
    sandbox_directory: PathBuf,

    /// Directory of CNI configurations, one for each named network
    #[arg(long, setting = "DIR")]
    network_cni_config_dir: Option<PathBuf>,

    /// Colon-separated directories of CNI plugins
    #[arg(long, setting = "DIRS", default_value = "/opt/cni/bin:/usr/lib/cni:/usr/libexec/cni")]
    network_cni_plugins_dir: String,

    /// Addresses of the built-in bridge network; must not overlap a network that this host uses
    #[arg(long, setting = "CIDR", default_value = "172.29.0.0/16")]
    bridge_subnet: String,

    /// DNS settings for containers outside the host network, as in Apache Mesos
    #[arg(long, setting = "JSON|FILE")]
    default_container_dns: Option<String>,

    /// Allow containers to ask for `privileged`, added capabilities, devices, the host's PID, IPC or UTS namespace, or
    /// no seccomp
    #[arg(long, switch = true)]
    allow_privileged_containers: bool,

    /// Allow the Docker parameter `publish` to take a host port that is not among the task's resources [default:
    /// --allow_privileged_containers]
    #[arg(long, setting = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), action = clap::ArgAction::Set)]
    allow_unallocated_ports: Option<bool>,

    /// Directory of seccomp profiles in Docker's format, which containers may select by name
    #[arg(long, setting = "DIR")]
    seccomp_config_dir: Option<PathBuf>,

    /// Profile in --seccomp_config_dir that replaces Docker's default for containers that containerd runs
    #[arg(long, setting = "NAME")]
    seccomp_profile_name: Option<String>,

    /// Comma-separated directories of Container Device Interface (CDI) specifications
    #[arg(
        long,
        setting = "DIRS",
        default_value = "/etc/cdi,/var/run/cdi",
        value_delimiter = ','
    )]
    cdi_spec_dirs: Vec<PathBuf>,

    /// Kind of the CDI devices behind the resource `gpus`
    #[arg(long, setting = "KIND", default_value = "nvidia.com/gpu")]
    gpu_cdi_kind: String,

    /// Comma-separated names of the CDI devices to assign [default: all whose name is a number]
    #[arg(long, setting = "LIST", value_delimiter = ',')]
    nvidia_gpu_devices: Vec<String>,
}

impl ContainerFlags {
    pub(super) fn into_settings(self) -> Result<ContainerSettings> {
        let mut settings = ContainerSettings::default();
        settings.network_cni_config_dir = self.network_cni_config_dir.map(absolute).transpose()?;
        settings.network_cni_plugins_dir = self.network_cni_plugins_dir;
        settings.set_bridge_subnet(&self.bridge_subnet)?;
        let usual = self
            .containerizers
            .iter()
            .any(|name| name.trim() == "docker")
            .then(|| USUAL_SOCKET.into());
        let Some(socket) = self.containerd.or(usual) else {
            ensure!(
                self.seccomp_profile_name.is_none(),
                "--seccomp_profile_name needs --containerd"
            );
            return Ok(settings);
        };
        let socket = socket
            .to_str()
            .and_then(|url| url.strip_prefix("unix://"))
            .map_or(socket.clone(), PathBuf::from);
        settings.containerd = Some(absolute(socket).context("--containerd")?);
        ensure!(
            self.sandbox_directory.is_absolute(),
            "--sandbox_directory: expected an absolute path"
        );
        if let Some(name) = &self.seccomp_profile_name {
            let exists = self
                .seccomp_config_dir
                .as_ref()
                .is_some_and(|directory| directory.join(name).is_file());
            ensure!(
                exists,
                "--seccomp_profile_name={name}: no such file in --seccomp_config_dir"
            );
            tracing::warn!("--seccomp_profile_name applies only to containers that containerd runs");
        }
        match self.docker_registry {
            // Apache Mesos reads image archives from there.
            Some(archives) if archives.starts_with('/') || archives.starts_with("hdfs://") => {
                tracing::warn!("--docker_registry={archives} is ignored: use --image_dir for image archives");
            }
            Some(url) => settings.set_docker_registry(&url)?,
            None => {}
        }
        if let Some(value) = self.docker_config {
            settings.set_docker_config(&json(value).context("--docker_config")?)?;
        }
        if let Some(value) = self.image_gc_config {
            settings.set_image_gc_config(&json(value).context("--image_gc_config")?)?;
        }
        if let Some(value) = self.default_container_dns {
            settings.set_default_container_dns(&json(value).context("--default_container_dns")?)?;
        }
        settings.docker_stop_timeout = self.docker_stop_timeout.map(|timeout| timeout.0);
        settings.image_pull_timeout = self.image_pull_timeout.0;
        settings.sandbox_directory = self.sandbox_directory;
        settings.allow_privileged_containers = self.allow_privileged_containers;
        settings.allow_unallocated_ports = self.allow_unallocated_ports;
        settings.seccomp_config_dir = self.seccomp_config_dir.map(absolute).transpose()?;
        settings.seccomp_profile_name = self.seccomp_profile_name;
        settings.cdi_spec_dirs = self.cdi_spec_dirs.iter().map(absolute).collect::<Result<_, _>>()?;
        settings.gpu_cdi_kind = self.gpu_cdi_kind;
        settings.gpu_devices = self.nvidia_gpu_devices;
        Ok(settings)
    }
}

/// Mesos reads a JSON flag from a file if its value is an absolute path.
pub(super) fn json(value: String) -> Result<String> {
    // JSON that starts with a comment is no path, and the error below would quote its credentials.
    if !value.starts_with('/') || value.contains('{') {
        return Ok(value);
    }
    user_text::read(&value, user_text::Kind::FlagValue).with_context(|| format!("cannot read {value}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_a_commented_docker_config_does_not_quote_it() {
        let text = json("// staging\n{\"auths\": {\"a.example\": {\"auth\": \"secret\"}}}".to_owned()).unwrap();
        let error = ContainerSettings::default().set_docker_config(&text).unwrap_err();
        assert!(error.to_string().ends_with("--docker_config: invalid JSON at line 1"));
    }
}
