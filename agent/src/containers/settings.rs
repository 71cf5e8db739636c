//! The operator's settings for containers and their networks.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::images::credentials::DockerConfig;
use crate::ConfigError;
use crate::spec::container::Dns;
use crate::spec::reference::Reference;

/// Settings for containers that containerd runs, and for container networks.
#[derive(Clone, Debug)]
pub struct ContainerSettings {
    /// `--containerd`: its socket. Without it, containers of type DOCKER fail.
    pub containerd: Option<PathBuf>,
    /// `--docker_stop_timeout`: the grace period of DOCKER tasks without a kill policy.
    pub docker_stop_timeout: Option<Duration>,
    /// `--image_pull_timeout`.
    pub image_pull_timeout: Duration,
    /// `--sandbox_directory`: the mount point of the sandbox.
    pub sandbox_directory: PathBuf,
    /// `--network_cni_config_dir`.
    pub network_cni_config_dir: Option<PathBuf>,
    /// `--network_cni_plugins_dir`: directories, separated by colons.
    pub network_cni_plugins_dir: String,
    /// `--allow_privileged_containers`: whether a task may loosen the default confinement.
    pub allow_privileged_containers: bool,
    /// `--allow_unallocated_ports`: whether `publish` may take any host port. By default, as the field above.
    pub allow_unallocated_ports: Option<bool>,
    /// `--seccomp_config_dir`: profiles in Docker's format.
    pub seccomp_config_dir: Option<PathBuf>,
    /// `--seccomp_profile_name`: replaces the default profile.
    pub seccomp_profile_name: Option<String>,
    /// `--cdi_spec_dirs`; later ones take precedence.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// `--gpu_cdi_kind`: the CDI devices behind the resource `gpus`.
    pub gpu_cdi_kind: String,
    /// `--nvidia_gpu_devices`: their names; if empty, all whose name is a number.
    pub gpu_devices: Vec<String>,
    pub(crate) bridge_subnet: String,
    pub(crate) docker_registry: Option<String>,
    pub(crate) docker_config: DockerConfig,
    pub(crate) default_dns: DefaultDns,
    pub(crate) image_gc: ImageGc,
}

impl Default for ContainerSettings {
    fn default() -> Self {
        ContainerSettings {
            containerd: None,
            docker_stop_timeout: None,
            image_pull_timeout: Duration::from_mins(10),
            sandbox_directory: "/mnt/mesos/sandbox".into(),
            network_cni_config_dir: None,
            network_cni_plugins_dir: "/opt/cni/bin:/usr/lib/cni:/usr/libexec/cni".into(),
            allow_privileged_containers: true,
            allow_unallocated_ports: None,
            seccomp_config_dir: None,
            seccomp_profile_name: None,
            cdi_spec_dirs: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
            gpu_cdi_kind: "nvidia.com/gpu".into(),
            gpu_devices: Vec::new(),
            bridge_subnet: "172.29.0.0/16".into(),
            docker_registry: None,
            docker_config: DockerConfig::default(),
            default_dns: DefaultDns::default(),
            image_gc: ImageGc::default(),
        }
    }
}

impl ContainerSettings {
    pub(crate) fn allows_unallocated_ports(&self) -> bool {
        self.allow_unallocated_ports.unwrap_or(self.allow_privileged_containers)
    }

    /// Sets `--bridge_subnet`, an IPv4 network in CIDR notation.
    pub fn set_bridge_subnet(&mut self, text: &str) -> Result<(), ConfigError> {
        let is_network = |(address, bits): (&str, &str)| match (address.parse::<Ipv4Addr>(), bits.parse::<u32>()) {
            (Ok(address), Ok(bits @ 8..=30)) => address.to_bits() << bits == 0,
            _ => false,
        };
        if !text.split_once('/').is_some_and(is_network) {
            return Err(ConfigError(format!(
                "--bridge_subnet={text}: expected a network such as 172.29.0.0/16"
            )));
        }
        self.bridge_subnet = text.to_owned();
        Ok(())
    }

    /// Sets `--docker_registry`, the default registry for containers of type MESOS.
    pub fn set_docker_registry(&mut self, url: &str) -> Result<(), ConfigError> {
        let host = url
            .trim_start_matches("https://")
            .trim_start_matches("http://")
            .trim_end_matches('/');
        if !Reference::is_registry(host) {
            return Err(ConfigError(
                "--docker_registry: expected https://HOST[:PORT]; for a directory, use --image_dir".into(),
            ));
        }
        self.docker_registry = Some(host.to_owned());
        Ok(())
    }

    /// Sets `--docker_config` from the content of a `config.json` or `.dockercfg`.
    pub fn set_docker_config(&mut self, json: &str) -> Result<(), ConfigError> {
        self.docker_config =
            DockerConfig::parse(json.as_bytes()).map_err(|error| ConfigError(format!("--docker_config: {error}")))?;
        Ok(())
    }

    /// Sets `--default_container_dns` from JSON.
    pub fn set_default_container_dns(&mut self, json: &str) -> Result<(), ConfigError> {
        self.default_dns =
            serde_json::from_str(json).map_err(|error| ConfigError(format!("--default_container_dns: {error}")))?;
        Ok(())
    }

    /// Sets `--image_gc_config` from JSON.
    pub fn set_image_gc_config(&mut self, json: &str) -> Result<(), ConfigError> {
        let invalid = |error: String| ConfigError(format!("--image_gc_config: {error}"));
        let config: ImageGc = serde_json::from_str(json).map_err(|error| invalid(error.to_string()))?;
        if !(0.0..=1.0).contains(&config.image_disk_headroom) {
            return Err(invalid("image_disk_headroom must be between 0 and 1".into()));
        }
        for name in config.excluded() {
            Reference::parse(name, None).map_err(invalid)?;
        }
        self.image_gc = config;
        Ok(())
    }
}

/// Mesos's `ContainerDNSInfo`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DefaultDns {
    mesos: Vec<DnsRule>,
    docker: Vec<DnsRule>,
}

#[derive(Clone, Debug, Deserialize)]
struct DnsRule {
    network_mode: NetworkMode,
    network_name: Option<String>,
    dns: Dns,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum NetworkMode {
    Cni,
    Bridge,
    User,
}

impl DefaultDns {
    /// A rule that names the network takes precedence.
    pub(crate) fn of(&self, network: &str, is_docker: bool) -> Dns {
        let (rules, mode) = match (is_docker, network) {
            (false, _) => (&self.mesos, NetworkMode::Cni),
            (true, super::network::BRIDGE) => (&self.docker, NetworkMode::Bridge),
            (true, _) => (&self.docker, NetworkMode::User),
        };
        let find = |name| {
            rules
                .iter()
                .find(|rule| rule.network_mode == mode && rule.network_name.as_deref() == name)
        };
        find(Some(network))
            .or_else(|| find(None))
            .map(|rule| rule.dns.clone())
            .unwrap_or_default()
    }
}

/// Mesos's `ImageGcConfig`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ImageGc {
    pub(crate) image_disk_headroom: f64,
    image_disk_watch_interval: Option<Interval>,
    excluded_images: Vec<serde_json::Value>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
struct Interval {
    nanoseconds: u64,
}

impl Default for ImageGc {
    fn default() -> Self {
        ImageGc {
            image_disk_headroom: 0.1,
            image_disk_watch_interval: None,
            excluded_images: Vec::new(),
        }
    }
}

impl ImageGc {
    pub(crate) fn interval(&self) -> Duration {
        self.image_disk_watch_interval
            .map_or(Duration::from_mins(1), |interval| {
                Duration::from_nanos(interval.nanoseconds)
            })
    }

    pub(crate) fn excluded(&self) -> impl Iterator<Item = &str> {
        self.excluded_images
            .iter()
            .filter_map(|image| image["docker"]["name"].as_str())
    }
}
