//! The addresses by which etcd knows its members, and where they lead while members change theirs.

use std::fmt::{self, Display, Formatter};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::state::{Member, State};

pub(crate) const PEER_PORT: u16 = 2380;

/// Machines may swap addresses. But etcd rejects a peer URL that another member has, and exits if its message reaches
/// the wrong member. So an address that is used again gets another spelling: its port has leading zeros.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerAddress {
    pub(crate) ip: Ipv4Addr,
    pub(crate) zeros: usize,
}

impl PeerAddress {
    pub(crate) fn parse(text: &str) -> Option<PeerAddress> {
        let (ip, port) = text.split_once(':')?;
        Some(PeerAddress {
            ip: ip.parse().ok()?,
            zeros: port.len() - port.trim_start_matches('0').len(),
        })
    }

    pub(crate) fn url(self) -> String {
        format!("https://{self}")
    }
}

impl Display for PeerAddress {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}{PEER_PORT}", self.ip, "0".repeat(self.zeros))
    }
}

/// Former addresses of members, each with the current one.
pub(crate) type Routes = Vec<(PeerAddress, Ipv4Addr)>;

impl Member {
    pub(crate) fn peer_address(&self) -> PeerAddress {
        PeerAddress {
            ip: self.ip,
            zeros: self.port_zeros,
        }
    }
}

impl State {
    /// For a spelling of this address that no member has had before.
    pub(crate) fn unused_zeros(&self, ip: Ipv4Addr) -> usize {
        let former = self.former_addresses.iter().filter(|(it, _)| it.ip == ip);
        former.map(|(it, _)| it.zeros + 1).max().unwrap_or(0)
    }

    /// Where the member is that etcd lists with this address.
    pub(crate) fn locate(&self, listed: PeerAddress) -> Ipv4Addr {
        let moved = self
            .active()
            .find(|it| self.former_addresses.contains(&(listed, it.id)));
        moved.map_or(listed.ip, |member| member.ip)
    }

    /// The former addresses that some etcd may still have for this member.
    pub(crate) fn stale_addresses(&self, member: &Member) -> impl Iterator<Item = PeerAddress> {
        let own = self
            .former_addresses
            .iter()
            .filter(|(_, id)| member.has_new_address && *id == member.id);
        own.map(|(address, _)| *address)
    }

    /// Those by which the etcd of this member reaches the others.
    pub(crate) fn routes(&self, member: u64) -> Routes {
        let others = self.active().filter(|other| other.id != member);
        others
            .flat_map(|other| self.stale_addresses(other).map(|address| (address, other.ip)))
            .collect()
    }
}
