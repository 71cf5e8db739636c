//! The networks and port mappings that a container asks for.

use proto::v1::NetworkInfo;
use proto::v1::container_info::DockerInfo;
use proto::v1::container_info::docker_info::Network;

use super::Request;
use super::parameters::Parameters;
use crate::containers::network::BRIDGE;
use crate::spec::container::{Attachment, NetworkSpec, PortMapping};

const NETWORKS_MAX: usize = 16;

impl Request<'_> {
    /// `None` for the host's network.
    pub(super) fn network(&self, parameters: &Parameters) -> Result<Option<NetworkSpec>, String> {
        let attachments = match self.docker() {
            Some(docker) => self.docker_attachments(docker, parameters)?,
            None => self.mesos_attachments()?,
        };
        let Some(attachments) = attachments else {
            return Ok(None);
        };
        for port in attachments
            .iter()
            .flat_map(|it| &it.ports)
            .map(|mapping| mapping.host_port)
        {
            let allocated = self.run_resources.iter().filter(|resource| resource.name == "ports");
            let mut ranges = allocated
                .flat_map(|resource| &resource.ranges)
                .flat_map(|ranges| &ranges.range);
            // Mesos does not look into parameters, and definitions rely on that for ports such as 80.
            let is_published = parameters.ports.iter().any(|mapping| mapping.host_port == port);
            let is_allocated = ranges.any(|range| (range.begin..=range.end).contains(&port.into()));
            if !is_allocated && !is_published {
                return Err(format!("Port [{port}] not included in resources"));
            }
            if !is_allocated && !self.settings.allows_unallocated_ports() {
                return Err(format!(
                    "Docker parameter 'publish': port {port} is not among the task's resources, which is not allowed \
                     on this agent; see --allow_unallocated_ports"
                ));
            }
        }
        let settings = self.settings;
        let default_dns = attachments
            .first()
            .map(|first| settings.default_dns.of(&first.name, self.docker().is_some()));
        Ok(Some(NetworkSpec {
            id: self.run.to_owned(),
            state: self.layout.containers(),
            config_dir: settings.network_cni_config_dir.clone(),
            plugins_dir: settings.network_cni_plugins_dir.clone(),
            bridge_subnet: settings.bridge_subnet.clone(),
            default_dns: default_dns.unwrap_or_default(),
            attachments,
        }))
    }

    fn mesos_attachments(&self) -> Result<Option<Vec<Attachment>>, String> {
        if self.parent.is_some() && self.info.network_infos.iter().any(|info| info.name.is_some()) {
            return Err(
                "the members of a task group share the networks of their executor, and cannot name their own".into(),
            );
        }
        let mut attachments: Vec<Attachment> = Vec::new();
        for info in self
            .parent
            .unwrap_or(self.info)
            .network_infos
            .iter()
            .filter(|info| info.name.is_some())
        {
            if attachments.len() == NETWORKS_MAX || attachments.iter().any(|known| known.name == info.name()) {
                return Err(format!(
                    "network '{}': expected at most {NETWORKS_MAX} networks, each named once",
                    info.name()
                ));
            }
            attachments.push(attachment(info)?);
        }
        Ok(Some(attachments).filter(|all| !all.is_empty()))
    }

    fn docker_attachments(
        &self,
        docker: &DockerInfo,
        parameters: &Parameters,
    ) -> Result<Option<Vec<Attachment>>, String> {
        let name = match (
            parameters.network.as_deref(),
            docker.network(),
            &self.info.network_infos[..],
        ) {
            (Some("default"), ..) | (None, Network::Bridge, _) => BRIDGE,
            (Some(name), ..) => name,
            (None, Network::Host, _) => "host",
            (None, Network::None, _) => "none",
            (None, Network::User, [NetworkInfo { name: Some(name), .. }]) => name,
            (None, Network::User, _) => {
                return Err("the network mode USER needs exactly one 'network_infos' with a name".into());
            }
        };
        if matches!(name, "host" | "none") {
            if !docker.port_mappings.is_empty() {
                return Err("Port mappings are only supported for bridge and user-defined networks".into());
            }
            return Ok((name == "none").then(Vec::new));
        }
        let info = self.info.network_infos.first().cloned().unwrap_or_default();
        let mut attachment = attachment(&NetworkInfo {
            name: Some(name.into()),
            port_mappings: Vec::new(),
            ..info
        })?;
        for mapping in &docker.port_mappings {
            attachment.ports.push(port_mapping(
                mapping.host_port,
                mapping.container_port,
                mapping.protocol(),
            )?);
        }
        attachment.ports.extend(parameters.ports.iter().cloned());
        attachment.requested_ips.extend(&parameters.ips);
        Ok(Some(vec![attachment]))
    }
}

fn attachment(info: &NetworkInfo) -> Result<Attachment, String> {
    let ports = info
        .port_mappings
        .iter()
        .map(|it| port_mapping(it.host_port, it.container_port, it.protocol()));
    let ips = info
        .ip_addresses
        .iter()
        .map(|address| address.ip_address())
        .filter(|ip| !ip.is_empty());
    Ok(Attachment {
        name: info.name().to_owned(),
        ports: ports.collect::<Result<_, _>>()?,
        requested_ips: ips
            .map(|ip| ip.parse().map_err(|_| format!("'{ip}' is not an IP address")))
            .collect::<Result<_, _>>()?,
        info: serde_json::from_slice(&proto::json::to_vec(info))
            .map_err(|error| format!("cannot encode a network: {error}"))?,
    })
}

pub(super) fn port_mapping(host: u32, container: u32, protocol: &str) -> Result<PortMapping, String> {
    let port = |port: u32| {
        u16::try_from(port)
            .ok()
            .filter(|port| *port > 0)
            .ok_or_else(|| format!("cannot map port {port}: expected 1 to 65535"))
    };
    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "" => "tcp".to_owned(),
        known @ ("tcp" | "udp" | "sctp") => known.to_owned(),
        _ => {
            return Err(format!(
                "cannot map the protocol '{protocol}': expected tcp, udp or sctp"
            ));
        }
    };
    Ok(PortMapping {
        host_port: port(host)?,
        container_port: port(container)?,
        protocol,
        host_ip: None,
    })
}
