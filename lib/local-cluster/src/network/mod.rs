//! Hosts whose links can be made slow or faulty while unmodified programs run on them. Needs root and `ip`.
//!
//! ```text
//!  a host (198.18.0.10) ── tun0 ─┐
//!  a host (198.18.0.11) ── tun0 ─┴─ delay line (a thread) ─ tun0 ── the caller (198.18.0.1, …)
//! ```
//!
//! Each host is a network namespace, and the delay line delays and drops IP packets. The kernel's TCP does the rest: a
//! connection costs a round trip, a lost packet is retransmitted, and the port of a dead process refuses after the link's
//! delay. No packet can leave the namespaces. They have no names, so they end with their last process.

mod delay_line;
mod filter;
mod link;

use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, setns, unshare};
use tappers::{Interface, Tun};

use self::delay_line::DelayLine;
pub use self::filter::{Filter, Packet};
pub use self::link::Link;
use crate::run;

/// Packets that a host may send before the delay line reads them. No burst is lost unless its link says so.
const DEVICE_QUEUE: u32 = 30_000;

/// The address of a host, from the range that RFC 2544 reserves for benchmarks.
pub const fn address(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(198, 18, 0, host)
}

/// A network namespace.
#[derive(Clone, Debug)]
pub struct Namespace(Arc<File>);

impl Namespace {
    /// The namespace of this thread.
    pub fn current() -> Result<Namespace> {
        let file = File::open("/proc/thread-self/ns/net").context("cannot open the network namespace")?;
        Ok(Namespace(Arc::new(file)))
    }

    /// A new namespace with only a loopback device.
    pub fn create() -> Result<Namespace> {
        Namespace::current()?.within(|| enter_new().and_then(|()| Namespace::current()))?
    }

    /// Runs `work` in this namespace. Sockets that it opens and processes that it starts stay there.
    pub fn within<T>(&self, work: impl FnOnce() -> T) -> Result<T> {
        let home = Namespace::current()?;
        self.enter()?;
        let result = work();
        home.enter()?;
        Ok(result)
    }

    fn enter(&self) -> Result<()> {
        setns(&self.0, CloneFlags::CLONE_NEWNET).context("cannot enter a network namespace: this needs root")
    }
}

/// Moves this thread, and whatever it starts from now on, into a new namespace with only a loopback device.
pub fn enter_new() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace: this needs root")?;
    run("ip", &["link", "set", "lo", "up"], "").map(drop)
}

/// The hosts and their links, which are perfect at first.
#[derive(Debug)]
pub struct Network {
    hosts: BTreeMap<Ipv4Addr, Namespace>,
    line: DelayLine,
}

impl Network {
    /// Gives the namespace of this thread the addresses `own`, and creates a host for each of `others`. Connections that
    /// bind no address come from the first of `own`.
    ///
    /// Fails if the namespace has routes, as the machine's own does.
    pub fn build(own: &[Ipv4Addr], others: &[Ipv4Addr]) -> Result<Network> {
        ensure!(
            run("ip", &["route", "show"], "")?.is_empty(),
            "this process has no network namespace of its own and must not change the host's"
        );
        let mut devices = vec![(own.to_vec(), attach(own)?)];
        let mut hosts = BTreeMap::new();
        let current = Namespace::current()?;
        hosts.extend(own.iter().map(|ip| (*ip, current.clone())));
        for &ip in others {
            let namespace = Namespace::create()?;
            devices.push((vec![ip], namespace.within(|| attach(&[ip]))??));
            hosts.insert(ip, namespace);
        }
        let line = DelayLine::start(devices)?;
        Ok(Network { hosts, line })
    }

    /// The namespace of the host with this address.
    pub fn namespace(&self, host: Ipv4Addr) -> Result<Namespace> {
        let found = self.hosts.get(&host).cloned();
        found.with_context(|| format!("there is no host {host}"))
    }

    /// Replaces one direction of one link. Packets in flight arrive as they would have.
    pub fn set_link(&self, from: Ipv4Addr, to: Ipv4Addr, link: Link) {
        self.line.set(from, to, link);
    }

    /// Replaces the firewall.
    pub fn set_filter(&self, filter: Option<Filter>) {
        self.line.set_filter(filter);
    }

    /// How many packets the links have dropped. Fails if the delay line has stopped.
    pub fn dropped_packets(&self) -> Result<u64> {
        self.line.dropped()
    }
}

/// Creates the only way out of this thread's namespace.
fn attach(addresses: &[Ipv4Addr]) -> Result<Tun> {
    let first = addresses.first().context("a host needs an address")?;
    let mut device = Tun::new_named(Interface::new("tun0")?).context("cannot create a TUN device")?;
    device.set_nonblocking(true)?;
    let mut script = format!("link set lo up\nlink set tun0 up txqueuelen {DEVICE_QUEUE}\n");
    script.extend(addresses.iter().map(|ip| format!("address add {ip} dev tun0\n")));
    // CUBIC is the default of most distributions, whatever this kernel prefers.
    script += &format!("route add {}/24 dev tun0 src {first} congctl cubic\n", address(0));
    run("ip", &["-batch", "-"], &script)?;
    Ok(device)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root and TUN"]
    fn a_namespace_that_is_in_use_is_never_changed() {
        enter_new().unwrap();
        let _first = Network::build(&[address(1)], &[]).unwrap();
        let error = Network::build(&[address(2)], &[]).unwrap_err();
        assert!(error.to_string().contains("must not change"), "{error}");
    }
}
