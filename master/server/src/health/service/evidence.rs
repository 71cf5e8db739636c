//! What each voter has observed, and the defects that follow from comparing them. Pure.
//!
//! A member has a defect only if another one does better. A dead rack, or a firewall in front of every master, is nobody's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddrV4;

use serde::{Deserialize, Serialize};

use crate::replication::member_addresses::MemberAddress;

/// So that no single agent decides who leads.
const AGENTS_GAINED_MIN: u8 = 2;
/// With one observer, the fault could as well be its own.
const OBSERVERS_MIN: usize = 2;

/// A port for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ClientPort {
    Http,
    ZooKeeper,
}

/// Sent between members as JSON, and part of `/raft/status`. Later releases may add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Evidence {
    /// Where the others probe it.
    pub(super) addresses: BTreeMap<ClientPort, SocketAddrV4>,
    /// Its name in redirects.
    pub(super) hostname: Option<String>,
    /// Whether the ports of the other voters accept its connections.
    pub(super) ports: BTreeMap<u64, BTreeMap<ClientPort, bool>>,
    pub(super) agents: Reach,
    pub(super) drivers: Reach,
    /// The drivers that the leader probes.
    pub(super) driver_addresses: BTreeSet<SocketAddrV4>,
    /// There is nothing to sample, because every agent is marked unreachable.
    pub(super) all_agents_unreachable: bool,
    /// Every agent has told this leader that it cannot start tasks.
    pub(crate) all_agents_impaired: bool,
    /// A sentence about the agents that respond to this leader but do not register.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unregistered_agents: Option<String>,
    /// Faults that do not keep it from leading, a sentence each.
    pub(crate) warnings: Vec<String>,
    /// During a rotation: its peers that still use a certificate of the former authority.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) outdated_peers: Vec<String>,
    pub(super) stuck: bool,
    /// It has handed over lately, and may get its defect again if it leads.
    pub(super) resting: bool,
    /// The rank of that defect.
    pub(super) suspected: Option<u8>,
    /// It leads, and asks the others to probe agents and drivers.
    pub(super) seeks_successor: Option<bool>,
}

/// The responses of a sample of the agents or drivers. All 0 while a member does not probe them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Reach {
    pub(super) sampled: u8,
    pub(super) responding: u8,
    pub(super) silent: u8,
    /// Most have been late for this member too. After an outage of the agents, it may just be the first to notice its end.
    pub(super) recovering: bool,
}

impl Reach {
    pub(super) fn is_poor(self) -> bool {
        self.silent > self.sampled / 2
    }

    fn is_good(self) -> bool {
        self.sampled > 0 && self.responding >= self.sampled.div_ceil(2)
    }

    fn is_better_than(self, other: Reach, gained_min: u8) -> bool {
        let gained = self
            .responding
            .saturating_sub(other.sampled.saturating_sub(other.silent));
        other.is_poor() && !self.recovering && self.responding > self.sampled / 2 && gained >= gained_min
    }
}

impl Evidence {
    pub(super) fn member_address(&self) -> Option<MemberAddress> {
        Some(MemberAddress::new(
            self.hostname.as_ref()?,
            *self.addresses.get(&ClientPort::Http)?,
        ))
    }

    fn reaches_more_agents(&self, other: &Evidence) -> bool {
        self.agents.is_better_than(other.agents, AGENTS_GAINED_MIN)
    }

    /// Many clusters have only one framework.
    fn reaches_more_drivers(&self, other: &Evidence) -> bool {
        self.drivers.is_better_than(other.drivers, 1)
    }

    /// Whether the followers of this leader should probe the agents, and whether the drivers.
    pub(super) fn requests(&self) -> (bool, bool) {
        let both = self.seeks_successor == Some(true);
        (both || self.agents.is_poor(), both || self.drivers.is_poor())
    }

    pub(crate) fn reaches_no_agent(&self) -> bool {
        self.all_agents_unreachable || (self.agents.is_poor() && self.agents.silent == self.agents.sampled)
    }
}

/// Why a member cannot do a leader's job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Defect {
    Stuck,
    Port(ClientPort),
    Agents,
    Drivers,
}

impl fmt::Display for Defect {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.reason())
    }
}

impl Defect {
    /// The worst first.
    const ALL: [Defect; 5] = [
        Defect::Stuck,
        Defect::Port(ClientPort::Http),
        Defect::Agents,
        Defect::Drivers,
        Defect::Port(ClientPort::ZooKeeper),
    ];

    /// By how much of the service it stops. ZooKeeper clients can use any master. Members exchange these numbers.
    pub(super) fn rank(self) -> u8 {
        match self {
            Defect::Stuck => replicated_log::Defect::FATAL,
            Defect::Port(ClientPort::Http) => 40,
            Defect::Agents => 30,
            Defect::Drivers => 20,
            Defect::Port(ClientPort::ZooKeeper) => 10,
        }
    }

    pub(super) fn reason(self) -> &'static str {
        match self {
            Defect::Stuck => "its event loop is stuck",
            Defect::Port(ClientPort::Http) => "the other masters cannot connect to its HTTP port",
            Defect::Port(ClientPort::ZooKeeper) => "the other masters cannot connect to its ZooKeeper port",
            Defect::Agents => "it cannot exchange messages with most agents, and another master can",
            Defect::Drivers => "it cannot connect to most scheduler drivers, and another master can",
        }
    }
}

/// The evidence of the voters that respond, by node id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Voters(pub(crate) BTreeMap<u64, Evidence>);

impl Voters {
    /// The worst: the others may follow from it.
    pub(crate) fn defect(&self, member: u64) -> Option<Defect> {
        self.defects(member).next()
    }

    pub(super) fn defects(&self, member: u64) -> impl Iterator<Item = Defect> {
        Defect::ALL.into_iter().filter(move |defect| self.has(member, *defect))
    }

    fn has(&self, member: u64, defect: Defect) -> bool {
        self.0.get(&member).is_some_and(|own| match defect {
            Defect::Stuck => own.stuck,
            Defect::Port(port) => own.addresses.contains_key(&port) && self.is_closed(member, port),
            Defect::Agents => self.0.values().any(|other| other.reaches_more_agents(own)),
            Defect::Drivers => self.0.values().any(|other| other.reaches_more_drivers(own)),
        })
    }

    /// The defects that are not ruled out for `member` in the place of `leader`, which may be the same.
    pub(super) fn doubts(&self, leader: u64, member: u64) -> impl Iterator<Item = Defect> {
        Defect::ALL.into_iter().filter(move |defect| {
            let (current, is_shared) = (&self.0[&leader], self.has(leader, *defect));
            let Some(it) = self.0.get(&member) else {
                return is_shared;
            };
            // It has to show that it reaches what the leader reaches.
            let may_lose = |current: Reach, own: Reach| {
                !own.is_good()
                    && (member == leader || (current.sampled > 0 && !current.is_poor() && it.seeks_successor.is_some()))
            };
            match *defect {
                _ if member != leader && it.resting && it.suspected.map_or(is_shared, |rank| rank == defect.rank()) => {
                    true
                }
                Defect::Stuck => false,
                Defect::Port(port) => is_shared && self.observers(member, port, true).next().is_none(),
                Defect::Agents if is_shared => !it.reaches_more_agents(current),
                Defect::Drivers if is_shared => !it.reaches_more_drivers(current),
                Defect::Agents => may_lose(current.agents, it.agents),
                Defect::Drivers => may_lose(current.drivers, it.drivers),
            }
        })
    }

    fn observers(&self, member: u64, port: ClientPort, accepts: bool) -> impl Iterator<Item = &Evidence> {
        let has_seen = move |it: &&Evidence| it.ports.get(&member).and_then(|ports| ports.get(&port)) == Some(&accepts);
        self.0.values().filter(has_seen)
    }

    fn is_closed(&self, member: u64, port: ClientPort) -> bool {
        let reaches_another = |it: &&Evidence| it.ports.values().any(|ports| ports.get(&port) == Some(&true));
        let failing = self.observers(member, port, false).filter(reaches_another).count();
        failing >= OBSERVERS_MIN && failing > self.observers(member, port, true).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three voters, all of whose ports accept connections, except for these pairs of observer and target.
    fn voters(closed: &[(u64, u64)]) -> Voters {
        let voter = |id: u64| Evidence {
            addresses: [(ClientPort::Http, SocketAddrV4::new([192, 0, 2, 1].into(), 5050))].into(),
            ports: (1..=3)
                .filter(|other| *other != id)
                .map(|other| (other, [(ClientPort::Http, !closed.contains(&(id, other)))].into()))
                .collect(),
            seeks_successor: Some(false),
            ..Evidence::default()
        };
        Voters((1..=3).map(|id| (id, voter(id))).collect())
    }

    fn reaching(sampled: u8, responding: [u8; 3]) -> Voters {
        let mut voters = voters(&[]);
        for (voter, responding) in voters.0.values_mut().zip(responding) {
            voter.agents = Reach {
                sampled,
                responding,
                silent: sampled - responding,
                ..Reach::default()
            };
        }
        voters
    }

    /// Member 1 leads. Returns its defect, and the voters that are known to have none.
    fn verdict(voters: &Voters) -> Option<(Defect, Vec<u64>)> {
        let flawless = (2..=3).filter(|id| voters.defects(*id).chain(voters.doubts(1, *id)).next().is_none());
        voters.defect(1).map(|defect| (defect, flawless.collect()))
    }

    #[test]
    fn a_port_is_defective_only_if_two_observers_reach_another_instead() {
        let closed = Some((Defect::Port(ClientPort::Http), vec![2, 3]));
        assert_eq!(verdict(&voters(&[(2, 1), (3, 1)])), closed);
        assert_eq!(verdict(&voters(&[(2, 1)])), None);
        assert_eq!(
            verdict(&voters(&[(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)])),
            None
        );
    }

    #[test]
    fn silent_agents_are_a_defect_only_if_another_voter_reaches_most_and_two_more() {
        assert_eq!(verdict(&reaching(15, [0, 0, 15])), Some((Defect::Agents, vec![3])));
        assert_eq!(verdict(&reaching(3, [1, 3, 2])), Some((Defect::Agents, vec![2])));
        for (sampled, responding) in [
            (15, [0; 3]),
            (15, [5; 3]),
            (15, [8, 15, 15]),
            (15, [7, 8, 8]),
            (1, [0, 1, 1]),
        ] {
            assert_eq!(verdict(&reaching(sampled, responding)), None, "{responding:?}");
        }
        let mut healing = reaching(15, [0, 0, 15]);
        healing.0.get_mut(&3).unwrap().agents.recovering = true;
        assert_eq!(verdict(&healing), None);
    }

    #[test]
    fn a_successor_has_to_reach_even_a_single_agent_of_the_leader() {
        let mut voters = reaching(1, [1, 0, 1]);
        let doubts = |voters: &Voters| [2, 3].map(|id| voters.doubts(1, id).next());
        assert_eq!(doubts(&voters), [Some(Defect::Agents), None]);
        voters.0.get_mut(&3).unwrap().agents = Reach::default();
        assert_eq!(doubts(&voters), [Some(Defect::Agents); 2]);
        assert_eq!(doubts(&reaching(1, [0; 3])), [None; 2]);
    }

    #[test]
    fn a_defect_and_a_recent_handover_count_against_a_successor() {
        let mut voters = voters(&[(1, 2), (3, 2)]);
        voters.0.get_mut(&1).unwrap().stuck = true;
        assert_eq!(verdict(&voters), Some((Defect::Stuck, vec![3])));
        voters.0.get_mut(&3).unwrap().resting = true;
        assert_eq!(verdict(&voters), Some((Defect::Stuck, vec![])));
    }
}
