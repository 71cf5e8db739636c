//! RestoreState: what a new cluster takes over from a snapshot of a former one, part by part, before anybody is served.

use std::sync::Arc;

use super::Changes;
use crate::command::{ReregisterAgent, RestoreState};
use crate::ids::{FrameworkId, TaskId};
use crate::machine::Outcome;
use crate::outcome::Rejection;
use crate::registry::record::Record;
use crate::registry::{
    AgentRecord, Cluster, CompletedFramework, Deactivation, Executor, Framework, GoneAgent, Machine, Quota, Registry,
    Restoration, Task, UnreachableAgent, Weight,
};

impl Registry {
    /// All of the part or nothing. The first part begins anew: a leader that died on the way leaves the next one to do so. A part that is not
    /// the next one comes from a former leadership.
    pub(super) fn restore_state(&mut self, command: &RestoreState, changes: &Changes) -> Result<Outcome, Rejection> {
        if self.cluster().leader.is_some() {
            return Err(Rejection::TooLateToImport);
        }
        let expected = self.restoration().map_or(0, |restoration| restoration.parts);
        if command.part != 0 && command.part != expected {
            return Err(Rejection::OtherPartExpected {
                part: command.part,
                expected,
            });
        }
        let records = decoded(&command.records)?;
        if command.part == 0 {
            self.forget_everything();
        }
        for record in records {
            self.put_back(record, changes);
        }
        if command.is_last {
            self.zookeeper.finish_restore((changes.now.0 / 1_000).cast_signed());
            self.remember_ancestor();
        }
        let restoration = self.restoration().cloned().unwrap_or_default();
        self.put_restoration(Restoration {
            parts: command.part.saturating_add(1),
            is_whole: command.is_last,
            restored_at: changes.now,
            ..Restoration::clone(&restoration)
        });
        Ok(Outcome::StateImported)
    }

    fn put_back(&mut self, record: Record, changes: &Changes) {
        match record {
            Record::Cluster(cluster) => {
                let clock = cluster.clock.max(changes.now);
                *self.cluster_mut() = Cluster {
                    clock,
                    ..Cluster::from(cluster)
                };
            }
            Record::Restoration(restoration) => self.put_restoration(Restoration::clone(&restoration)),
            Record::Framework(framework) => {
                self.put_framework(Framework::clone(&framework));
            }
            Record::CompletedFramework(number, completed) => {
                self.push_completed_framework(number, CompletedFramework::clone(&completed));
            }
            Record::Agent(agent) => {
                self.put_agent(AgentRecord::clone(&agent));
            }
            Record::UnreachableAgent(number, agent) => {
                self.push_unreachable_agent(number, UnreachableAgent::clone(&agent));
            }
            Record::GoneAgent(number, agent) => self.push_gone_agent(number, GoneAgent::clone(&agent)),
            Record::Executor(executor) => self.put_executor(Executor::clone(&executor)),
            Record::Task(task) => {
                self.put_task(self.with_known_ids(task));
            }
            Record::UnreachableTask(number, task) => {
                self.push_unreachable_task(number, Arc::new(self.with_known_ids(task)));
            }
            Record::CompletedTask(number, task) => {
                self.push_completed_task(number, Arc::new(self.with_known_ids(task)));
            }
            Record::Quota(quota) => self.put_quota(Quota::clone(&quota)),
            Record::Weight(weight) => self.put_weight(Weight::clone(&weight)),
            Record::Deactivation(deactivation) => self.put_deactivation(Deactivation::clone(&deactivation)),
            Record::Machine(machine) => self.put_machine(Machine::clone(&machine)),
            Record::ZooKeeper(record) => self.zookeeper.put_record(record),
            Record::Settings(settings) => self.put_settings(settings),
            Record::Enrollment(record) => drop(self.enrollment.insert(record)),
            Record::Extension(entity, extension) => drop(self.extensions.insert((entity, extension))),
            // Left out of what is taken over.
            Record::Operation(_)
            | Record::Providers(..)
            | Record::EndedOperations(..)
            | Record::Scheduler(..)
            | Record::Version(_)
            | Record::Leadership(_) => {}
            #[cfg(debug_assertions)]
            Record::Rehearsal(_) => {}
        }
    }

    /// Hundreds of thousands of tasks share the ids of their few frameworks and agents with these.
    fn with_known_ids(&self, task: Arc<Task>) -> Task {
        let mut task = Arc::unwrap_or_clone(task);
        if let Some(framework) = self.framework(&task.framework_id) {
            task.framework_id = framework.id.clone();
        }
        if let Some(agent) = self.agent(&task.agent_id) {
            task.agent_id = agent.id.clone();
        }
        task
    }

    /// How many of the reported tasks the snapshot lacks that this cluster began with; `None` unless the agent speaks for the first time
    /// since then.
    pub(super) fn younger_tasks(&self, command: &ReregisterAgent) -> Option<u64> {
        self.restoration()?;
        let known = self.last_record(&command.agent_id);
        if known.is_some_and(|agent| !agent.is_restored()) {
            return None;
        }
        let reports = command.tasks.iter().filter_map(|task| task.decode().ok());
        let is_new = |task: &proto::v1::Task| {
            let (framework_id, task_id) = (FrameworkId::from(&task.framework_id), TaskId::from(&task.task_id));
            self.task(&framework_id, &task_id).is_none()
                && self.unreachable_task(&framework_id, &task_id).is_none()
                && self.completed_task(&framework_id, &task_id).is_none()
        };
        Some(reports.filter(is_new).count() as u64)
    }
}

fn decoded(mut bytes: &[u8]) -> Result<Vec<Record>, Rejection> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let (record, rest) = postcard::take_from_bytes(bytes).map_err(|error| Rejection::Malformed {
            what: "part of a snapshot",
            why: error.to_string(),
        })?;
        records.push(record);
        bytes = rest;
    }
    Ok(records)
}
