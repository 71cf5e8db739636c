//! The registry as a set of records: what snapshots hold and what the state hash sums over.
//!
//! Derived values (indexes, sums of resources) are not in records; they are computed again when a snapshot is read.

use std::sync::Arc;

use planted::Bug;
use serde::{Deserialize, Deserializer, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::command::UuidBytes;
use crate::encoded::Decoded;
use crate::ids::{AgentId, FrameworkId};
#[cfg(debug_assertions)]
use crate::registry::Rehearsal;
use crate::registry::cluster::ClusterRecord;
use crate::registry::extension::{Entity, Extension};
use crate::registry::scheduler::Scheduler;
use crate::registry::table::AnyTable;
use crate::registry::{
    AgentRecord, ClusterSettings, CompletedFramework, Deactivation, Executor, Framework, GoneAgent, LeadershipRecord,
    Machine, Operation, Provider, Quota, Registry, Restoration, Task, UnreachableAgent, Weight,
};
use crate::version::ClusterVersion;

/// One record. Append-only: snapshots of older versions are read too. Numbers order the bounded lists.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Record {
    Cluster(ClusterRecord),
    Framework(Arc<Framework>),
    CompletedFramework(u64, Arc<CompletedFramework>),
    Agent(#[serde(deserialize_with = "into_arc")] Arc<AgentRecord>),
    UnreachableAgent(u64, Arc<UnreachableAgent>),
    GoneAgent(u64, Arc<GoneAgent>),
    Executor(Arc<Executor>),
    Task(#[serde(deserialize_with = "into_arc")] Arc<Task>),
    UnreachableTask(u64, Arc<Task>),
    CompletedTask(u64, #[serde(deserialize_with = "into_arc")] Arc<Task>),
    Quota(Arc<Quota>),
    Weight(Arc<Weight>),
    Operation(Arc<Operation>),
    Deactivation(Arc<Deactivation>),
    Machine(Arc<Machine>),
    /// Comes first, so that who cannot read what follows knows why.
    Version(Arc<ClusterVersion>),
    Restoration(Arc<Restoration>),
    Leadership(Arc<LeadershipRecord>),
    ZooKeeper(zookeeper_tree::Record),
    /// Comes before the lists that it limits.
    Settings(Arc<ClusterSettings>),
    Providers(AgentId, Arc<[Provider]>),
    EndedOperations(AgentId, Arc<[UuidBytes]>),
    Scheduler(FrameworkId, Scheduler),
    Enrollment(enrollment::Record),
    Extension(Entity, Decoded<Extension>),
    // New kinds go here; they are written once the cluster has their feature. A new field goes into `Extension`.
    #[cfg(debug_assertions)]
    Rehearsal(Arc<Rehearsal>),
}

impl Record {
    /// Appends the canonical encoding: equal records give equal bytes.
    pub(crate) fn encode_to(&self, bytes: &mut Vec<u8>) {
        postcard::to_extend(self, bytes).expect(
            "a record is made of integers, texts, bytes and lists of known length, which postcard always encodes",
        );
    }

    /// Hash of the canonical encoding.
    pub(crate) fn hash(&self) -> u128 {
        /// Room for nearly every task.
        const USUAL_BYTES: usize = 512;
        if let Record::ZooKeeper(record) = self {
            return record.hash();
        }
        match postcard::to_slice(self, &mut [0; USUAL_BYTES]) {
            Ok(bytes) => xxh3_128(bytes),
            Err(_) => self.hash_in(&mut Vec::with_capacity(4 * USUAL_BYTES)),
        }
    }

    /// The same, in memory that is used again.
    pub(crate) fn hash_in(&self, buffer: &mut Vec<u8>) -> u128 {
        if let Record::ZooKeeper(record) = self {
            return record.hash();
        }
        buffer.clear();
        self.encode_to(buffer);
        xxh3_128(buffer)
    }
}

/// Without the detour over a box that serde takes: a restart reads a million of them.
fn into_arc<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Arc<T>, D::Error> {
    T::deserialize(deserializer).map(Arc::new)
}

impl Registry {
    /// In the order of snapshots. The pattern has no `..`, so that a new field cannot be forgotten.
    fn tables(&self) -> [&dyn AnyTable; 21 + cfg!(debug_assertions) as usize] {
        let Registry {
            cluster: _,
            zookeeper: _,
            agents_by_pid: _,
            unreachable_by_agent: _,
            version,
            settings,
            frameworks,
            completed_frameworks,
            agents,
            unreachable_agents,
            gone_agents,
            tasks,
            histories,
            quotas,
            weights,
            providers,
            ended_operations,
            schedulers,
            operations,
            deactivations,
            machines,
            restoration,
            leaderships,
            enrollment,
            extensions,
            #[cfg(debug_assertions)]
            rehearsal,
        } = self;
        [
            version,
            settings,
            frameworks,
            completed_frameworks,
            agents,
            unreachable_agents,
            gone_agents,
            tasks,
            histories,
            quotas,
            weights,
            providers,
            ended_operations,
            schedulers,
            operations,
            deactivations,
            machines,
            restoration,
            leaderships,
            enrollment,
            extensions,
            #[cfg(debug_assertions)]
            rehearsal,
        ]
    }

    /// Every record, in an order in which they can be put back: what others refer to comes first.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let [
            version,
            settings,
            frameworks,
            completed,
            agents,
            unreachable,
            gone,
            tasks,
            histories,
            rest @ ..,
        ] = self.tables();
        let is_executor = |record: &Record| matches!(record, Record::Executor(_));
        let is_completed = |record: &Record| matches!(record, Record::CompletedTask(..));
        let recorded_tasks = self
            .tasks
            .len()
            .saturating_sub(Bug::SnapshotSkipsTask.is_injected().into());
        version
            .records()
            .chain([Record::Cluster(self.cluster().into())])
            .chain(
                [settings, frameworks, completed]
                    .into_iter()
                    .flat_map(AnyTable::records),
            )
            .chain(agents.records().filter(move |record| !is_executor(record)))
            .chain([unreachable, gone].into_iter().flat_map(AnyTable::records))
            .chain(agents.records().filter(is_executor))
            .chain(tasks.records().take(recorded_tasks))
            .chain(histories.records().filter(move |record| !is_completed(record)))
            .chain(histories.records().filter(is_completed))
            .chain(rest.into_iter().flat_map(AnyTable::records))
            .chain(self.zookeeper.records().map(Record::ZooKeeper))
    }

    /// Equal registries have equal hashes, on every replica and after every restart: the wrapping sum over the hashes of
    /// all records, kept up to date with each change. Costs a hash of the cluster record.
    pub fn state_hash(&self) -> u128 {
        let tables = self.tables().into_iter().map(AnyTable::hash);
        tables
            .fold(0, u128::wrapping_add)
            .wrapping_add(self.zookeeper.state_hash())
            .wrapping_add(Record::Cluster(self.cluster().into()).hash())
    }

    /// The same, computed anew from every record.
    pub(crate) fn recomputed_state_hash(&self) -> u128 {
        let mut buffer = Vec::new();
        self.records()
            .fold(0, |sum, record| sum.wrapping_add(record.hash_in(&mut buffer)))
    }
}
