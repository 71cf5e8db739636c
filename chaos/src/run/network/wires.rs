//! The network of `--network=namespaces`: each master and each agent is a host of a [`Network`], whose links follow the rules
//! of the [`Switchboard`]. The masters' own TCP has to cope with them: it retransmits, backs off and times out.
//!
//! This process has entered a namespace at its start ([`enter_name_spaces`](crate::run::enter_name_spaces)), and has
//! addresses there: as the observer, for the hollow agents, for the clients, and for two name servers.

use std::convert::Infallible;
use std::io::{ErrorKind, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use local_cluster::network::{self, Filter, Namespace, Network};
use local_cluster::run;
use tokio::task::spawn_blocking;

use super::Host;
use super::switchboard::Switchboard;

/// Where this process observes the masters from. No rule applies to it.
pub(crate) const OBSERVER: Ipv4Addr = network::address(1);
/// No rule applies to these either.
pub(crate) const NAME_SERVERS: [Ipv4Addr; 2] = [network::address(4), network::address(5)];
/// The hosts that are part of this process.
const OWN: [Host; 2] = [Host::Hollow, Host::Clients];
/// A connection that was killed reports it at once.
const KILLED_TIMEOUT: Duration = Duration::from_secs(1);

/// The address of a host.
pub(crate) fn address(host: Host) -> Ipv4Addr {
    let last = match host {
        Host::Hollow => 2,
        Host::Clients => 3,
        Host::Master(place) => 10 + place,
        Host::Agent(place) => 100 + place,
    };
    network::address(u8::try_from(last).expect("there are at most 11 masters and 20 agents"))
}

pub(crate) struct Wires {
    /// The masters and agents.
    hosts: Vec<Host>,
    network: Network,
}

impl Wires {
    /// Blocks while it sets up the hosts.
    pub(crate) fn build(masters: usize, agents: usize) -> Result<Wires> {
        let hosts: Vec<Host> = (0..masters)
            .map(Host::Master)
            .chain((0..agents).map(Host::Agent))
            .collect();
        let own: Vec<Ipv4Addr> = [OBSERVER]
            .into_iter()
            .chain(OWN.map(address))
            .chain(NAME_SERVERS)
            .collect();
        let others: Vec<Ipv4Addr> = hosts.iter().copied().map(address).collect();
        let network = Network::build(&own, &others)?;
        Ok(Wires { hosts, network })
    }

    pub(crate) fn namespace(&self, host: Host) -> Result<Namespace> {
        self.network.namespace(address(host))
    }

    pub(crate) fn set_filter(&self, filter: Option<Filter>) {
        self.network.set_filter(filter);
    }

    fn everybody(&self) -> impl Iterator<Item = Host> {
        self.hosts.iter().copied().chain(OWN)
    }

    /// Applies the rules of the switchboard, and each change of them.
    pub(crate) async fn enforce(&self, switchboard: &Switchboard) -> Result<Infallible> {
        let mut changes = switchboard.changes();
        loop {
            changes.mark_unchanged();
            for from in self.everybody() {
                for to in self.everybody() {
                    let link = switchboard.link(from, to);
                    self.network.set_link(address(from), address(to), link);
                }
            }
            changes.changed().await.context("the network controller has stopped")?;
        }
    }

    /// Resets every connection between hosts for which `matches`, in either direction; returns how many ends there were.
    pub(crate) async fn reset(self: &Arc<Self>, matches: impl Fn(Host, Host) -> bool) -> Result<usize> {
        let mut count = 0;
        for &host in &self.hosts {
            let peers = self.everybody();
            let peers = peers.filter(|peer| *peer != host && (matches(host, *peer) || matches(*peer, host)));
            let peers: Vec<Ipv4Addr> = peers.map(address).collect();
            if !peers.is_empty() {
                let namespace = self.namespace(host)?;
                let killed = spawn_blocking(move || namespace.within(|| kill_connections(&peers))?);
                count += killed.await.context("cannot reset connections")??;
            }
        }
        Ok(count)
    }

    /// How many packets the rules have dropped so far.
    pub(crate) fn dropped(&self) -> Result<u64> {
        self.network.dropped_packets()
    }
}

/// Returns how many connections there were to these peers.
fn kill_connections(peers: &[Ipv4Addr]) -> Result<usize> {
    let filter: Vec<String> = peers.iter().map(|peer| format!("dst {peer}")).collect();
    let killed = run("ss", &["-K", "-H", "-t", "-n", &filter.join(" or ")], "")?;
    Ok(killed.lines().count())
}

/// What this kernel supports beyond delaying and dropping packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Abilities {
    /// Killing a connection of a running process.
    pub(crate) reset: bool,
}

/// Tries the network in a temporary namespace. The error says why it is not available here.
pub(crate) fn look() -> Result<Abilities, String> {
    if !nix::unistd::geteuid().is_root() {
        return Err("needs root".to_owned());
    }
    if run("ip", &["-V"], "").is_err() {
        return Err("needs the program 'ip' (Debian package iproute2)".to_owned());
    }
    let tried = Namespace::create().and_then(|scratch| scratch.within(try_out)?);
    tried.map_err(|error| format!("does not work here: {error:#}"))
}

fn try_out() -> Result<Abilities> {
    Network::build(&[OBSERVER], &[])?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("cannot listen in a namespace")?;
    let mut stream = TcpStream::connect(listener.local_addr()?).context("cannot connect in a namespace")?;
    stream.set_read_timeout(Some(KILLED_TIMEOUT))?;
    let is_open = |error: std::io::Error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
    let reset = kill_connections(&[Ipv4Addr::LOCALHOST]).is_ok() && !stream.read(&mut [0; 1]).is_err_and(is_open);
    Ok(Abilities { reset })
}

#[cfg(test)]
mod tests {
    use local_cluster::network::Link;

    use super::*;
    use crate::run::network::Effect;

    #[test]
    fn every_host_has_an_address_of_its_own() {
        let hosts = (0..9).map(Host::Master).chain((0..20).map(Host::Agent)).chain(OWN);
        let addresses: std::collections::BTreeSet<Ipv4Addr> = hosts.map(address).chain([OBSERVER]).collect();
        assert_eq!(addresses.len(), 9 + 20 + 3);
    }

    #[test]
    fn the_rules_of_one_direction_add_up_to_its_link() {
        let (switchboard, millis) = (Switchboard::new(), Duration::from_millis);
        let (one, other) = (Host::Master(0), Host::Clients);
        let outbound = move |from, _| from == one;
        let block = switchboard.add(Effect::Block, outbound);
        let (one_in, pause, low, high) = (4, millis(200), millis(10), millis(30));
        switchboard.add(Effect::Lose { one_in, pause }, outbound);
        switchboard.add(Effect::Delay { low, high }, outbound);
        assert_eq!(switchboard.link(one, other), Link::blocked());
        switchboard.remove(block);
        let expected = Link::delay(millis(20)).jitter(millis(10)).loss(0.25);
        assert_eq!(switchboard.link(one, other), expected);
        assert_eq!(switchboard.link(other, one), Link::default());
    }
}
