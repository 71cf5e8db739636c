//! The flags of `create` that become a cluster's settings.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use kubernetes_api::{Network, Spec};
use user_text::Kind;

use super::kubelets::{megabytes, read};
use crate::duration::MesosDuration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum PodNetwork {
    /// Install one that spans the agents
    Default,
    /// You install your own
    None,
}

#[derive(Debug, clap::Args)]
pub(super) struct SpecFlags {
    /// Name of the cluster: lowercase letters, digits and hyphens
    name: String,

    /// Comma-separated Mesos roles of pods; the control plane uses a subrole of the first
    #[arg(long = "roles", value_name = "ROLES", value_delimiter = ',', default_values_t = Spec::default().roles)]
    roles: Vec<String>,

    /// Use only agents with all of these attributes, such as pool:web;rack:r1 [default: all agents]
    #[arg(long = "attributes", value_name = "ATTRIBUTES", value_delimiter = ';', value_parser = crate::commands::attribute)]
    attributes: Vec<(String, String)>,

    /// Number of control plane members, each on its own agent: 1, 3 or 5
    #[arg(long = "members", value_name = "N", default_value_t = Spec::default().members)]
    members: usize,

    /// CPUs reserved for each member
    #[arg(long = "member_cpus", value_name = "CPUS", default_value_t = Spec::default().member_cpus)]
    member_cpus: f64,

    /// Memory reserved for each member
    #[arg(long = "member_memory", value_name = "SIZE", default_value = "3GB", value_parser = megabytes)]
    member_memory_mb: u64,

    /// Size of each member's etcd volume
    #[arg(long = "member_disk", value_name = "SIZE", default_value = "8GB", value_parser = megabytes)]
    member_disk_mb: u64,

    /// The pod network
    #[arg(long = "pod_network", value_name = "KIND", default_value = "default")]
    pod_network: PodNetwork,

    /// Addresses of pods; each node gets a /24
    #[arg(long = "pod_cidr", value_name = "CIDR", default_value_t = Spec::default().pod_cidr)]
    pod_cidr: Network,

    /// Addresses of Services
    #[arg(long = "service_cidr", value_name = "CIDR", default_value_t = Spec::default().service_cidr)]
    service_cidr: Network,

    /// Pull the add-ons' images from this repository instead of their public registries
    #[arg(long = "image_repository", value_name = "REPOSITORY")]
    image_repository: Option<String>,

    /// Comma-separated add-ons that you replace or do not need: coredns, metrics-server, local-path, network-policy,
    /// load-balancer, ingress
    #[arg(long = "disable_addons", value_name = "NAMES", value_delimiter = ',')]
    disabled_addons: Vec<String>,

    /// A KubeletConfiguration that overrides the defaults on every node
    #[arg(long = "kubelet_config", value_name = "FILE")]
    kubelet_config: Option<PathBuf>,

    /// Additional flag for etcd, kube-apiserver, kube-controller-manager, kube-scheduler, kubelet, kube-proxy or framework,
    /// such as kube-apiserver=--v=2; may be repeated
    #[arg(long = "flag", value_name = "PROGRAM=FLAG", value_parser = program_flag)]
    flags: Vec<(String, String)>,

    /// Validity of the control plane's certificates, which are renewed after half of it
    #[arg(long = "certificate_lifetime", value_name = "DURATION",
          default_value_t = MesosDuration(Duration::from_secs(Spec::default().certificate_seconds)))]
    certificate_lifetime: MesosDuration,
}

pub(super) fn program_flag(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some((program, flag)) if flag.starts_with('-') => Ok((program.to_owned(), flag.to_owned())),
        _ => Err("expected a program and its flag, such as kube-apiserver=--v=2"),
    }
}

pub(super) fn addon_set(names: &[String]) -> BTreeSet<String> {
    names
        .iter()
        .map(|it| it.trim().to_lowercase())
        .filter(|it| !it.is_empty())
        .collect()
}

pub(super) fn attribute_map(pairs: Vec<(String, String)>) -> Result<BTreeMap<String, String>> {
    let mut map = BTreeMap::new();
    for (name, value) in pairs {
        ensure!(
            map.insert(name.clone(), value).is_none(),
            "--attributes: '{name}' is given twice"
        );
    }
    Ok(map)
}

impl SpecFlags {
    pub(super) fn spec(self) -> Result<Spec> {
        ensure!(self.member_cpus.is_finite(), "--member_cpus: expected a finite number");
        let mut spec = Spec {
            name: self.name,
            roles: self.roles,
            attributes: attribute_map(self.attributes)?,
            members: self.members,
            member_cpus: self.member_cpus,
            member_memory_mb: self.member_memory_mb,
            member_disk_mb: self.member_disk_mb,
            pod_network: self.pod_network == PodNetwork::Default,
            pod_cidr: self.pod_cidr,
            service_cidr: self.service_cidr,
            image_repository: self.image_repository,
            disabled_addons: addon_set(&self.disabled_addons),
            kubelet_config: read("--kubelet_config", Kind::KubeletConfig, self.kubelet_config.as_deref())?,
            ..Spec::default()
        };
        for (program, flag) in self.flags {
            spec.flags.entry(program).or_default().push(flag);
        }
        spec.certificate_seconds = self.certificate_lifetime.0.as_secs();
        Ok(spec)
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    #[test]
    fn the_defaults_are_those_of_the_api() {
        let matches = SpecFlags::augment_args(Command::new("create")).get_matches_from(["create", ""]);
        assert_eq!(
            SpecFlags::from_arg_matches(&matches).unwrap().spec().unwrap(),
            Spec::default()
        );
    }
}
