//! Records become a registry again. They are put in without the checks and sums of `store.rs`, which cost a lookup or two
//! per record: indexes and sums are built in one go at the end.
//!
//! The order of the records only matters in so far as what others refer to comes first. Whatever comes, there is a registry
//! or an error; every record is in it exactly once, so that its state hash is the sum of theirs.

#[allow(clippy::disallowed_types)] // Only looked up, never walked: its order cannot be seen.
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::sync::Arc;
use std::thread;

use imbl::OrdMap;

use super::decoding::{DecodedFrame, Hashes, Item};
use crate::ids::{AgentId, ExecutorId, FrameworkId};
use crate::registry::live_tasks::{LiveTasks, TasksById};
use crate::registry::record::Record;
use crate::registry::store::total_resources;
use crate::registry::table::{Agents, CompletedTask, Histories, Put, Table, UnreachableTask};
use crate::registry::{Agent, AgentRecord, Cluster, Executor, LEADERSHIPS_MAX, Registry, Task};
use crate::resources::Resources;
use crate::version::{ClusterVersion, READABLE, SUPPORTED, TooOld};

/// Fewer tasks are not worth a second thread.
const TASKS_ALONE_MAX: usize = 10_000;

/// Why a record cannot be put in.
pub(super) enum Misfit {
    TooOld(TooOld),
    Damaged(String),
}

impl From<String> for Misfit {
    fn from(why: String) -> Self {
        Misfit::Damaged(why)
    }
}

/// A registry that is not whole yet.
#[derive(Default)]
pub(super) struct Assembly {
    /// Without agents, tasks and the indexes of live ones.
    registry: Registry,
    hashes: Hashes,
    histories: Histories,
    /// Records put in.
    pub(super) records: u64,
    agents: Vec<AssembledAgent>,
    /// Where an agent is in `agents`.
    #[allow(clippy::disallowed_types)] // As above.
    places: HashMap<AgentId, usize>,
    tasks: OrdMap<FrameworkId, TasksById>,
    /// That of the last task.
    framework_id: Option<FrameworkId>,
    /// The live tasks as they came, each with the place of its agent.
    placed: Vec<(usize, Arc<Task>)>,
}

struct AssembledAgent {
    record: Arc<AgentRecord>,
    total: Resources,
    /// By its executors.
    used: Resources,
    executors: OrdMap<(FrameworkId, ExecutorId), Arc<Executor>>,
}

impl Assembly {
    /// Puts the records of the next frame in. Errors: what of it does not fit.
    pub(super) fn take(&mut self, frame: DecodedFrame) -> Result<(), Misfit> {
        self.hashes.add(frame.hashes);
        for item in frame.items {
            match item {
                Item::Agent(record, total) => self.put_agent(record, total)?,
                Item::Other(Record::Version(version)) => self.put_version(version)?,
                Item::Other(record) => self.put(record)?,
            }
            self.records += 1;
        }
        frame.damage.map_or(Ok(()), |why| Err(Misfit::Damaged(why)))
    }

    fn put_version(&mut self, version: Arc<ClusterVersion>) -> Result<(), Misfit> {
        if version.number > READABLE {
            return Err(Misfit::TooOld(TooOld {
                cluster: ClusterVersion::clone(&version),
                supported: SUPPORTED,
            }));
        }
        self.registry.version.insert(version);
        Ok(())
    }

    fn put_agent(&mut self, record: Arc<AgentRecord>, total: Resources) -> Result<(), String> {
        match self.places.entry(record.id.clone()) {
            Entry::Occupied(_) => return Err(format!("duplicate agent {}", record.id)),
            Entry::Vacant(vacant) => vacant.insert(self.agents.len()),
        };
        self.agents.push(AssembledAgent {
            record,
            total,
            used: Resources::new(),
            executors: OrdMap::new(),
        });
        Ok(())
    }

    fn put_task(&mut self, mut task: Arc<Task>) -> Result<(), String> {
        // A task without its agent breaks an invariant, but is kept: it stands after all others.
        let place = self.share_ids(&mut task).unwrap_or(usize::MAX);
        let tasks = self.tasks.entry(task.framework_id.clone()).or_default();
        if tasks.insert(task.id.clone(), task.clone()).is_some() {
            return Err(format!("duplicate task {} of {}", task.id, task.framework_id));
        }
        self.placed.push((place, task));
        Ok(())
    }

    /// A million tasks share the ids of their few frameworks and agents with these. Returns the place of its agent.
    fn share_ids(&mut self, task: &mut Arc<Task>) -> Option<usize> {
        let task = Arc::make_mut(task);
        match &self.framework_id {
            Some(same) if *same == task.framework_id => task.framework_id = same.clone(),
            _ => {
                if let Some(framework) = self.registry.frameworks.get(&task.framework_id) {
                    task.framework_id = framework.id.clone();
                }
                self.framework_id = Some(task.framework_id.clone());
            }
        }
        let place = self.places.get(&task.agent_id).copied()?;
        task.agent_id = self.agents.get(place)?.record.id.clone();
        Some(place)
    }

    fn put(&mut self, record: Record) -> Result<(), String> {
        let (limits, registry) = (self.registry.limits(), &mut self.registry);
        match record {
            Record::Cluster(cluster) => *registry.cluster_mut() = Cluster::from(cluster),
            Record::Framework(framework) => {
                let id = framework.id.clone();
                if registry.frameworks.insert((id.clone(), framework)).is_some() {
                    return Err(format!("duplicate framework {id}"));
                }
            }
            Record::CompletedFramework(number, completed) => {
                let (list, id) = (&mut registry.completed_frameworks, completed.framework.id.clone());
                list.check_room(number, &id, limits.completed_frameworks)?;
                list.insert((number, id, completed));
            }
            Record::UnreachableAgent(number, agent) => {
                let (list, id) = (&mut registry.unreachable_agents, agent.record.id.clone());
                list.check_room(number, &id, limits.agents)?;
                list.insert((number, id, agent));
            }
            Record::GoneAgent(number, agent) => {
                let (list, id) = (&mut registry.gone_agents, agent.id.clone());
                list.check_room(number, &id, limits.agents)?;
                list.insert((number, id, agent));
            }
            Record::Executor(executor) => {
                let agent = self.places.get(&executor.agent_id);
                let agent = agent.and_then(|place| self.agents.get_mut(*place)).ok_or_else(|| {
                    format!(
                        "executor {} is on agent {}, which is not admitted",
                        executor.id, executor.agent_id
                    )
                })?;
                agent.used.add(&executor.resources);
                let key = (executor.framework_id.clone(), executor.id.clone());
                if agent.executors.insert(key, executor).is_some() {
                    return Err(format!("duplicate executor on agent {}", agent.record.id));
                }
            }
            Record::UnreachableTask(number, mut task) => {
                self.share_ids(&mut task);
                self.put_unreachable_task(number, task)?;
            }
            Record::CompletedTask(number, mut task) => {
                self.share_ids(&mut task);
                self.put_completed_task(number, task)?;
            }
            Record::Agent(agent) => {
                let total = total_resources(&agent);
                self.put_agent(agent, total)?;
            }
            Record::Task(task) => self.put_task(task)?,
            other => self.put_independent(other)?,
        }
        Ok(())
    }

    /// Puts in a record that refers to no other.
    fn put_independent(&mut self, record: Record) -> Result<(), String> {
        let registry = &mut self.registry;
        match record {
            Record::Settings(settings) => {
                if registry.settings.insert(settings).is_some() {
                    return Err("duplicate settings".to_owned());
                }
            }
            Record::Providers(agent_id, providers) => {
                if providers.is_empty() || registry.providers.insert((agent_id.clone(), providers)).is_some() {
                    return Err(format!("empty or duplicate resource providers of agent {agent_id}"));
                }
            }
            Record::EndedOperations(agent_id, uuids) => {
                if registry.ended_operations.insert((agent_id.clone(), uuids)).is_some() {
                    return Err(format!("duplicate ended operations of agent {agent_id}"));
                }
            }
            Record::Scheduler(framework_id, scheduler) => {
                if registry.schedulers.insert((framework_id.clone(), scheduler)).is_some() {
                    return Err(format!("duplicate scheduler of framework {framework_id}"));
                }
            }
            Record::Enrollment(record) => {
                if registry.enrollment.insert(record).is_some() {
                    return Err("duplicate identity, token or authority".to_owned());
                }
            }
            Record::Extension(entity, extension) => {
                if let Some((entity, _)) = registry.extensions.insert((entity, extension)) {
                    return Err(format!("duplicate extension of {entity:?}"));
                }
            }
            Record::Quota(quota) => {
                let role = quota.role.clone();
                if quota.is_empty() || registry.quotas.insert((role.clone(), quota)).is_some() {
                    return Err(format!("empty or duplicate quota for role '{role}'"));
                }
            }
            Record::Weight(weight) => {
                let role = weight.role.clone();
                if registry.weights.insert((role.clone(), weight)).is_some() {
                    return Err(format!("duplicate weight for role '{role}'"));
                }
            }
            Record::Operation(operation) => {
                let key = (operation.agent_id.clone(), operation.number);
                if registry.operations.insert((key, operation.clone())).is_some() {
                    return Err(format!(
                        "duplicate operation {} on agent {}",
                        operation.number, operation.agent_id
                    ));
                }
            }
            Record::Deactivation(deactivation) => {
                let id = deactivation.agent_id.clone();
                if registry.deactivations.insert((id.clone(), deactivation)).is_some() {
                    return Err(format!("duplicate deactivation of agent {id}"));
                }
            }
            Record::Machine(machine) => {
                let name = machine.name();
                if registry.machines.insert((name.clone(), machine)).is_some() {
                    return Err(format!("duplicate machine {name}"));
                }
            }
            Record::Leadership(leadership) => {
                let term = leadership.term;
                if registry.leaderships.insert((term, leadership)).is_some()
                    || registry.leaderships.len() > LEADERSHIPS_MAX
                {
                    return Err(format!("duplicate or excess leadership record for term {term}"));
                }
            }
            Record::Restoration(restoration) => {
                if registry.restoration.insert(restoration).is_some() {
                    return Err("duplicate record of the restored snapshot".to_owned());
                }
            }
            Record::ZooKeeper(record) => registry.zookeeper.put_record(record),
            // Looked at before it comes here.
            Record::Version(version) => drop(registry.version.insert(version)),
            #[cfg(debug_assertions)]
            Record::Rehearsal(rehearsal) => drop(registry.rehearsal.insert(rehearsal)),
            Record::Cluster(_)
            | Record::Framework(_)
            | Record::CompletedFramework(..)
            | Record::Agent(_)
            | Record::UnreachableAgent(..)
            | Record::GoneAgent(..)
            | Record::Executor(_)
            | Record::Task(_)
            | Record::UnreachableTask(..)
            | Record::CompletedTask(..) => self.put(record)?,
        }
        Ok(())
    }

    fn put_unreachable_task(&mut self, number: u64, task: Arc<Task>) -> Result<(), String> {
        let (framework_id, task_id) = (task.framework_id.clone(), task.id.clone());
        let index = (task.agent_id.clone(), framework_id.clone(), task_id.clone());
        self.registry.unreachable_by_agent.insert(index);
        let limit = self.registry.limits().unreachable_tasks;
        let list = &self.histories.entry(framework_id).or_default().unreachable;
        list.check_room(number, &task_id, limit)?;
        self.histories.put(UnreachableTask(number, task));
        Ok(())
    }

    fn put_completed_task(&mut self, number: u64, task: Arc<Task>) -> Result<(), String> {
        let (framework_id, limit) = (task.framework_id.clone(), self.registry.limits().completed_tasks);
        if self.histories.put(CompletedTask(number, task)).is_some() {
            return Err(format!("two completed tasks of {framework_id} have number {number}"));
        }
        if self.histories[&framework_id].completed.len() > limit {
            return Err(format!("too many completed tasks for {framework_id}"));
        }
        Ok(())
    }
}

impl Assembly {
    /// The whole registry. Errors: a thread cannot be started.
    pub(super) fn finish(self) -> io::Result<Registry> {
        let Assembly {
            mut registry,
            hashes,
            histories,
            agents,
            tasks,
            mut placed,
            ..
        } = self;

        registry.histories = Table::assembled(histories, hashes.histories);
        // Stable: the tasks of an agent stay in the order of frameworks and ids, which is that of the index.
        placed.sort_by_key(|(place, _)| *place);
        let index = || {
            Table::assembled(
                LiveTasks::assemble(tasks, placed.iter().map(|(_, task)| task)),
                hashes.tasks,
            )
        };
        if placed.len() < TASKS_ALONE_MAX {
            put_agents(&mut registry, agents, &placed, hashes.agents);
            registry.tasks = index();
            return Ok(registry);
        }
        thread::scope(|scope| {
            let index = thread::Builder::new().spawn_scoped(scope, index)?;
            put_agents(&mut registry, agents, &placed, hashes.agents);
            registry.tasks = index.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            Ok(registry)
        })
    }
}

fn put_agents(registry: &mut Registry, agents: Vec<AssembledAgent>, placed: &[(usize, Arc<Task>)], hash: u128) {
    let mut rows = Agents::new();
    for agent in with_sums(agents, placed) {
        registry.agents_by_pid.insert((agent.pid.clone(), agent.id.clone()));
        rows.insert(agent.id.clone(), agent);
    }
    registry.agents = Table::assembled(rows, hash);
}

/// The agents with what their executors and tasks use; `placed` is sorted.
fn with_sums(agents: Vec<AssembledAgent>, placed: &[(usize, Arc<Task>)]) -> impl Iterator<Item = Arc<Agent>> {
    let mut rest = placed;
    agents.into_iter().enumerate().map(move |(place, agent)| {
        let count = rest.iter().take_while(|(at, _)| *at == place).count();
        let (own, after) = rest.split_at(count);
        rest = after;
        let mut used = agent.used;
        for (_, task) in own.iter().filter(|(_, task)| !task.is_terminal()) {
            used.add(&task.resources);
        }
        Arc::new(Agent {
            record: agent.record,
            total: agent.total,
            used,
            executors: agent.executors,
        })
    })
}
