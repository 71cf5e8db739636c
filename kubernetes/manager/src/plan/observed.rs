//! The planner's input: what the masters, the executors, etcd and Kubernetes report.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use kubernetes_api::NodeCounts;

use crate::component::protocol::{Report, VolumeReport};
use crate::peer_address::PeerAddress;
use crate::sizing::Size;
use crate::state::{Component, Member, Role};

#[derive(Clone, Debug, Default)]
pub(crate) struct Observed {
    /// Seconds since the Unix epoch.
    pub(crate) now: u64,
    /// The registered agents, by id.
    pub(crate) agents: BTreeMap<String, Agent>,
    /// Agents that have yet to reregister after a master failover. Nothing is known about them.
    pub(crate) recovering: BTreeSet<String>,
    /// Agents that will never return. All other missing agents are unreachable.
    pub(crate) gone: BTreeSet<String>,
    /// Those of them that were marked gone. The masters do not know the others, which a restore may be the cause of.
    pub(crate) marked_gone: BTreeSet<String>,
    /// Agents whose identities were revoked. They count as neither registered nor recovering.
    pub(crate) revoked: BTreeSet<String>,
    /// The tasks that have not ended, except on unreachable agents.
    pub(crate) tasks: Vec<Task>,
    /// Why the previous task of a member's component failed.
    pub(crate) failures: BTreeMap<(u64, Component), String>,
    /// `None` without a quorum.
    pub(crate) etcd: Option<Membership>,
    /// The objects that the framework needs exist.
    pub(crate) is_provisioned: bool,
    pub(crate) nodes: NodeCounts,
    /// Those that an operation waits for.
    pub(crate) awaited_nodes: NodeCounts,
    /// Another cluster of this name has a volume.
    pub(crate) has_namesake: bool,
    /// The name and the problem of a node of the newest generation whose programs exit, unless another is ready.
    pub(crate) broken_node: Option<(String, String)>,
    /// The Kubernetes objects no longer depend on the keys that the next stage of the rotation removes.
    pub(crate) are_objects_rotated: bool,
}

impl Observed {
    pub(crate) fn hostname<'a>(&'a self, agent: &'a str) -> &'a str {
        self.agents.get(agent).map_or(agent, |it| &it.hostname)
    }

    /// The task that has the agent's volume, whichever member it is for.
    pub(crate) fn volume_user(&self, agent: &str) -> Option<&Task> {
        self.tasks
            .iter()
            .find(|it| it.component == Component::Etcd && it.agent == agent)
    }

    pub(crate) fn volumes(&self) -> impl Iterator<Item = (&Task, &VolumeReport)> {
        self.tasks.iter().filter_map(|task| Some((task, task.volume()?)))
    }

    /// That of the newest copy of the record.
    pub(crate) fn newest_generation(&self) -> u64 {
        self.volumes().map(|(_, it)| it.generation).max().unwrap_or(0)
    }

    /// Whether the agent's volume has shown its copy of the record.
    pub(crate) fn is_read(&self, agent: &str) -> bool {
        self.volume_user(agent)
            .and_then(Task::volume)
            .is_some_and(|it| it.generation > 0)
    }

    pub(crate) fn task(&self, member: &Member, component: Component) -> Option<&Task> {
        let mut tasks = self.tasks.iter();
        tasks.find(|task| (task.member, &task.agent, task.component) == (member.id, &member.agent, component))
    }

    pub(crate) fn peer(&self, member: &Member) -> Option<&Peer> {
        self.etcd.as_ref()?.at(member.ip)
    }

    pub(crate) fn is_healthy(&self, member: &Member, component: Component) -> bool {
        self.task(member, component).is_some_and(|task| match component {
            Component::Etcd => self.peer(member).is_some_and(|peer| peer.is_healthy),
            _ => task.report.as_ref().is_some_and(|report| report.is_healthy),
        })
    }

    /// Whether the component is healthy with the current program and settings.
    pub(super) fn is_proven(&self, member: &Member, component: Component) -> bool {
        self.is_healthy(member, component) && self.task(member, component).is_some_and(|task| task.is_current)
    }

    /// Those of the voters that have responded. Empty without a quorum.
    pub(crate) fn databases(&self) -> impl Iterator<Item = Database> {
        let etcd = self.etcd.iter();
        etcd.flat_map(|etcd| etcd.databases().map(|(_, database)| database))
    }

    pub(super) fn is_complete(&self, member: &Member) -> bool {
        Component::ALL
            .into_iter()
            .all(|component| self.is_healthy(member, component))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Agent {
    pub(crate) hostname: String,
    pub(crate) ip: Ipv4Addr,
    /// Region and zone; empty without a fault domain.
    pub(crate) domain: (String, String),
    pub(crate) availability: Availability,
    /// It has the cluster's attributes.
    pub(crate) is_selected: bool,
    /// It has a reservation of this cluster.
    pub(crate) is_reserved: bool,
    pub(crate) has_volume: bool,
    /// That reservation, with its volume.
    pub(crate) reserved: Size,
    pub(crate) volume_mb: u64,
    /// Why the rest of a member's reservation does not fit.
    pub(crate) shortage: Option<String>,
    /// It has no room for a new node.
    pub(crate) is_full: bool,
}

impl Agent {
    pub(crate) fn should_be_node(&self) -> bool {
        self.is_selected && matches!(self.availability, Availability::Active | Availability::Disconnected)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Availability {
    Active,
    Disconnected,
    Deactivated,
    Draining,
}

impl Availability {
    /// Why the agent takes no new tasks.
    pub(super) fn obstacle(self) -> Option<&'static str> {
        match self {
            Availability::Active => None,
            Availability::Disconnected => Some("is disconnected"),
            Availability::Deactivated => Some("is deactivated"),
            Availability::Draining => Some("is drained"),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Task {
    pub(crate) id: String,
    pub(crate) agent: String,
    pub(crate) member: u64,
    pub(crate) component: Component,
    /// How many times its usual memory limit it has.
    pub(crate) limit_factor: u32,
    /// It has the current program, settings and certificates, and nobody has asked to kill it.
    pub(crate) is_current: bool,
    /// `None` if its executor has not reported lately.
    pub(crate) report: Option<Report>,
    /// It has not for minutes, although others on its agent have. Such a task is not current.
    pub(crate) is_silent: bool,
}

impl Task {
    pub(crate) fn volume(&self) -> Option<&VolumeReport> {
        self.report.as_ref()?.volume.as_ref()
    }

    /// Whether its executor has reported this.
    pub(crate) fn reports(&self, fact: impl FnOnce(&Report) -> bool) -> bool {
        self.report.as_ref().is_some_and(fact)
    }
}

/// What a member of etcd says about its database.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Database {
    pub(crate) size_mb: u64,
    pub(crate) used_mb: u64,
    pub(crate) quota_mb: u64,
    pub(crate) revision: u64,
    /// The alarms apply to all members, whichever has raised them.
    pub(crate) has_space_alarm: bool,
    pub(crate) has_corruption_alarm: bool,
}

/// The result of a linearizable read of etcd's members.
#[derive(Clone, Debug, Default)]
pub(crate) struct Membership(pub(crate) Vec<Peer>);

#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// etcd's own id.
    pub(crate) id: u64,
    /// `None` until it has first started.
    pub(crate) member: Option<u64>,
    /// Where it is.
    pub(crate) ip: Ipv4Addr,
    /// Where etcd believes it to be.
    pub(crate) listed: PeerAddress,
    pub(crate) is_learner: bool,
    /// A voter has just served a linearizable read; a learner has a leader.
    pub(crate) is_healthy: bool,
    pub(crate) database: Option<Database>,
}

impl Membership {
    /// Those of the voters that have responded.
    pub(crate) fn databases(&self) -> impl Iterator<Item = (&Peer, Database)> {
        self.voters().filter_map(|peer| Some((peer, peer.database?)))
    }

    pub(crate) fn at(&self, ip: Ipv4Addr) -> Option<&Peer> {
        self.0.iter().find(|peer| peer.ip == ip)
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &Peer> {
        self.0.iter().filter(|peer| !peer.is_learner)
    }

    fn healthy_without(&self, ip: Ipv4Addr) -> usize {
        self.voters().filter(|peer| peer.is_healthy && peer.ip != ip).count()
    }

    pub(super) fn can_stop(&self, ip: Ipv4Addr) -> bool {
        self.healthy_without(ip) > self.voters().count() / 2
    }

    pub(super) fn can_remove(&self, peer: &Peer) -> bool {
        peer.is_learner || self.healthy_without(peer.ip) > (self.voters().count() - 1) / 2
    }
}

impl Member {
    /// Whether its etcd has joined, after which it cannot start without its data.
    pub(crate) fn has_started(&self, etcd: Option<&Membership>) -> bool {
        self.role == Role::Voter
            || etcd
                .and_then(|etcd| etcd.at(self.ip))
                .is_some_and(|peer| peer.member.is_some())
    }
}
