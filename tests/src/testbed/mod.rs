//! Hosts whose links and disks can be made slow or faulty while unmodified programs run on them: masters, or members of etcd.
//!
//! The hosts and links are those of [`local_cluster::network`]. Needs root.

mod disk;
mod passthrough;
mod stalls;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow};
use local_cluster::network::{self, Network};
pub use local_cluster::network::{Link, Namespace};

pub use self::disk::Disk;
pub use self::stalls::Stalls;

/// The sync time of a disk that hangs.
pub const HANGS: Duration = Duration::MAX;

/// A machine of a testbed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// The test or benchmark itself, and every process that it starts without naming a host.
    Clients,
    /// All agents.
    Agents,
    /// A member of the cluster, counted from 0.
    Member(u8),
}

impl Host {
    /// The member with this index.
    ///
    /// # Panics
    /// There is no address for so many members.
    pub fn member(index: usize) -> Host {
        let index = u8::try_from(index).ok().filter(|index| *index < 200);
        Host::Member(index.expect("a testbed has fewer than 200 members"))
    }

    /// Its address.
    pub fn ip(self) -> Ipv4Addr {
        network::address(match self {
            Host::Clients => 1,
            Host::Agents => 2,
            Host::Member(index) => 10 + index,
        })
    }
}

/// The same link between any two members or agents, and the same disk in every member.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Conditions {
    /// Each direction of each link.
    pub link: Link,
    /// The time of one sync.
    pub sync_time: Duration,
}

/// The hosts, their links and their disks. All are perfect at first: no delay, no loss, syncs that take no time.
pub struct Testbed {
    /// The members and the agents.
    servers: Vec<Host>,
    network: Network,
    disks: Vec<Disk>,
}

impl Testbed {
    /// One member for each folder, which becomes its disk. This thread moves to [`Host::Clients`] for good, with the threads and
    /// processes that it starts from now on.
    pub fn new(folders: &[PathBuf]) -> Result<Testbed> {
        let servers: Vec<Host> = (0..folders.len()).map(Host::member).chain([Host::Agents]).collect();
        let addresses: Vec<Ipv4Addr> = servers.iter().map(|host| host.ip()).collect();
        network::enter_new()?;
        let (network, disks) = with_priority(|| {
            let disks: Result<Vec<Disk>> = folders.iter().map(|folder| Disk::mount(folder)).collect();
            Ok((Network::build(&[Host::Clients.ip()], &addresses)?, disks?))
        })?;
        Ok(Testbed {
            servers,
            network,
            disks,
        })
    }

    /// Where the processes of a host are started.
    pub fn namespace(&self, host: Host) -> Result<Namespace> {
        self.network.namespace(host.ip())
    }

    /// Replaces every link among members and agents, and every disk. The links of the clients stay as they are.
    pub fn set(&self, conditions: Conditions) {
        for host in self.servers() {
            self.set_links_of(host, conditions.link);
        }
        for disk in &self.disks {
            disk.set_sync_time(conditions.sync_time);
        }
    }

    /// Replaces one direction of one link. Packets in flight arrive as they would have.
    pub fn set_link(&self, from: Host, to: Host, link: Link) {
        self.network.set_link(from.ip(), to.ip(), link);
    }

    /// Replaces both directions of one link.
    pub fn set_link_between(&self, one: Host, other: Host, link: Link) {
        self.set_link(one, other, link);
        self.set_link(other, one, link);
    }

    /// Replaces both directions of the links between a host and all members and agents.
    pub fn set_links_of(&self, host: Host, link: Link) {
        for other in self.servers().filter(|other| *other != host) {
            self.set_link_between(host, other, link);
        }
    }

    /// Replaces the links on which a host sends to members and agents.
    pub fn set_links_from(&self, host: Host, link: Link) {
        for other in self.servers().filter(|other| *other != host) {
            self.set_link(host, other, link);
        }
    }

    /// Each `fsync` and `fdatasync` of a member takes this long, those that have begun included; see also [`HANGS`]. As on a real
    /// disk, a killed process ends only when its syncs have.
    pub fn set_sync_time(&self, member: usize, time: Duration) {
        self.disks[member].set_sync_time(time);
    }

    /// Makes a host drop the incoming packets that match one of these nftables expressions, and no others.
    pub fn set_firewall(&self, host: Host, matches: &[String]) -> Result<()> {
        let rules: String = matches.iter().map(|it| format!("{it} drop\n")).collect();
        let script =
            format!("flush ruleset\ntable ip t {{\nchain c {{\ntype filter hook input priority 0\n{rules}}}\n}}\n");
        let apply = || local_cluster::run("nft", &["--file=-"], &script).map(drop);
        self.namespace(host)?.within(apply)?
    }

    /// How many packets the links have dropped.
    pub fn dropped_packets(&self) -> Result<u64> {
        self.network.dropped_packets()
    }

    fn servers(&self) -> impl Iterator<Item = Host> {
        self.servers.iter().copied()
    }
}

/// Runs `start` so that the threads it starts have real-time priority. They stand in for hardware, which does not wait for a processor.
fn with_priority<T: Send>(start: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let prioritized = || {
        let thread = nix::unistd::gettid().to_string();
        if let Err(error) = local_cluster::run("chrt", &["--fifo", "--pid", "1", &thread], "") {
            eprintln!("no real-time priority, so delays grow with the load of the machine: {error:#}");
        }
        start()
    };
    std::thread::scope(|scope| scope.spawn(prioritized).join()).map_err(|_| anyhow!("the testbed panicked"))?
}
