//! The collections in tables, and the records of their rows.

use std::iter::once;
use std::sync::Arc;

use imbl::OrdMap;

use super::{Put, Row, Rows, Table, Take};
use crate::command::UuidBytes;
use crate::encoded::Decoded;
use crate::ids::{AgentId, ExecutorId, FrameworkId, TaskId};
use crate::registry::extension::{Entity, Extension};
use crate::registry::live_tasks::LiveTasks;
use crate::registry::record::Record;
use crate::registry::scheduler::Scheduler;
use crate::registry::store::total_resources;
use crate::registry::{
    Agent, AgentRecord, ClusterSettings, CompletedFramework, Deactivation, Executor, Framework, GoneAgent, History,
    LeadershipRecord, Machine, MachineName, Operation, Provider, Quota, Restoration, Ring, Task, UnreachableAgent,
    Weight,
};
use crate::resources::Resources;
use crate::version::ClusterVersion;

/// Rows that are one record each.
macro_rules! rows {
    ($($type:ty: $row:pat => $record:expr;)*) => {$(
        impl Row for $type {
            fn into_records(self) -> impl Iterator<Item = Record> {
                let $row = self;
                once($record)
            }
        }
    )*};
}

rows! {
    Arc<ClusterVersion>: it => Record::Version(it);
    Arc<ClusterSettings>: it => Record::Settings(it);
    Arc<Restoration>: it => Record::Restoration(it);
    (FrameworkId, Arc<Framework>): (_, it) => Record::Framework(it);
    (FrameworkId, Scheduler): (id, it) => Record::Scheduler(id, it);
    (u64, FrameworkId, Arc<CompletedFramework>): (number, _, it) => Record::CompletedFramework(number, it);
    Arc<AgentRecord>: it => Record::Agent(it);
    (u64, AgentId, Arc<UnreachableAgent>): (number, _, it) => Record::UnreachableAgent(number, it);
    (u64, AgentId, Arc<GoneAgent>): (number, _, it) => Record::GoneAgent(number, it);
    Arc<Executor>: it => Record::Executor(it);
    Arc<Task>: it => Record::Task(it);
    UnreachableTask: UnreachableTask(number, it) => Record::UnreachableTask(number, it);
    CompletedTask: CompletedTask(number, it) => Record::CompletedTask(number, it);
    (Arc<str>, Arc<Quota>): (_, it) => Record::Quota(it);
    (Arc<str>, Arc<Weight>): (_, it) => Record::Weight(it);
    (AgentId, Arc<[Provider]>): (id, it) => Record::Providers(id, it);
    (AgentId, Arc<[UuidBytes]>): (id, it) => Record::EndedOperations(id, it);
    ((AgentId, u64), Arc<Operation>): (_, it) => Record::Operation(it);
    (AgentId, Arc<Deactivation>): (_, it) => Record::Deactivation(it);
    (MachineName, Arc<Machine>): (_, it) => Record::Machine(it);
    (u64, Arc<LeadershipRecord>): (_, it) => Record::Leadership(it);
    enrollment::Record: it => Record::Enrollment(it);
    (Entity, Decoded<Extension>): (entity, it) => Record::Extension(entity, it);
}

#[cfg(debug_assertions)]
rows! {
    Arc<crate::registry::Rehearsal>: it => Record::Rehearsal(it);
}

// At most one row

impl<R: Row> Rows for Option<R> {
    fn records(&self) -> impl Iterator<Item = Record> {
        self.iter().cloned().flat_map(Row::into_records)
    }
}

impl<R: Row> Put<R> for Option<R> {
    fn put(&mut self, row: R) -> Option<R> {
        self.replace(row)
    }
}

// Maps: a row is a key and its value

impl<K: Ord + Clone, V: Clone> Rows for OrdMap<K, V>
where
    (K, V): Row,
{
    fn records(&self) -> impl Iterator<Item = Record> {
        self.iter()
            .flat_map(|(key, value)| (key.clone(), value.clone()).into_records())
    }
}

impl<K: Ord + Clone, V: Clone> Put<(K, V)> for OrdMap<K, V>
where
    (K, V): Row,
{
    fn put(&mut self, (key, value): (K, V)) -> Option<(K, V)> {
        self.insert(key.clone(), value).map(|former| (key, former))
    }
}

impl<K: Ord + Clone, V: Clone> Take<&K> for OrdMap<K, V>
where
    (K, V): Row,
{
    type Row = (K, V);

    fn take(&mut self, key: &K) -> Option<(K, V)> {
        self.remove_with_key(key)
    }
}

// Bounded lists: a row is a number, a key and a value

impl<K: Ord + Clone, V> Rows for Ring<K, V>
where
    (u64, K, Arc<V>): Row,
{
    fn records(&self) -> impl Iterator<Item = Record> {
        self.iter_numbered()
            .flat_map(|(number, key, value)| (number, key.clone(), value.clone()).into_records())
    }
}

impl<K: Ord + Clone, V> Put<(u64, K, Arc<V>)> for Ring<K, V>
where
    (u64, K, Arc<V>): Row,
{
    fn put(&mut self, (number, key, value): (u64, K, Arc<V>)) -> Option<(u64, K, Arc<V>)> {
        self.push(number, key, value).map(|(key, former)| (number, key, former))
    }
}

impl<K: Ord + Clone, V> Take<&K> for Ring<K, V>
where
    (u64, K, Arc<V>): Row,
{
    type Row = (u64, K, Arc<V>);

    fn take(&mut self, key: &K) -> Option<Self::Row> {
        self.remove(key).map(|(number, value)| (number, key.clone(), value))
    }
}

// Admitted agents, each with its executors

pub(in crate::registry) type Agents = OrdMap<AgentId, Arc<Agent>>;

impl Row for (AgentId, Arc<Agent>) {
    fn into_records(self) -> impl Iterator<Item = Record> {
        let executors = Vec::from_iter(self.1.executors.values().cloned().map(Record::Executor));
        once(Record::Agent(self.1.record.clone())).chain(executors)
    }
}

/// Keeps the agent's executors, and derives its total.
impl Put<Arc<AgentRecord>> for Agents {
    fn put(&mut self, record: Arc<AgentRecord>) -> Option<Arc<AgentRecord>> {
        let former = self.get(&record.id);
        let agent = Agent {
            total: total_resources(&record),
            used: former.map_or_else(Resources::new, |former| former.used.clone()),
            executors: former.map_or_else(OrdMap::new, |former| former.executors.clone()),
            record,
        };
        let former = self.insert(agent.id.clone(), Arc::new(agent))?;
        Some(former.record.clone())
    }
}

impl Put<Arc<Executor>> for Agents {
    fn put(&mut self, executor: Arc<Executor>) -> Option<Arc<Executor>> {
        let Some(agent) = self.get_mut(&executor.agent_id) else {
            return Some(executor);
        };
        let key = (executor.framework_id.clone(), executor.id.clone());
        Arc::make_mut(agent).executors.insert(key, executor)
    }
}

impl Take<(&AgentId, &FrameworkId, &ExecutorId)> for Agents {
    type Row = Arc<Executor>;

    fn take(&mut self, (agent_id, framework_id, id): (&AgentId, &FrameworkId, &ExecutorId)) -> Option<Arc<Executor>> {
        let agent = Arc::make_mut(self.get_mut(agent_id)?);
        agent.executors.remove(&(framework_id.clone(), id.clone()))
    }
}

impl Table<Agents> {
    /// Derived, and therefore in no record.
    pub(in crate::registry) fn used_mut(&mut self, agent_id: &AgentId) -> Option<&mut Resources> {
        Some(&mut Arc::make_mut(self.rows.get_mut(agent_id)?).used)
    }
}

// Live tasks

impl Rows for LiveTasks {
    fn records(&self) -> impl Iterator<Item = Record> {
        self.values().cloned().map(Record::Task)
    }
}

impl Put<Arc<Task>> for LiveTasks {
    fn put(&mut self, task: Arc<Task>) -> Option<Arc<Task>> {
        self.insert(&task)
    }
}

impl Take<(&FrameworkId, &TaskId)> for LiveTasks {
    type Row = Arc<Task>;

    fn take(&mut self, (framework_id, task_id): (&FrameworkId, &TaskId)) -> Option<Arc<Task>> {
        self.remove(framework_id, task_id)
    }
}

// The frameworks' histories

pub(in crate::registry) type Histories = OrdMap<FrameworkId, Arc<History>>;

/// With its number in the list.
#[derive(Clone)]
pub(in crate::registry) struct UnreachableTask(pub u64, pub Arc<Task>);

/// With its number in the list.
#[derive(Clone)]
pub(in crate::registry) struct CompletedTask(pub u64, pub Arc<Task>);

impl Row for (FrameworkId, Arc<History>) {
    fn into_records(self) -> impl Iterator<Item = Record> {
        let (unreachable, completed) = (self.1.unreachable.entries.clone(), self.1.completed.clone());
        (unreachable.into_iter())
            .map(|(number, (_, task))| Record::UnreachableTask(number, task))
            .chain((completed.into_iter()).map(|(number, task)| Record::CompletedTask(number, task)))
    }
}

fn history_of<'a>(histories: &'a mut Histories, task: &Task) -> &'a mut History {
    Arc::make_mut(histories.entry(task.framework_id.clone()).or_default())
}

impl Put<UnreachableTask> for Histories {
    fn put(&mut self, UnreachableTask(number, task): UnreachableTask) -> Option<UnreachableTask> {
        let (_, former) = history_of(self, &task)
            .unreachable
            .push(number, task.id.clone(), task)?;
        Some(UnreachableTask(number, former))
    }
}

impl Take<(&FrameworkId, &TaskId)> for Histories {
    type Row = UnreachableTask;

    fn take(&mut self, (framework_id, task_id): (&FrameworkId, &TaskId)) -> Option<UnreachableTask> {
        // A history that does not change stays shared with the clones.
        self.get(framework_id)?.unreachable.get(task_id)?;
        let (number, task) = Arc::make_mut(self.get_mut(framework_id)?).unreachable.remove(task_id)?;
        Some(UnreachableTask(number, task))
    }
}

impl Put<CompletedTask> for Histories {
    fn put(&mut self, CompletedTask(number, task): CompletedTask) -> Option<CompletedTask> {
        let history = history_of(self, &task);
        history.latest_completed.insert(task.id.clone(), number);
        Some(CompletedTask(number, history.completed.insert(number, task)?))
    }
}

impl Take<(&FrameworkId, u64)> for Histories {
    type Row = CompletedTask;

    fn take(&mut self, (framework_id, number): (&FrameworkId, u64)) -> Option<CompletedTask> {
        let history = Arc::make_mut(self.get_mut(framework_id)?);
        let task = history.completed.remove(&number)?;
        if history.latest_completed.get(&task.id) == Some(&number) {
            history.latest_completed.remove(&task.id);
        }
        Some(CompletedTask(number, task))
    }
}

// Identities, tokens and authorities

impl Rows for enrollment::Directory {
    fn records(&self) -> impl Iterator<Item = Record> {
        enrollment::Directory::records(self).map(Record::Enrollment)
    }
}

impl Put<enrollment::Record> for enrollment::Directory {
    fn put(&mut self, record: enrollment::Record) -> Option<enrollment::Record> {
        self.insert(record)
    }
}

impl Take<&enrollment::Record> for enrollment::Directory {
    type Row = enrollment::Record;

    fn take(&mut self, record: &enrollment::Record) -> Option<enrollment::Record> {
        self.remove(record)
    }
}
