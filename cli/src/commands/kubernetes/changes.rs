//! The flags of `update`. A setting that is not given stays.

use anyhow::{Result, anyhow, ensure};
use kubernetes_api::{Changes, Network};
use user_text::Kind;

use super::kubelets::{megabytes, read};
use super::spec::{PodNetwork, addon_set, attribute_map, program_flag};
use crate::duration::MesosDuration;

#[derive(Debug, clap::Args)]
pub(super) struct ChangeFlags {
    /// Comma-separated Mesos roles of pods; the control plane keeps its role
    #[arg(long = "roles", value_name = "ROLES", value_delimiter = ',')]
    roles: Option<Vec<String>>,

    /// Use only agents with all of these attributes, such as pool:web;rack:r1; empty for all agents
    #[arg(long = "attributes", value_name = "ATTRIBUTES")]
    attributes: Option<String>,

    /// Number of control plane members: 1, 3 or 5
    #[arg(long = "members", value_name = "N")]
    members: Option<usize>,

    /// CPUs reserved for each member
    #[arg(long = "member_cpus", value_name = "CPUS")]
    member_cpus: Option<f64>,

    /// Memory reserved for each member
    #[arg(long = "member_memory", value_name = "SIZE", value_parser = megabytes)]
    member_memory_mb: Option<u64>,

    /// Size of each member's etcd volume
    #[arg(long = "member_disk", value_name = "SIZE", value_parser = megabytes)]
    member_disk_mb: Option<u64>,

    /// Pull the add-ons' images from this repository; empty for their public registries
    #[arg(long = "image_repository", value_name = "REPOSITORY")]
    image_repository: Option<String>,

    /// Comma-separated add-ons to remove: coredns, metrics-server, local-path, network-policy,
    /// load-balancer, ingress; replaces the earlier list
    #[arg(long = "disable_addons", value_name = "NAMES", value_delimiter = ',')]
    disabled_addons: Option<Vec<String>>,
    /// Comma-separated add-ons to install, such as network-policy
    #[arg(long = "enable_addons", value_name = "NAMES", value_delimiter = ',')]
    enabled_addons: Vec<String>,

    /// A KubeletConfiguration that replaces the current one; empty for the defaults
    #[arg(long = "kubelet_config", value_name = "FILE")]
    kubelet_config: Option<String>,

    /// Add a flag, or replace the one with its name, such as kube-apiserver=--v=2; may be repeated
    #[arg(long = "flag", value_name = "PROGRAM=FLAG", value_parser = program_flag)]
    flags: Vec<(String, String)>,

    /// Remove a flag, such as kube-apiserver=--v; may be repeated
    #[arg(long = "remove_flag", value_name = "PROGRAM=NAME", value_parser = program_flag)]
    removed_flags: Vec<(String, String)>,

    /// Validity of the control plane's certificates, which are then renewed at once
    #[arg(long = "certificate_lifetime", value_name = "DURATION")]
    certificate_lifetime: Option<MesosDuration>,

    /// Act on a restored record that the members do not confirm, or destroy the volumes that it does not know; can lose data
    #[arg(long = "trust_record")]
    trust_record: bool,

    /// Comma-separated addresses of former members' machines whose disks are erased or safe, so that no rotation is needed
    #[arg(long = "safe_disks", value_name = "ADDRESSES", value_delimiter = ',')]
    safe_disks: Vec<std::net::Ipv4Addr>,

    // These are accepted so that the manager can say why they cannot change.
    #[arg(long = "pod_network", hide = true)]
    pod_network: Option<PodNetwork>,
    #[arg(long = "pod_cidr", hide = true)]
    pod_cidr: Option<Network>,
    #[arg(long = "service_cidr", hide = true)]
    service_cidr: Option<Network>,
}

impl ChangeFlags {
    pub(super) fn changes(self) -> Result<Changes> {
        ensure!(
            self.member_cpus.is_none_or(f64::is_finite),
            "--member_cpus: expected a finite number"
        );
        let mut changes = Changes::default();
        if let Some(text) = self.attributes {
            let pairs = text.split(';').filter(|pair| !pair.is_empty());
            let pairs = pairs.map(crate::commands::attribute).collect::<Result<_, _>>();
            changes.attributes = Some(attribute_map(pairs.map_err(|error| anyhow!("--attributes: {error}"))?)?);
        }
        changes.kubelet_config = match self.kubelet_config {
            Some(path) if !path.is_empty() => {
                let text = read("--kubelet_config", Kind::KubeletConfig, Some(path.as_ref()))?;
                // An empty text would stand for the defaults.
                ensure!(text.as_deref() != Some(""), "--kubelet_config: {path} is empty");
                text
            }
            unset => unset,
        };
        (changes.roles, changes.members, changes.member_cpus) = (self.roles, self.members, self.member_cpus);
        (changes.member_memory_mb, changes.member_disk_mb) = (self.member_memory_mb, self.member_disk_mb);
        (changes.flags, changes.removed_flags) = (self.flags, self.removed_flags);
        (changes.pod_cidr, changes.service_cidr) = (self.pod_cidr, self.service_cidr);
        changes.pod_network = self.pod_network.map(|it| it == PodNetwork::Default);
        changes.image_repository = self.image_repository;
        changes.disabled_addons = self.disabled_addons.as_deref().map(addon_set);
        changes.enabled_addons = addon_set(&self.enabled_addons);
        changes.trust_record = self.trust_record;
        changes.safe_disks = self.safe_disks.into_iter().collect();
        changes.certificate_seconds = self.certificate_lifetime.map(|it| it.0.as_secs());
        Ok(changes)
    }
}
