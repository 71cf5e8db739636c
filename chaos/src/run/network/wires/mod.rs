//! A network of the system itself: each master and each agent in a network name space of its own, joined by a bridge.
//!
//! ```text
//!  master-1 (198.18.0.10) ── eth0 ═ master-1 ┐
//!  master-2 (198.18.0.11) ── eth0 ═ master-2 ┤ bridge0 ── this process: looks at masters (198.18.0.1),
//!  agent-1 (198.18.0.100) ── eth0 ═ agent-1  ┘            hollow agents (…0.2), clients (…0.3)
//! ```
//!
//! Packets are dropped by nftables at the bridge, as the rules of the [`Switchboard`] say, so that the masters' own TCP has to
//! cope with it: it repeats, backs off, and gives up. The bridge lies in a name space too, which this process entered at its
//! start ([`enter_name_spaces`](crate::run::enter_name_spaces)). No packet can leave it, nothing in it has a name on the
//! machine, and all of it is gone with the last process of the run, however that ends.

mod rules;
mod tools;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, bail};
use tokio::task::spawn_blocking;

use self::rules::{Lateness, Rules};
pub(crate) use self::tools::{Abilities, look};
use self::tools::{NameSpace, run};
use super::Host;
use super::switchboard::Switchboard;

/// The network's addresses: those of RFC 2544, which are for tests and belong to nobody.
const NETWORK: [u8; 3] = [198, 18, 0];
/// Where this process looks at masters from. No rule is about it.
const OBSERVER: Ipv4Addr = Ipv4Addr::new(NETWORK[0], NETWORK[1], NETWORK[2], 1);
/// The first master's last byte, and the first agent's.
const FIRST_MASTER: usize = 10;
const FIRST_AGENT: usize = 100;

/// The address of a host.
pub(crate) fn address(host: Host) -> Ipv4Addr {
    let last = match host {
        Host::Hollow => 2,
        Host::Clients => 3,
        Host::Master(place) => FIRST_MASTER + place,
        Host::Agent(place) => FIRST_AGENT + place,
    };
    let last = u8::try_from(last).expect("there are at most 9 masters and 20 agents");
    Ipv4Addr::new(NETWORK[0], NETWORK[1], NETWORK[2], last)
}

/// The network, which is there until this is dropped and the last process in it has ended.
pub(crate) struct Wires {
    hosts: BTreeMap<Host, NameSpace>,
    /// What delays the link of each host at present.
    late: Mutex<BTreeMap<Host, Lateness>>,
}

impl Wires {
    /// Connects so many masters and agents. To be called where it may block.
    ///
    /// # Errors
    /// A tool failed, or this process is still in the network of the machine.
    pub(crate) fn build(masters: usize, agents: usize) -> Result<Wires> {
        let name_space_of = |process: &str| fs::read_link(format!("/proc/{process}/ns/net"));
        if name_space_of("thread-self").ok() == name_space_of("1").ok() {
            bail!("this process has no network namespace of its own and must not change the host's");
        }
        let own = [OBSERVER, address(Host::Hollow), address(Host::Clients)];
        let mut outside = "link set dev lo up\nlink add name bridge0 type bridge\n".to_owned();
        // The first is where connections come from that name no other.
        outside.extend(own.map(|ip| format!("address add {ip}/24 dev bridge0\n")));
        outside.push_str("link set dev bridge0 up\n");
        let names = (0..masters).map(Host::Master).chain((0..agents).map(Host::Agent));
        let mut hosts = BTreeMap::new();
        for host in names {
            let name_space = NameSpace::new()?;
            outside.push_str(&format!(
                "link add name {host} type veth peer name eth0 netns {}\nlink set dev {host} master bridge0 up\n",
                name_space.path()
            ));
            hosts.insert(host, name_space);
        }
        run("ip", &["-batch", "-"], &outside)?;
        for (host, name_space) in &hosts {
            let ip = address(*host);
            let inside = format!("link set dev lo up\naddress add {ip}/24 dev eth0\nlink set dev eth0 up\n");
            name_space.within(|| run("ip", &["-batch", "-"], &inside))??;
        }
        run("nft", &["-f", "-"], rules::TABLE)?;
        Ok(Wires {
            hosts,
            late: Mutex::default(),
        })
    }

    /// Where a host's name space can be entered: a path for `nsenter --net=…`.
    pub(crate) fn name_space(&self, host: Host) -> Option<String> {
        self.hosts.get(&host).map(NameSpace::path)
    }

    fn everybody(&self) -> Vec<Host> {
        let own = [Host::Hollow, Host::Clients];
        self.hosts.keys().copied().chain(own).collect()
    }

    /// Makes the rules of the switchboard hold, and each change of them, for ever.
    ///
    /// # Errors
    /// The system refused one: from then on nobody knows who hears whom.
    pub(crate) async fn enforce(self: &Arc<Self>, switchboard: &Arc<Switchboard>) -> Result<Infallible> {
        let mut changes = switchboard.changes();
        loop {
            changes.mark_unchanged();
            let (wires, switchboard) = (Arc::clone(self), Arc::clone(switchboard));
            let applied = spawn_blocking(move || wires.apply(&Rules::of(&switchboard, &wires.everybody())));
            applied.await.context("cannot apply the network rules")??;
            changes.changed().await.context("the network controller has stopped")?;
        }
    }

    fn apply(&self, rules: &Rules) -> Result<()> {
        run("nft", &["-f", "-"], &rules.for_nft())?;
        let mut late = self.late.lock().unwrap_or_else(PoisonError::into_inner);
        for (host, name_space) in &self.hosts {
            let wanted = rules.late.get(host);
            if wanted == late.get(host) {
                continue;
            }
            // What it receives, and what it sends.
            run("tc", &["-batch", "-"], &rules::for_tc(&host.to_string(), wanted))?;
            name_space.within(|| run("tc", &["-batch", "-"], &rules::for_tc("eth0", wanted)))??;
            match wanted {
                Some(wanted) => late.insert(*host, *wanted),
                None => late.remove(host),
            };
        }
        Ok(())
    }

    /// Resets every connection between hosts for which `matches`, in either direction; returns how many ends there were.
    pub(crate) async fn reset(self: &Arc<Self>, matches: impl Fn(Host, Host) -> bool) -> Result<usize> {
        let everybody = self.everybody();
        let peers_of = |host: Host| -> Vec<Host> {
            let others = everybody.iter().copied().filter(|other| *other != host);
            others
                .filter(|other| matches(host, *other) || matches(*other, host))
                .collect()
        };
        let hit: Vec<(Host, Vec<Host>)> = self.hosts.keys().map(|host| (*host, peers_of(*host))).collect();
        let wires = Arc::clone(self);
        let ended = spawn_blocking(move || -> Result<usize> {
            let mut count = 0;
            for (host, peers) in hit.iter().filter(|(_, peers)| !peers.is_empty()) {
                let filter: Vec<String> = peers.iter().map(|peer| format!("dst {}", address(*peer))).collect();
                let Some(name_space) = wires.hosts.get(host) else {
                    continue;
                };
                let killed = name_space.within(|| run("ss", &["-K", "-H", "-t", "-n", &filter.join(" or ")], ""))??;
                count += killed.lines().count();
            }
            Ok(count)
        });
        ended.await.context("cannot reset connections")?
    }

    /// How many packets the rules have dropped so far.
    ///
    /// # Errors
    /// `nft` failed, or says something else than a count.
    pub(crate) fn dropped(&self) -> Result<u64> {
        rules::dropped(&run("nft", &["list", "counter", "bridge", "faults", "dropped"], "")?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_has_an_address_of_its_own() {
        let masters = (0..9).map(Host::Master);
        let agents = (0..20).map(Host::Agent);
        let hosts = masters.chain(agents).chain([Host::Hollow, Host::Clients]);
        let mut addresses: Vec<Ipv4Addr> = hosts.map(address).chain([OBSERVER]).collect();
        let count = addresses.len();
        addresses.sort_unstable();
        addresses.dedup();
        assert_eq!(addresses.len(), count);
    }

    #[test]
    fn the_machines_own_network_is_never_touched() {
        // Where even tests have a network of their own there is nothing to protect.
        let is_own = fs::read_link("/proc/self/ns/net").ok() != fs::read_link("/proc/1/ns/net").ok();
        if !is_own {
            let refused = Wires::build(3, 0).err().map(|error| error.to_string());
            assert!(refused.is_some_and(|text| text.contains("must not change")));
        }
    }
}
