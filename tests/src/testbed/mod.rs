//! Hosts whose links and disks can be made slow or faulty while unmodified programs run on them: masters, or members of etcd.
//!
//! ```text
//!  member 0 (198.18.0.10) ── tun0 ─┐
//!  member 1 (198.18.0.11) ── tun0 ─┼─ delay line (a thread) ─ tun0 ── clients (198.18.0.1): the thread that made the testbed
//!  agents   (198.18.0.2)  ── tun0 ─┘
//! ```
//!
//! Each host is a network namespace, and IP packets are delayed and dropped, not the bytes of a proxy. So the kernel's own TCP does the
//! rest: a connection costs a round trip, a lost packet is retransmitted, and the port of a dead process refuses after the link's delay.
//! No packet can leave the namespaces. Needs root.

mod delay_line;
mod disk;
mod link;
mod passthrough;
mod stalls;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use nix::sched::{CloneFlags, setns};
use tappers::{Interface, Tun};

use self::delay_line::DelayLine;
use self::disk::Disk;
pub use self::link::Link;
pub use self::stalls::Stalls;
use crate::network;

/// The sync time of a disk that hangs.
pub const HANGS: Duration = Duration::MAX;

/// Packets that a host may send before the delay line reads them. No burst is lost unless its link says so.
const DEVICE_QUEUE: &str = "30000";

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

    /// Its address, from the range that RFC 2544 reserves for benchmarks.
    pub fn ip(self) -> Ipv4Addr {
        let last = match self {
            Host::Clients => 1,
            Host::Agents => 2,
            Host::Member(index) => 10 + index,
        };
        Ipv4Addr::new(198, 18, 0, last)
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

/// The network namespace of a host.
#[derive(Clone, Debug)]
pub struct Namespace(Arc<File>);

impl Namespace {
    /// Runs `work` on this host. Sockets that it opens and processes that it starts stay there.
    pub fn within<T>(&self, work: impl FnOnce() -> T) -> Result<T> {
        let home = Namespace::current()?;
        setns(&self.0, CloneFlags::CLONE_NEWNET).context("cannot enter the namespace of a host")?;
        let result = work();
        setns(&home.0, CloneFlags::CLONE_NEWNET).context("cannot leave the namespace of a host")?;
        Ok(result)
    }

    fn current() -> Result<Namespace> {
        let file = File::open("/proc/thread-self/ns/net").context("cannot open the network namespace")?;
        Ok(Namespace(Arc::new(file)))
    }
}

/// The hosts, their links and their disks. All are perfect at first: no delay, no loss, syncs that take no time.
pub struct Testbed {
    hosts: Vec<(Host, Namespace)>,
    line: DelayLine,
    disks: Vec<Disk>,
}

impl Testbed {
    /// One member for each folder, which becomes its disk. This thread moves to [`Host::Clients`] for good, with the threads and
    /// processes that it starts from now on.
    pub fn new(folders: &[PathBuf]) -> Result<Testbed> {
        let members = (0..folders.len()).map(Host::member);
        let (mut hosts, mut devices) = (Vec::new(), Vec::new());
        // The clients are last, so that the thread stays with them.
        for host in members.chain([Host::Agents, Host::Clients]) {
            devices.push((host.ip(), enter_new_host(host)?));
            hosts.push((host, Namespace::current()?));
        }
        let (line, disks) = with_priority(|| {
            let disks: Result<Vec<Disk>> = folders.iter().map(|folder| Disk::mount(folder)).collect();
            Ok((DelayLine::start(devices)?, disks?))
        })?;
        Ok(Testbed { hosts, line, disks })
    }

    /// Where the processes of a host are started.
    pub fn namespace(&self, host: Host) -> Result<Namespace> {
        let found = self.hosts.iter().find(|(known, _)| *known == host);
        Ok(found.with_context(|| format!("there is no {host:?}"))?.1.clone())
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
        self.line.set(from.ip(), to.ip(), link);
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

    /// How many packets the links have dropped.
    pub fn dropped_packets(&self) -> u64 {
        self.line.dropped()
    }

    fn servers(&self) -> impl Iterator<Item = Host> {
        let hosts = self.hosts.iter().map(|(host, _)| *host);
        hosts.filter(|host| *host != Host::Clients)
    }
}

/// Moves this thread into a new namespace whose only way out is the device that is returned.
fn enter_new_host(host: Host) -> Result<Tun> {
    network::enter_new()?;
    let mut device = Tun::new_named(Interface::new("tun0")?).context("cannot create a TUN device")?;
    device.set_nonblocking(true)?;
    network::ip(&["link", "set", "tun0", "up", "txqueuelen", DEVICE_QUEUE])?;
    network::ip(&["address", "add", &host.ip().to_string(), "dev", "tun0"])?;
    // The default of most distributions, whatever this kernel prefers.
    network::ip(&["route", "add", "198.18.0.0/24", "dev", "tun0", "congctl", "cubic"])?;
    Ok(device)
}

/// Runs `start` so that the threads it starts have real-time priority. They stand in for hardware, which does not wait for a processor.
fn with_priority<T: Send>(start: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let prioritized = || {
        let thread = nix::unistd::gettid().to_string();
        let raised = Command::new("chrt").args(["--fifo", "--pid", "1", &thread]).output();
        if !raised.as_ref().is_ok_and(|output| output.status.success()) {
            eprintln!("no real-time priority, so delays grow with the load of the machine: {raised:?}");
        }
        start()
    };
    std::thread::scope(|scope| scope.spawn(prioritized).join()).map_err(|_| anyhow!("the testbed panicked"))?
}
