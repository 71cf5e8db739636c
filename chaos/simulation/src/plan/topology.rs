//! The members of a cluster at its start, and the hosts of a run.

use std::ops::Range;

use anyhow::Result;
use chaos::partial::Node;
use chaos::workload::OPERATED_HOSTS;
use client::MasterList;

use crate::cluster::master_list;
use crate::network::HostId;
use crate::random;

/// The machines are numbered in this order: voters, spares, learners, idle ones.
#[derive(Clone, Debug)]
pub(crate) struct Topology {
    pub(crate) voters: usize,
    /// The voters that bootstrap. If that is one, the others join it.
    pub(crate) founders: usize,
    pub(crate) spares: usize,
    pub(crate) learners: usize,
    /// Machines without a master at the start, for new members.
    pub(crate) idle: usize,
    /// Real ones.
    pub(crate) agents: usize,
    /// Whether the machines alternate between three zones.
    pub(crate) has_zones: bool,
    pub(crate) has_relays: bool,
    /// Whether the members know each other by name.
    pub(crate) has_names: bool,
    /// Whether the masters support only the previous cluster version until they are upgraded.
    pub(crate) is_outdated: bool,
    /// The machine with `--hold_cluster_version`.
    pub(crate) holder: Option<HostId>,
}

impl Topology {
    pub(super) fn draw(seed: u64, voters: Option<usize>) -> Topology {
        let mut random = random::stream(seed, "topology");
        let voters = voters.unwrap_or(*random.one_of(&[1, 3, 3, 3, 3, 5]));
        let is_outdated = random.percent(12);
        Topology {
            voters,
            founders: if random.percent(20) { 1 } else { voters },
            spares: if voters > 1 && random.percent(18) {
                *random.one_of(&[1, 1, 2])
            } else {
                0
            },
            learners: random.percent(10).into(),
            idle: 2,
            agents: 0,
            has_zones: random.percent(40),
            has_relays: random.percent(10),
            has_names: random.percent(50),
            is_outdated,
            holder: (is_outdated && random.percent(50)).then(|| random.between(0, voters as u64 - 1) as usize),
        }
    }

    pub(crate) fn members(&self) -> usize {
        self.voters + self.spares + self.learners
    }

    pub(crate) fn zone(&self, host: HostId) -> Option<usize> {
        self.has_zones.then_some(host % 3)
    }

    pub(super) fn hosts(&self) -> Hosts {
        let count = self.members() + self.idle;
        Hosts {
            machines: 0..count,
            observer: count,
            hollow: count + 1,
            clients: count + 2,
            agents: count + 3..count + 3 + self.agents,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Hosts {
    /// Those that may run a master.
    pub(crate) machines: Range<HostId>,
    /// It has no faults, and runs the checks, the operator's commands and the processes of the real agents' tasks.
    pub(crate) observer: HostId,
    pub(crate) hollow: HostId,
    pub(crate) clients: HostId,
    pub(crate) agents: Range<HostId>,
}

impl Hosts {
    pub(crate) fn names(&self) -> Vec<String> {
        let machines = self.machines.clone().map(|host| format!("m{}", host + 1));
        let agents = (1..=self.agents.len()).map(|number| format!("{OPERATED_HOSTS}{number}"));
        machines
            .chain(["observer", "agents", "clients"].map(str::to_owned))
            .chain(agents)
            .collect()
    }

    /// What each host is to a partial failure. The hollow agents count as the last agent.
    pub(crate) fn nodes(&self) -> Vec<Option<Node>> {
        let others = [None, Some(Node::Agent(self.agents.len())), Some(Node::Framework)];
        let agents = (0..self.agents.len()).map(Node::Agent).map(Some);
        self.machines
            .clone()
            .map(Node::Master)
            .map(Some)
            .chain(others)
            .chain(agents)
            .collect()
    }

    /// The hosts of agents and frameworks.
    pub(crate) fn users(&self) -> Vec<HostId> {
        (self.hollow..self.agents.end).collect()
    }

    /// All machines, as clients are told of them.
    pub(crate) fn master_list(&self) -> Result<MasterList> {
        master_list(self.machines.clone())
    }
}
