//! Every defect that can be injected. New ones go here: [`Bug`] is exhaustive and released, so it gets no more variants.

use std::fmt::{Display, Formatter};
use std::str::FromStr;

use crate::{AgentBug, Bug, OperationBug, PartialBug, RepairBug, UnknownBug, ZkBug};

/// A defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Defect {
    /// One of those that [`Bug`] lists.
    Bug(Bug),
    /// The default Raft timers stay at 15, 50 and 100 ms, however slow the network and the disks are.
    FixedTimers,
    /// One in the ZooKeeper store.
    Zk(ZkBug),
    /// One in the agent.
    Agent(AgentBug),
    /// One in the handling of partial failures.
    Partial(PartialBug),
    /// One in the repair of damage.
    Repair(RepairBug),
    /// An operation is sent to an Apache Mesos agent again although an earlier copy may still arrive.
    UnfencedOperation,
    /// One in restores and changes of the masters.
    Operation(OperationBug),
}

impl Defect {
    /// All of them.
    pub fn all() -> impl Iterator<Item = Defect> {
        let bugs = Bug::ALL.iter().copied().map(Defect::Bug);
        bugs.chain([Defect::FixedTimers])
            .chain(ZkBug::ALL.iter().copied().map(Defect::Zk))
            .chain(AgentBug::ALL.iter().copied().map(Defect::Agent))
            .chain(PartialBug::ALL.iter().copied().map(Defect::Partial))
            .chain(RepairBug::ALL.iter().copied().map(Defect::Repair))
            .chain([Defect::UnfencedOperation])
            .chain(OperationBug::ALL.iter().copied().map(Defect::Operation))
    }

    /// As it is typed and reported.
    pub const fn name(self) -> &'static str {
        match self {
            Defect::Bug(bug) => bug.name(),
            Defect::FixedTimers => "fixed-timers",
            Defect::Zk(bug) => bug.name(),
            Defect::Agent(bug) => bug.name(),
            Defect::Partial(bug) => bug.name(),
            Defect::Repair(bug) => bug.name(),
            Defect::UnfencedOperation => "unfenced-operation",
            Defect::Operation(bug) => bug.name(),
        }
    }

    #[cfg(all(feature = "planted-bugs", debug_assertions))]
    pub(crate) const fn number(self) -> u32 {
        match self {
            Defect::Bug(bug) => bug as u32,
            Defect::FixedTimers => Bug::ALL.len() as u32,
            Defect::Zk(bug) => Bug::ALL.len() as u32 + 1 + bug as u32,
            Defect::Agent(bug) => (Bug::ALL.len() + 1 + ZkBug::ALL.len()) as u32 + bug as u32,
            Defect::Partial(bug) => (Bug::ALL.len() + 1 + ZkBug::ALL.len() + AgentBug::ALL.len()) as u32 + bug as u32,
            Defect::Repair(bug) => {
                Defect::Partial(PartialBug::ALL[0]).number() + PartialBug::ALL.len() as u32 + bug as u32
            }
            Defect::UnfencedOperation => Defect::Repair(RepairBug::ALL[0]).number() + RepairBug::ALL.len() as u32,
            Defect::Operation(bug) => Defect::UnfencedOperation.number() + 1 + bug as u32,
        }
    }
}

impl Display for Defect {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Defect {
    type Err = UnknownBug;

    fn from_str(name: &str) -> Result<Self, UnknownBug> {
        let found = Defect::all().find(|defect| defect.name() == name);
        found.ok_or_else(|| UnknownBug { name: name.to_owned() })
    }
}
