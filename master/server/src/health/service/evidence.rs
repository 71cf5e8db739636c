//! What each voter has observed, and the defects that follow from comparing them. Pure.
//!
//! A member has a defect only if another one does better. A dead rack, or a firewall in front of every master, is nobody's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddrV4;

use serde::{Deserialize, Serialize};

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
    /// Faults that do not keep it from leading, a sentence each.
    pub(crate) warnings: Vec<String>,
    pub(super) stuck: bool,
    /// It has handed over lately, and is no successor yet.
    pub(super) resting: bool,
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

    fn is_better_than(self, other: Reach, gained_min: u8) -> bool {
        let gained = self
            .responding
            .saturating_sub(other.sampled.saturating_sub(other.silent));
        other.is_poor() && !self.recovering && self.responding > self.sampled / 2 && gained >= gained_min
    }
}

impl Evidence {
    fn reaches_more_agents(&self, other: &Evidence) -> bool {
        self.agents.is_better_than(other.agents, AGENTS_GAINED_MIN)
    }

    /// Many clusters have only one framework.
    fn reaches_more_drivers(&self, other: &Evidence) -> bool {
        self.drivers.is_better_than(other.drivers, 1)
    }

    /// Whether most agents are silent, and whether most drivers are.
    pub(super) fn misses(&self) -> (bool, bool) {
        (self.agents.is_poor(), self.drivers.is_poor())
    }

    pub(crate) fn reaches_no_agent(&self) -> bool {
        self.all_agents_unreachable || (self.agents.is_poor() && self.agents.silent == self.agents.sampled)
    }
}

/// Why a member cannot do a leader's job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    Stuck,
    Port(ClientPort),
    Agents,
    Drivers,
}

impl fmt::Display for Defect {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Defect::Stuck => "its event loop is stuck",
            Defect::Port(ClientPort::Http) => "the other masters cannot connect to its HTTP port",
            Defect::Port(ClientPort::ZooKeeper) => "the other masters cannot connect to its ZooKeeper port",
            Defect::Agents => "it cannot exchange messages with most agents, and another master can",
            Defect::Drivers => "it cannot connect to most scheduler drivers, and another master can",
        })
    }
}

/// The evidence of the voters that respond, by node id. Releases up to 0.4.0 have none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Voters(pub(crate) BTreeMap<u64, Evidence>);

impl Voters {
    /// Only the first is named: the later ones may follow from it.
    pub(crate) fn defect(&self, member: u64) -> Option<Defect> {
        let own = self.0.get(&member)?;
        let port = || own.addresses.keys().find(|port| self.is_closed(member, **port));
        let another = |is_better: fn(&Evidence, &Evidence) -> bool| self.0.values().any(|other| is_better(other, own));
        (own.stuck.then_some(Defect::Stuck))
            .or_else(|| port().copied().map(Defect::Port))
            .or(another(Evidence::reaches_more_agents).then_some(Defect::Agents))
            .or(another(Evidence::reaches_more_drivers).then_some(Defect::Drivers))
    }

    /// The voters that are known to do better than a leader with this defect.
    pub(super) fn successors(&self, leader: u64, defect: Defect) -> Vec<u64> {
        let is_better = |id: u64, it: &Evidence| match defect {
            Defect::Stuck => true,
            Defect::Port(port) => self.observers(id, port, true).next().is_some(),
            Defect::Agents => it.reaches_more_agents(&self.0[&leader]),
            Defect::Drivers => it.reaches_more_drivers(&self.0[&leader]),
        };
        let able = self
            .0
            .iter()
            .filter(|(id, it)| !it.resting && self.defect(**id).is_none());
        able.filter(|(id, it)| is_better(**id, it)).map(|(id, _)| *id).collect()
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

    /// Member 1 leads.
    fn verdict(voters: &Voters) -> Option<(Defect, Vec<u64>)> {
        voters.defect(1).map(|defect| (defect, voters.successors(1, defect)))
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
    fn a_successor_has_no_defect_and_has_not_just_handed_over() {
        let mut voters = voters(&[(1, 2), (3, 2)]);
        voters.0.get_mut(&1).unwrap().stuck = true;
        assert_eq!(verdict(&voters), Some((Defect::Stuck, vec![3])));
        voters.0.get_mut(&3).unwrap().resting = true;
        assert_eq!(verdict(&voters), Some((Defect::Stuck, vec![])));
    }
}
