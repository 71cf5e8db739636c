//! The partial failures, and what a cluster owes its frameworks under each. Pure.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use super::Settings;
use crate::fault::FaultKind;
use crate::random::Random;

const HTTP_PORT: u16 = 5050;
const AGENT_PORT: u16 = 5051;
const RAFT_PORT: u16 = 5150;
const ZK_PORT: u16 = 2181;

/// The largest packet that passes under [`FaultKind::LargePackets`], as through a tunnel.
pub const SMALL_PACKET_BYTES: usize = 1400;

/// A host. Masters and agents are numbered from 0, and listen on their default ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Node {
    /// A master.
    Master(usize),
    /// An agent.
    Agent(usize),
    /// The framework.
    Framework,
}

/// The hosts that have a fault, or are at the other end of its links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Group {
    Leader(usize),
    Follower(usize),
    /// All masters but this one.
    Followers(usize),
    Agent(usize),
    Masters,
    Agents,
    Framework,
    Clients,
    All,
}

impl Group {
    fn contains(self, node: Node) -> bool {
        match self {
            Group::Leader(master) | Group::Follower(master) => node == Node::Master(master),
            Group::Followers(leader) => Group::Masters.contains(node) && node != Node::Master(leader),
            Group::Agent(agent) => node == Node::Agent(agent),
            Group::Masters => matches!(node, Node::Master(_)),
            Group::Agents => matches!(node, Node::Agent(_)),
            Group::Framework => node == Node::Framework,
            Group::Clients => !Group::Masters.contains(node),
            Group::All => true,
        }
    }
}

impl Display for Group {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Group::Leader(master) => write!(formatter, "the leader (master {})", master + 1),
            Group::Follower(master) => write!(formatter, "a follower (master {})", master + 1),
            Group::Followers(leader) => write!(formatter, "all masters but master {}", leader + 1),
            Group::Agent(agent) => write!(formatter, "agent {}", agent + 1),
            Group::Masters => formatter.write_str("all masters"),
            Group::Agents => formatter.write_str("all agents"),
            Group::Framework => formatter.write_str("the framework"),
            Group::Clients => formatter.write_str("the agents and the framework"),
            Group::All => formatter.write_str("all hosts"),
        }
    }
}

/// One partial failure.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    kind: FaultKind,
    victims: Group,
    /// `None` unless it is a fault of links.
    peers: Option<Group>,
    /// Seen from the victims.
    is_inbound: bool,
    port: u16,
    /// The leader is killed and restarted as the fault begins, so the election may choose a victim.
    pub(super) has_failover: bool,
}

impl Fault {
    /// One that may overlap with other faults, and so has no bound. `settings.seed` decides its victims.
    pub fn overlapping(kind: FaultKind, leader: usize, settings: &Settings) -> Fault {
        let draw = &mut Random::named(settings.seed, "overlapping");
        let mut fault = Fault {
            has_failover: false,
            ..Fault::draw(kind, leader, settings, draw)
        };
        // Alone, these two are harmless.
        match (fault.victims, fault.peers) {
            (Group::Follower(_) | Group::Masters, Some(Group::Agents)) if draw.percent(60) => {
                fault.victims = Group::Followers(leader)
            }
            (_, Some(Group::Masters | Group::All))
                if fault.port == HTTP_PORT && fault.is_inbound && draw.percent(60) =>
            {
                fault.port = ZK_PORT
            }
            _ => {}
        }
        fault
    }

    pub(super) fn draw(kind: FaultKind, leader: usize, settings: &Settings, draw: &mut Random) -> Fault {
        use {FaultKind as K, Group as G};
        let follower = G::Follower((leader + 1 + draw.below(settings.masters - 1)) % settings.masters);
        let (leader, agent) = (G::Leader(leader), G::Agent(draw.below(settings.agents)));
        let victims = match kind {
            // Only the masters use names.
            K::FirstNameServer | K::AllNameServers => *draw.one_of(&[follower, G::Masters]),
            K::Descriptors | K::Inodes => *draw.one_of(&[leader, leader, follower, agent, G::Agents]),
            _ => *draw.one_of(&[leader, leader, leader, leader, follower, follower, agent, G::Masters]),
        };
        let peers = match victims {
            G::Agent(_) => G::Masters,
            // A framework that reaches no master cannot be told from one that has died.
            G::Masters if kind != K::Forgotten => G::Agents,
            _ => *draw.one_of(&[G::Masters, G::Agents, G::Framework, G::Clients, G::All]),
        };
        let (is_inbound, port) = match (victims, peers) {
            _ if kind != K::OnePort => (draw.percent(50), 0),
            (G::Agent(_), _) => *draw.one_of(&[(true, AGENT_PORT), (false, HTTP_PORT)]),
            (_, G::Masters) => (draw.percent(50), *draw.one_of(&[RAFT_PORT, HTTP_PORT])),
            (_, G::Agents) => *draw.one_of(&[(true, HTTP_PORT), (false, AGENT_PORT)]),
            (_, G::All) => (true, *draw.one_of(&[HTTP_PORT, HTTP_PORT, ZK_PORT])),
            _ => (true, HTTP_PORT),
        };
        let needs_connections = matches!(kind, K::FirstNameServer | K::AllNameServers);
        Fault {
            kind,
            victims,
            peers: matches!(kind, K::OneWay | K::OnePort | K::Forgotten | K::LargePackets).then_some(peers),
            is_inbound,
            port,
            has_failover: needs_connections || (victims == follower && draw.percent(50)),
        }
    }

    /// Its kind.
    pub fn kind(&self) -> FaultKind {
        self.kind
    }

    /// Whether this host has the fault.
    pub fn hits(&self, node: Node) -> bool {
        self.victims.contains(node)
    }

    /// Whether it applies to packets from one host to this port of another.
    pub fn covers(&self, from: Node, to: Node, port: u16) -> bool {
        let links = |victim, peer| from != to && self.hits(victim) && self.peers.is_some_and(|it| it.contains(peer));
        match self.kind {
            FaultKind::OnePort if port != self.port => false,
            FaultKind::OnePort | FaultKind::OneWay if self.is_inbound => links(to, from),
            FaultKind::OnePort | FaultKind::OneWay => links(from, to),
            _ => links(to, from) || links(from, to),
        }
    }

    /// Whether some voter is well, and reaches a majority, the framework and most agents, which can start tasks.
    pub(super) fn is_survivable(&self) -> bool {
        match self.victims {
            Group::Agents => false,
            Group::Masters => self.peers.is_none() || self.kind == FaultKind::Forgotten,
            _ => true,
        }
    }

    /// The longest time without a launch, or else until `status` reports it.
    pub(super) fn bound(&self) -> Duration {
        Duration::from_secs(match (self.kind, self.peers) {
            (FaultKind::Forgotten, _) => 30,
            (_, Some(Group::Framework)) => 15,
            (FaultKind::OnePort, Some(Group::All)) | (FaultKind::StalledLog, _) if !self.has_failover => 5,
            _ => 10,
        })
    }

    pub(super) fn is_of_links(&self) -> bool {
        self.peers.is_some()
    }

    /// Whether another leader would do better, or the present one loses its quorum.
    pub(super) fn justifies_election(&self) -> bool {
        match self.victims {
            _ if self.has_failover => true,
            Group::Leader(_) => self.kind != FaultKind::StalledLog && self.peers != Some(Group::Framework),
            Group::Masters => self.kind == FaultKind::Forgotten && self.peers != Some(Group::Framework),
            _ => false,
        }
    }

    pub(super) fn justifies_lost_agent(&self) -> bool {
        matches!(self.victims, Group::Agent(_))
    }
}

impl Display for Fault {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let (name, victims) = (self.kind.name(), self.victims);
        let ends = self.peers.map(|peers| {
            if self.is_inbound {
                (peers, victims)
            } else {
                (victims, peers)
            }
        });
        match (self.kind, ends) {
            (_, None) => write!(formatter, "{name} on {victims}"),
            (FaultKind::OneWay, Some((from, to))) => write!(formatter, "{name} from {from} to {to}"),
            (FaultKind::OnePort, Some((from, to))) => write!(formatter, "{name} from {from} to {} of {to}", self.port),
            (_, Some((one, other))) => write!(formatter, "{name} between {one} and {other}"),
        }?;
        formatter.write_str(if self.has_failover { ", with a failover" } else { "" })
    }
}
