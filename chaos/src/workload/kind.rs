//! Every workload. New ones go here: [`Workload`] is exhaustive and released.

use std::str::FromStr;

use super::{UnknownWorkload, Workload, ZkWorkload};

/// A workload of any API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WorkloadKind {
    /// Uses the Mesos APIs.
    Mesos(Workload),
    /// Uses the ZooKeeper store.
    ZooKeeper(ZkWorkload),
}

impl WorkloadKind {
    /// All of them.
    pub fn all() -> impl Iterator<Item = WorkloadKind> {
        let mesos = Workload::ALL.iter().copied().map(WorkloadKind::Mesos);
        mesos.chain(ZkWorkload::ALL.iter().copied().map(WorkloadKind::ZooKeeper))
    }

    /// The name in flags and histories.
    pub const fn name(self) -> &'static str {
        match self {
            WorkloadKind::Mesos(workload) => workload.name(),
            WorkloadKind::ZooKeeper(workload) => workload.name(),
        }
    }

    /// A one-line description.
    pub const fn what(self) -> &'static str {
        match self {
            WorkloadKind::Mesos(workload) => workload.what(),
            WorkloadKind::ZooKeeper(workload) => workload.what(),
        }
    }

    pub(crate) fn needs_store(&self) -> bool {
        matches!(self, WorkloadKind::ZooKeeper(_))
    }
}

impl FromStr for WorkloadKind {
    type Err = UnknownWorkload;

    fn from_str(name: &str) -> Result<Self, UnknownWorkload> {
        let found = WorkloadKind::all().find(|kind| kind.name() == name);
        found.ok_or_else(|| UnknownWorkload { name: name.to_owned() })
    }
}
