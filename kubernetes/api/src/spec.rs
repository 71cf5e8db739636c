//! The settings of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::net::Ipv4Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The settings of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spec {
    /// A DNS label.
    pub name: String,
    /// The Mesos roles of pods. The control plane uses a subrole of the first that the cluster was created with.
    pub roles: Vec<String>,
    /// The cluster uses the agents that have all of these attributes.
    pub attributes: BTreeMap<String, String>,
    /// The number of control plane members: 1, 3 or 5.
    pub members: usize,
    /// Reserved for each member.
    pub member_cpus: f64,
    /// Reserved for each member.
    pub member_memory_mb: u64,
    /// The size of each etcd volume.
    pub member_disk_mb: u64,
    /// False if the operator installs a pod network.
    pub pod_network: bool,
    /// Each node gets a /24 of it.
    pub pod_cidr: Network,
    /// The first address is the API's, and the tenth is that of DNS.
    pub service_cidr: Network,
    /// Replaces the registries of the add-ons' images.
    pub image_repository: Option<String>,
    /// The bundled add-ons that are not installed, such as `coredns`.
    pub disabled_addons: BTreeSet<String>,
    /// Always true. Without it, a manager of release 0.7.0 would remove [`Spec::NETWORK_POLICY`].
    #[serde(skip_deserializing)]
    pub network_policies: bool,
    /// False for a cluster that is older than [`Spec::LOAD_BALANCER`], until that is enabled: an upgrade opens no port.
    #[serde(default)]
    pub load_balancers: bool,
    /// The same for [`Spec::INGRESS`].
    #[serde(default)]
    pub ingress: bool,
    /// A KubeletConfiguration that overrides the defaults.
    pub kubelet_config: Option<String>,
    /// Additional flags by program, such as `kube-apiserver` or `kube-proxy`.
    pub flags: BTreeMap<String, Vec<String>>,
    /// The validity of the control plane's certificates and of the bootstrap token. They are renewed after half of it.
    pub certificate_seconds: u64,
}

impl Spec {
    /// The add-on that enforces NetworkPolicies in the default pod network.
    pub const NETWORK_POLICY: &str = "network-policy";
    /// The add-on that gives LoadBalancer Services the addresses of nodes.
    pub const LOAD_BALANCER: &str = "load-balancer";
    /// The add-on that serves Ingresses and the Gateway API.
    pub const INGRESS: &str = "ingress";

    /// Whether this optional add-on is installed.
    pub fn has_addon(&self, name: &str) -> bool {
        let is_possible = match name {
            Self::NETWORK_POLICY => self.pod_network,
            Self::LOAD_BALANCER => self.load_balancers,
            Self::INGRESS => self.ingress,
            _ => true,
        };
        is_possible && !self.disabled_addons.contains(name)
    }
}

/// A flag's name and value. Go programs accept one hyphen or two, and Kubernetes takes an underscore for a hyphen.
pub fn split_flag(flag: &str) -> (String, &str) {
    let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
    (name.trim_start_matches('-').replace('_', "-"), value)
}

impl Default for Spec {
    fn default() -> Self {
        let network = |second, prefix| Network {
            address: Ipv4Addr::new(10, second, 0, 0),
            prefix,
        };
        Spec {
            name: String::new(),
            roles: vec!["kubernetes".to_owned()],
            attributes: BTreeMap::new(),
            members: 3,
            member_cpus: 1.0,
            member_memory_mb: 3072,
            member_disk_mb: 8192,
            pod_network: true,
            pod_cidr: network(244, 16),
            service_cidr: network(96, 12),
            image_repository: None,
            disabled_addons: BTreeSet::new(),
            network_policies: true,
            load_balancers: true,
            ingress: true,
            kubelet_config: None,
            flags: BTreeMap::new(),
            certificate_seconds: 180 * 24 * 3600,
        }
    }
}

/// An IPv4 network in CIDR notation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network {
    address: Ipv4Addr,
    prefix: u8,
}

impl Network {
    /// The address at `index`; 0 is that of the network itself.
    pub fn host(self, index: u8) -> Ipv4Addr {
        (self.address.to_bits() + u32::from(index)).into()
    }

    /// The length of the prefix, from 8 to 24.
    pub fn prefix(self) -> u8 {
        self.prefix
    }

    /// Whether `address` is in this network.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        (address.to_bits() ^ self.address.to_bits()) >> (32 - self.prefix) == 0
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text
            .split_once('/')
            .map(|(address, prefix)| (address.parse::<Ipv4Addr>(), prefix.parse()))
        {
            Some((Ok(address), Ok(prefix @ 8..=24))) => Ok(Network {
                address: (address.to_bits() & !(u32::MAX >> prefix)).into(),
                prefix,
            }),
            _ => Err("expected an IPv4 network from /8 to /24, such as 10.244.0.0/16".to_owned()),
        }
    }
}

impl Display for Network {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.address, self.prefix)
    }
}

impl TryFrom<String> for Network {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> String {
        network.to_string()
    }
}
