//! One hollow agent: messages in, messages out. No I/O here, and no clock but the times handed in.

mod executors;
mod fatal;
mod messages;
mod task;
mod tasks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use master_common::TaskDigest;
use prost::Message;
use proto::internal::{
    AcknowledgeOperationStatusMessage, ApplyOperationMessage, CheckpointResourcesMessage, DrainSlaveMessage,
    FrameworkToExecutorMessage, KillTaskMessage, PingSlaveMessage, PongSlaveMessage, ReconcileOperationsMessage,
    RegisterSlaveMessage, ReregisterSlaveMessage, RunTaskGroupMessage, RunTaskMessage, ShutdownExecutorMessage,
    ShutdownFrameworkMessage, SlaveRegisteredMessage, SlaveReregisteredMessage, StatusUpdateAcknowledgementMessage,
    UnregisterSlaveMessage, UpdateFrameworkMessage, UpdateSlaveMessage, update_slave_message,
};
use proto::v1::agent_info::capability::Type as Capability;
use proto::v1::task_status::Reason;
use proto::v1::{AgentId, AgentInfo, ExecutorInfo, FrameworkInfo, TaskState, Uuid, agent_info};

pub(super) use self::executors::NewExecutor;
pub use self::executors::{ExecutorAction, HollowExecutor};
use self::messages::{key, operation_status, revocable_cpus, to_master};
use self::task::HollowTask;
use super::counts::{Counts, add, subtract};
use super::life::Life;
use super::observe::{Observed, Observer};
use super::operations::Operations;
use crate::history::Recorder;

/// Version hollow agents give themselves.
const VERSION: &str = "1.12.0";
/// What an agent of that version can do.
const CAPABILITIES: [Capability; 8] = [
    Capability::MultiRole,
    Capability::HierarchicalRole,
    Capability::ReservationRefinement,
    Capability::ResourceProvider,
    Capability::ResizeVolume,
    Capability::AgentOperationFeedback,
    Capability::AgentDraining,
    Capability::TaskResourceLimits,
];

/// A message to the leading master, or in answer to a ping to its sender.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Outgoing {
    pub(super) name: &'static str,
    pub(super) body: Bytes,
    /// To the sender of the message in hand instead of the leading master.
    pub(super) to_sender: bool,
}

/// What an agent needs from outside.
pub(super) struct Surroundings<'a> {
    pub(super) counts: &'a Counts,
    /// Seconds since 1970.
    pub(super) now: f64,
    pub(super) uuid: &'a dyn Fn() -> [u8; 16],
    pub(super) starting_updates: bool,
    /// Whether tasks live as their commands say.
    pub(super) heeds_commands: bool,
    /// Whether there are revocable resources, and always others.
    pub(super) oversubscribes: bool,
    pub(super) new_executor: Option<NewExecutor>,
    pub(super) observer: Observer<'a>,
}

/// Task ids are unique per framework.
pub(super) type TaskKey = (Arc<str>, Arc<str>);

/// An executor, and its behavior if the fleet simulates that.
type Executor = (ExecutorInfo, Option<Box<dyn HollowExecutor>>);

/// Calls of [`HollowAgent::overdue`] after which an update that is not acknowledged is sent again.
pub(super) const TICKS_PER_RETRY: u32 = 10;

#[derive(Debug)]
pub(super) struct HollowAgent {
    /// Actor id, `slave(N)`.
    pub(super) actor: String,
    /// Its UPID as text.
    pid: String,
    info: AgentInfo,
    resource_version: [u8; 16],
    /// Whether it knows a launch again; unmodified agents of Mesos do not.
    deduplicates: bool,
    pub(super) registered: bool,
    pub(super) terminated: bool,
    tasks: BTreeMap<TaskKey, HollowTask>,
    /// The tasks with an update under way, and the tick at which it was sent.
    sent: BTreeMap<TaskKey, u32>,
    ticks: u32,
    frameworks: BTreeMap<Arc<str>, FrameworkInfo>,
    /// Executors of frameworks (command tasks have none), by framework id and their own.
    executors: BTreeMap<(String, String), Executor>,
    /// The operator wants it empty: until it is, nothing more is started.
    is_draining: bool,
    /// Registrations that were answered.
    registrations: u32,
    /// Tasks that began to run since they were last taken out, with their lives if they have one of their own.
    pub(super) began: Vec<(TaskKey, Option<Life>)>,
    /// The leader does not know this agent: it has to register again.
    pub(super) is_asked_back: bool,
    /// Tasks it has said it does not know; it never starts them.
    denied: BTreeSet<TaskKey>,
    observed: Observed,
    operations: Operations,
}

fn capabilities() -> Vec<agent_info::Capability> {
    CAPABILITIES
        .map(|capability| agent_info::Capability {
            r#type: Some(capability.into()),
        })
        .to_vec()
}

impl HollowAgent {
    pub(super) fn new(
        actor: String,
        pid: String,
        info: AgentInfo,
        resource_version: [u8; 16],
        deduplicates: bool,
    ) -> Self {
        HollowAgent {
            actor,
            pid,
            info,
            resource_version,
            deduplicates,
            registered: false,
            terminated: false,
            tasks: BTreeMap::new(),
            sent: BTreeMap::new(),
            ticks: 0,
            frameworks: BTreeMap::new(),
            executors: BTreeMap::new(),
            is_draining: false,
            registrations: 0,
            began: Vec::new(),
            is_asked_back: false,
            denied: BTreeSet::new(),
            observed: Observed::default(),
            operations: Operations::default(),
        }
    }

    /// A registration is about to be sent: it tells the latest state of every task.
    pub(super) fn telling_all(&mut self, observer: &Observer<'_>) {
        let told = self.tasks.values().filter(|_| observer.recorder.is_some());
        for update in told.flat_map(|task| &task.updates) {
            self.observed.reporting(observer, &self.info.hostname, update);
        }
    }

    /// The message by which it takes leave of the master, if it has ever been admitted.
    pub(super) fn unregistration(&self) -> Option<Outgoing> {
        let message = UnregisterSlaveMessage {
            slave_id: self.info.id.clone()?,
        };
        Some(to_master("mesos.internal.UnregisterSlaveMessage", &message))
    }

    /// The agent's host dies: the agent and its tasks are gone for good.
    pub(super) fn end(&mut self, counts: &Counts, recorder: Option<&Recorder>, reason: &str) {
        self.disconnect(counts);
        for task in std::mem::take(&mut self.tasks).values() {
            subtract(&counts.tasks, 1);
            subtract(&counts.running, u64::from(task.state() == TaskState::TaskRunning));
        }
        self.observed.give_up(recorder, None, reason);
        if !self.terminated
            && let Some(id) = &self.info.id
        {
            let observer = Observer { recorder, master: None };
            observer.ended(&self.info.hostname, &id.value, reason);
        }
    }

    /// What the next agent on this host is told to be.
    pub(super) fn fresh(&self, resource_version: [u8; 16]) -> HollowAgent {
        let info = AgentInfo {
            id: None,
            ..self.info.clone()
        };
        HollowAgent::new(
            self.actor.clone(),
            self.pid.clone(),
            info,
            resource_version,
            self.deduplicates,
        )
    }

    /// The message that registers this agent, or reregisters it with all it holds.
    pub(super) fn registration(&self, with_digest: bool) -> Outgoing {
        let resource_version_uuid = Some(Uuid {
            value: self.resource_version.to_vec().into(),
        });
        if self.info.id.is_none() {
            let message = RegisterSlaveMessage {
                slave: self.info.clone(),
                version: Some(VERSION.to_owned()),
                checkpointed_resources: self.operations.checkpointed.clone(),
                agent_capabilities: capabilities(),
                resource_version_uuid,
                deduplicates_launches: self.deduplicates.then_some(true),
            };
            return to_master("mesos.internal.RegisterSlaveMessage", &message);
        }
        let message = ReregisterSlaveMessage {
            slave: self.info.clone(),

            version: Some(VERSION.to_owned()),
            executor_infos: self.executors.values().map(|(info, _)| info.clone()).collect(),
            frameworks: self.frameworks.values().cloned().collect(),
            agent_capabilities: capabilities(),
            resource_version_uuid,
            deduplicates_launches: self.deduplicates.then_some(true),
            checkpointed_resources: self.operations.checkpointed.clone(),
            ..ReregisterSlaveMessage::default()
        };
        let (mut report, mut digest) = (message.encode_to_vec(), TaskDigest::default());
        for ((framework_id, task_id), task) in &self.tasks {
            match with_digest && self.deduplicates && task.state() == TaskState::TaskRunning && task.updates.is_empty()
            {
                true => digest.add(framework_id, task_id),
                false => task.add_to(&mut report),
            }
        }
        Outgoing {
            name: digest.seal(&mut report),
            body: report.into(),
            to_sender: false,
        }
    }

    /// Takes a message. `from_leader`: its sender is the master this agent follows.
    ///
    /// Errors: the message is not what its name says.
    pub(super) fn take(
        &mut self,
        name: &str,
        body: &Bytes,
        from_leader: bool,
        around: &Surroundings<'_>,
    ) -> Result<Vec<Outgoing>, prost::DecodeError> {
        let body = body.clone();
        if name == TaskDigest::MISMATCH && from_leader && !self.registered {
            self.telling_all(&around.observer);
            return Ok(vec![self.registration(false)]);
        }
        let Some(name) = name.strip_prefix("mesos.internal.") else {
            return Ok(Vec::new());
        };
        if name == "PingSlaveMessage" {
            let ping = PingSlaveMessage::decode(body)?;
            self.is_asked_back = (from_leader || !self.deduplicates) && self.registered && !ping.connected;
            let pong = to_master("mesos.internal.PongSlaveMessage", &PongSlaveMessage {});
            return Ok(vec![Outgoing {
                to_sender: true,
                ..pong
            }]);
        }
        let is_accepted = match self.deduplicates {
            true => from_leader,
            false => fatal::is_accepted(name, from_leader, self.registered),
        };
        match is_accepted {
            true => self.take_accepted(name, body, around),
            false => Ok(Vec::new()),
        }
    }

    fn take_accepted(
        &mut self,
        name: &str,
        body: Bytes,
        around: &Surroundings<'_>,
    ) -> Result<Vec<Outgoing>, prost::DecodeError> {
        let (enforce, is_ours) = (|check| fatal::enforce(name, check), self.deduplicates);
        // For what masters may send only to our own agent.
        let unless_ours = |check| if is_ours { Ok(()) } else { check };
        Ok(match name {
            "SlaveRegisteredMessage" => self.registered_as(SlaveRegisteredMessage::decode(body)?.slave_id, around),
            "SlaveReregisteredMessage" => self.reregistered(&SlaveReregisteredMessage::decode(body)?, around),
            "RunTaskMessage" => {
                let message = RunTaskMessage::decode(body)?;
                enforce(fatal::task(
                    &message.framework,
                    &message.task,
                    &message.resource_version_uuids,
                ));
                let (tasks, executor) = (std::slice::from_ref(&message.task), message.task.executor.as_ref());
                self.launch(&message.framework, tasks, executor, message.launch_executor, around)
            }
            "RunTaskGroupMessage" => {
                let message = RunTaskGroupMessage::decode(body)?;
                let (tasks, executor) = (&message.task_group.tasks, Some(&message.executor));
                enforce(fatal::launch(
                    &message.framework,
                    tasks,
                    executor,
                    &message.resource_version_uuids,
                ));
                self.launch(&message.framework, tasks, executor, message.launch_executor, around)
            }
            "KillTaskMessage" => self.kill(&KillTaskMessage::decode(body)?, around),
            "FrameworkToExecutorMessage" => self.tell_executor(FrameworkToExecutorMessage::decode(body)?, around),
            "DrainSlaveMessage" => {
                DrainSlaveMessage::decode(body)?;
                self.drain(around)
            }
            "StatusUpdateAcknowledgementMessage" => {
                let message = StatusUpdateAcknowledgementMessage::decode(body)?;
                enforce(unless_ours(fatal::acknowledgement(&message)));
                self.acknowledged(&message, around)
            }
            "CheckpointResourcesMessage" => {
                enforce(fatal::checkpoint(
                    &self.info,
                    &CheckpointResourcesMessage::decode(body)?,
                ));
                Vec::new()
            }
            "ReconcileOperationsMessage" => {
                enforce(fatal::reconciliation(&ReconcileOperationsMessage::decode(body)?));
                Vec::new()
            }
            "ShutdownFrameworkMessage" => {
                self.remove_framework(&ShutdownFrameworkMessage::decode(body)?.framework_id, around);
                Vec::new()
            }
            "ShutdownExecutorMessage" => self.shut_executor_down(&ShutdownExecutorMessage::decode(body)?, around),
            "ApplyOperationMessage" => {
                let message = ApplyOperationMessage::decode(body)?;
                if !is_ours && *message.resource_version_uuid.uuid.value != self.resource_version {
                    // For its predecessor, whose connections would have ended with its process.
                    return Ok(Vec::new());
                }
                let fits = unless_ours(self.operations.check(&self.info, &message));
                enforce(fatal::operation(&message, fits));
                let status = self.operations.apply(&self.info, &message, (around.uuid)());
                status.iter().map(operation_status).collect()
            }
            "AcknowledgeOperationStatusMessage" => {
                self.operations
                    .acknowledged(&AcknowledgeOperationStatusMessage::decode(body)?);
                Vec::new()
            }
            "UpdateFrameworkMessage" => {
                let id = UpdateFrameworkMessage::decode(body)?.framework_id;
                if self.frameworks.contains_key(id.value.as_str()) {
                    self.unacknowledged(around)
                } else {
                    Vec::new()
                }
            }
            "ShutdownMessage" => {
                self.terminated = true;
                self.disconnect(around.counts);
                add(&around.counts.shut_down);
                let id = self.info.id.as_ref().map_or("", |id| id.value.as_str());
                around.observer.ended(&self.info.hostname, id, super::SHUT_DOWN);
                Vec::new()
            }
            _ => Vec::new(),
        })
    }

    /// The master is gone or another one leads: register anew.
    pub(super) fn disconnect(&mut self, counts: &Counts) {
        if std::mem::take(&mut self.registered) {
            subtract(&counts.registered, 1);
        }
    }

    fn registered_as(&mut self, id: AgentId, around: &Surroundings<'_>) -> Vec<Outgoing> {
        if self.info.id.as_ref().is_some_and(|own| *own != id) {
            // Its repeated registration was taken for another agent's. A real one ends, and its successor registers as who it was.
            self.is_asked_back = true;
            return Vec::new();
        }
        if !self.registered {
            let again = self.info.id.as_ref() == Some(&id);
            around.observer.registered(&self.info.hostname, &id.value, again);
        }
        self.info.id = Some(id);
        if !std::mem::replace(&mut self.registered, true) {
            add(&around.counts.registered);
        }
        self.registrations += 1;
        let mut out: Vec<_> = self.update_slave(around).into_iter().collect();
        out.extend(self.unacknowledged(around));
        out
    }

    fn reregistered(&mut self, message: &SlaveReregisteredMessage, around: &Surroundings<'_>) -> Vec<Outgoing> {
        if self.info.id.is_none() {
            // Meant for the agent that was here before.
            return Vec::new();
        }
        if !self.registered {
            add(&around.counts.reregistrations);
        }
        let mut out = self.registered_as(message.slave_id.clone(), around);
        for reconciliation in &message.reconciliations {
            for status in &reconciliation.statuses {
                let key = key(&reconciliation.framework_id, &status.task_id);
                if !self.tasks.contains_key(&key) {
                    out.push(self.dropped(
                        &reconciliation.framework_id,
                        &status.task_id,
                        Reason::Reconciliation,
                        around,
                    ));
                }
            }
        }
        out
    }

    fn update_slave(&self, around: &Surroundings<'_>) -> Option<Outgoing> {
        let oversubscribed = around
            .oversubscribes
            .then(|| revocable_cpus(1 + self.registrations % 4));
        let message = UpdateSlaveMessage {
            slave_id: self.info.id.clone()?,
            oversubscribed_resources: oversubscribed.into_iter().collect(),
            update_oversubscribed_resources: Some(around.oversubscribes),
            operations: Some(update_slave_message::Operations::default()),
            resource_version_uuid: Some(Uuid {
                value: self.resource_version.to_vec().into(),
            }),
            resource_providers: Some(update_slave_message::ResourceProviders::default()),
        };
        Some(to_master("mesos.internal.UpdateSlaveMessage", &message))
    }
}
