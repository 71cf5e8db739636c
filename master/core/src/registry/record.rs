//! The registry as a set of records: what snapshots hold and what the state hash sums over.
//!
//! Derived values (indexes, sums of resources) are not in records; they are computed again when a snapshot is read.

use std::sync::Arc;

use planted::{Bug, is_planted};
use serde::{Deserialize, Deserializer, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::command::UuidBytes;
use crate::ids::{AgentId, FrameworkId};
#[cfg(debug_assertions)]
use crate::registry::Rehearsal;
use crate::registry::cluster::ClusterRecord;
use crate::registry::scheduler::Scheduler;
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
    // New kinds go here; they are written once the cluster has their feature.
    #[cfg(debug_assertions)]
    Rehearsal(Arc<Rehearsal>),
}

impl Record {
    /// Appends the canonical encoding: equal records give equal bytes.
    pub(crate) fn encode_to(&self, bytes: &mut Vec<u8>) {
        postcard::serialize_with_flavor(self, Appending(bytes)).expect(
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

/// Postcard's output at the end of a buffer.
struct Appending<'a>(&'a mut Vec<u8>);

impl postcard::ser_flavors::Flavor for Appending<'_> {
    type Output = ();

    fn try_extend(&mut self, data: &[u8]) -> postcard::Result<()> {
        self.0.extend_from_slice(data);
        Ok(())
    }

    fn try_push(&mut self, data: u8) -> postcard::Result<()> {
        self.0.push(data);
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Without the detour over a box that serde takes: a restart reads a million of them.
fn into_arc<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Arc<T>, D::Error> {
    T::deserialize(deserializer).map(Arc::new)
}

impl Registry {
    /// Every record, in an order in which they can be put back: what others refer to comes first.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let executors = self.agents.values().flat_map(|agent| agent.executors.values());
        let unreachable_tasks = self
            .histories
            .values()
            .flat_map(|history| history.unreachable.iter_numbered());
        let completed_tasks = self.histories.values().flat_map(|history| history.completed.iter());
        let recorded_tasks = self
            .tasks
            .len()
            .saturating_sub(is_planted(Bug::SnapshotSkipsTask).into());
        let version = self.version.iter().cloned().map(Record::Version);
        version
            .chain(std::iter::once(Record::Cluster(self.cluster().into())))
            .chain(self.settings.iter().cloned().map(Record::Settings))
            .chain(self.frameworks.values().cloned().map(Record::Framework))
            .chain(
                self.completed_frameworks
                    .iter_numbered()
                    .map(|(number, _, framework)| Record::CompletedFramework(number, framework.clone())),
            )
            .chain(self.agents.values().map(|agent| Record::Agent(agent.record.clone())))
            .chain(
                self.unreachable_agents
                    .iter_numbered()
                    .map(|(number, _, agent)| Record::UnreachableAgent(number, agent.clone())),
            )
            .chain(
                self.gone_agents
                    .iter_numbered()
                    .map(|(number, _, agent)| Record::GoneAgent(number, agent.clone())),
            )
            .chain(executors.cloned().map(Record::Executor))
            .chain(self.tasks.values().take(recorded_tasks).cloned().map(Record::Task))
            .chain(unreachable_tasks.map(|(number, _, task)| Record::UnreachableTask(number, task.clone())))
            .chain(completed_tasks.map(|(number, task)| Record::CompletedTask(*number, task.clone())))
            .chain(self.quotas.values().cloned().map(Record::Quota))
            .chain(self.weights.values().cloned().map(Record::Weight))
            .chain(
                self.providers
                    .iter()
                    .map(|(agent_id, providers)| Record::Providers(agent_id.clone(), providers.clone())),
            )
            .chain((self.ended_operations.iter()).map(|(id, it)| Record::EndedOperations(id.clone(), it.clone())))
            .chain((self.schedulers.iter()).map(|(id, it)| Record::Scheduler(id.clone(), it.clone())))
            .chain(self.operations.values().cloned().map(Record::Operation))
            .chain(self.deactivations.values().cloned().map(Record::Deactivation))
            .chain(self.machines.values().cloned().map(Record::Machine))
            .chain(self.restoration.iter().cloned().map(Record::Restoration))
            .chain(self.leaderships.values().cloned().map(Record::Leadership))
            .chain(self.enrollment.records().map(Record::Enrollment))
            .chain(self.zookeeper.records().map(Record::ZooKeeper))
            .chain(self.rehearsal_record())
    }

    fn rehearsal_record(&self) -> Option<Record> {
        #[cfg(debug_assertions)]
        return self.rehearsal.clone().map(Record::Rehearsal);
        #[cfg(not(debug_assertions))]
        None
    }

    /// Equal registries have equal hashes, on every replica and after every restart: the wrapping sum over the hashes of
    /// all records, kept up to date with each change. Costs a hash of the cluster record.
    pub fn state_hash(&self) -> u128 {
        self.records_hash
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
