//! Addresses, directories and command lines. Decides, starts nothing.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use local_cluster::arguments;

use crate::run::config::Config;
use crate::run::network::{Host, NetworkKind, wires};

/// Places for masters beyond those of the beginning, for members that are added.
pub(crate) const FREE_PLACES: usize = 2;
/// The name of every cluster under test, told to its members.
const CLUSTER: &str = "chaos";
/// So few that every run sees many snapshots, purges and, behind them, installations.
const SNAPSHOTS: [&str; 2] = ["--snapshot_every=100", "--entries_kept=20"];
/// An agent that is gone is noticed after five seconds instead of 75.
const PINGS: [&str; 2] = ["--agent_ping_timeout=1secs", "--max_agent_ping_timeouts=5"];
/// Instead of ten minutes. Most faults are shorter.
pub(crate) const REPLACE_VOTER_AFTER: Duration = Duration::from_secs(10);
/// Ports in a network where every host has an address of its own: those of Mesos, and ours for Raft.
pub(crate) const OWN_PORTS: OwnPorts = OwnPorts {
    master: 5050,
    raft: 5150,
    zk: 2181,
    zk_tls: 2281,
    agent: 5051,
};
/// What each agent offers; tasks of real agents only sleep.
const AGENT_RESOURCES: &str = "cpus:8;mem:8192;disk:10000";

pub(crate) struct OwnPorts {
    pub(crate) master: u16,
    raft: u16,
    pub(crate) zk: u16,
    pub(crate) zk_tls: u16,
    pub(crate) agent: u16,
}

/// Where one master is, whatever its node id.
#[derive(Clone, Debug)]
pub(crate) struct MasterAddress {
    /// As the others know them: proxies, or the master itself.
    pub(crate) http: SocketAddr,
    pub(crate) raft: SocketAddr,
    /// Only in a run that uses the store.
    pub(crate) zk: Option<SocketAddr>,
    /// Only if that run is secured.
    pub(crate) zk_tls: Option<SocketAddr>,
    /// Where the process itself listens.
    pub(crate) ip: Ipv4Addr,
}

impl MasterAddress {
    /// Chooses free ports, where masters share an address.
    ///
    /// # Panics
    /// When there is none left; to be called where that is caught.
    pub(super) fn reserve(place: usize, network: NetworkKind, has_store: bool, is_secure: bool) -> Self {
        if network == NetworkKind::NameSpaces {
            let ip = wires::address(Host::Master(place));
            return MasterAddress {
                http: (ip, OWN_PORTS.master).into(),
                raft: (ip, OWN_PORTS.raft).into(),
                zk: has_store.then(|| (ip, OWN_PORTS.zk).into()),
                zk_tls: (has_store && is_secure).then(|| (ip, OWN_PORTS.zk_tls).into()),
                ip,
            };
        }
        MasterAddress {
            http: (Ipv4Addr::LOCALHOST, local_cluster::ports::free_port()).into(),
            raft: (Ipv4Addr::LOCALHOST, local_cluster::ports::free_port()).into(),
            zk: has_store.then(|| (Ipv4Addr::LOCALHOST, local_cluster::ports::free_port()).into()),
            zk_tls: (has_store && is_secure).then(|| (Ipv4Addr::LOCALHOST, local_cluster::ports::free_port()).into()),
            ip: inner(1, place),
        }
    }

    pub(crate) fn inner_http(&self) -> SocketAddr {
        (self.ip, self.http.port()).into()
    }

    pub(crate) fn inner_raft(&self) -> SocketAddr {
        (self.ip, self.raft.port()).into()
    }
}

/// An address of the loopback device behind the proxies.
pub(super) fn inner(network: u8, place: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, network, u8::try_from(place + 1).unwrap_or(u8::MAX))
}

/// How a master comes to its cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry<'a> {
    /// With these members, by node id from 1.
    Founding(&'a [MasterAddress]),
    /// With this `--initial_cluster`, which has host names: a run with partial failures.
    Named(&'a str),
    /// By asking any of these members.
    Joining(&'a [SocketAddr]),
}

/// The flags that adapt the masters to the pace of a run.
pub(super) fn tuning(config: &Config) -> Vec<String> {
    let timers = arguments::SHARED_HOST_TIMERS
        .iter()
        .filter(|_| config.has_explicit_timers());
    // The bounds of `--partial` are those of the default timers.
    let flags = timers
        .chain(&PINGS)
        .filter(|_| config.partial.is_none())
        .chain(&SNAPSHOTS);
    let swaps = (config.spares > 0).then(|| format!("--replace_voter_after={}secs", REPLACE_VOTER_AFTER.as_secs()));
    flags.map(|flag| (*flag).to_owned()).chain(swaps).collect()
}

/// The flags of the configuration take precedence over `defaults`.
pub(super) fn master_arguments(
    config: &Config,
    address: &MasterAddress,
    node_id: u64,
    data: &Path,
    entry: Entry<'_>,
    defaults: &[String],
) -> Vec<String> {
    let mut arguments = arguments::master(CLUSTER, node_id, address.inner_http(), address.raft.port(), data);
    arguments.push(format!("--advertise_ip={}", address.http.ip()));
    arguments.push(match entry {
        Entry::Joining(members) => format!("--join={}", arguments::list(members)),
        Entry::Named(members) => format!("--initial_cluster={members}"),
        Entry::Founding(members) => arguments::initial_cluster(members.iter().map(|member| member.raft)),
    });
    if let Some(zk) = address.zk {
        arguments.extend([format!("--zk_port={}", zk.port()), "--zk_store".to_owned()]);
    }
    if let Some(zk) = address.zk_tls {
        arguments.push(format!("--zk_tls_port={}", zk.port()));
        arguments.extend(["--zk_tls_only", "--zk_require_client_cert"].map(str::to_owned));
    }
    let is_given = |flag: &str| {
        let name = flag.split('=').next().unwrap_or(flag);
        config
            .master_flags
            .iter()
            .any(|given| given.split('=').next() == Some(name))
    };
    arguments.extend(defaults.iter().filter(|flag| !is_given(flag)).cloned());
    arguments.extend(config.master_flags.iter().cloned());
    arguments
}

/// Where one real agent is.
#[derive(Clone, Debug)]
pub(crate) struct AgentAddress {
    pub(crate) outward: SocketAddr,
    pub(super) ip: Ipv4Addr,
    pub(crate) data: PathBuf,
}

impl AgentAddress {
    /// As [`MasterAddress::reserve`].
    pub(super) fn reserve(place: usize, network: NetworkKind, directory: &Path, is_operated: bool) -> Self {
        let (outward, ip) = match network {
            NetworkKind::Proxies => {
                let outward = (Ipv4Addr::LOCALHOST, local_cluster::ports::free_port()).into();
                (outward, inner(2, place))
            }
            NetworkKind::NameSpaces => {
                let ip = wires::address(Host::Agent(place));
                // A reboot empties the agent's cgroups, which are named after its port.
                let port = if is_operated {
                    local_cluster::ports::free_port()
                } else {
                    OWN_PORTS.agent
                };
                ((ip, port).into(), ip)
            }
        };
        AgentAddress {
            outward,
            ip,
            data: directory.join(format!("agent-{}", place + 1)),
        }
    }

    /// Where the process itself listens.
    pub(crate) fn inner(&self) -> SocketAddr {
        (self.ip, self.outward.port()).into()
    }

    pub(super) fn arguments(&self, masters: &str) -> Vec<String> {
        let mut arguments = arguments::agent(masters, self.inner(), &self.data, AGENT_RESOURCES);
        arguments.push(format!("--advertise_ip={}", self.outward.ip()));
        arguments.push("--registration_backoff_factor=100ms".to_owned());
        arguments
    }
}
