//! What a committed command makes this leadership do. The only place that talks to agents and frameworks on behalf of
//! the registry; `docs/internals/messages.md` says what can be repeated.

use std::collections::BTreeSet;

use libprocess::{HttpResponse, Upid};
use master_core::effect::{SendKill, SendTasks};
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::{Applied, Outcome};
use master_core::outcome::StatusChange;
use master_core::{Effect, Registry, Rejection};
use planted::{Bug, is_planted};
use proto::internal::{
    DatedShutdownFrameworkMessage, KillTaskMessage, ShutdownFrameworkMessage, ShutdownMessage, StatusUpdate,
    StatusUpdateAcknowledgementMessage, UpdateFrameworkMessage,
};
use proto::v1::TaskInfo;
use proto::v1::agent_info::capability::Type as Capability;
use proto::v1::scheduler::{Event, event};

use super::Leadership;
use super::launch_messages::{Circumstances, Launch};
use super::planted_bugs;
use super::proposals::{Pending, unavailable};
use super::stream::event;
use super::subscribe::BEING_REPLACED;

/// Looking through one agent's tasks costs about as much as visiting so many of a framework.
const TASKS_PER_AGENT_LOOKUP: usize = 2;

impl Leadership {
    /// First the effects, then the caller's answer: whoever hears `202` finds everything under way.
    ///
    /// `before` is the registry before the command's batch.
    pub(super) fn outcome(&mut self, mut pending: Option<Pending>, applied: Applied, before: &Registry) {
        let Applied {
            outcome, mut effects, ..
        } = applied;
        if let Some(Pending::StatusUpdate(update)) = &pending {
            self.proposals.end_update(update);
        }
        match (&pending, &outcome) {
            (
                _,
                Outcome::TasksLaunched {
                    launched, executors, ..
                },
            ) => {
                self.account_launch(pending.as_ref(), launched, executors);
            }
            // The framework was removed meanwhile: nothing was launched.
            (Some(Pending::Launch { .. }), _) => self.account_launch(pending.as_ref(), &[], &[]),
            (Some(Pending::Operation(operation)), outcome) => self.account_operation(operation, outcome),
            (Some(Pending::OperatorOperation(operation)), outcome) => self.account_operator(operation, outcome),
            (Some(Pending::Providers(report)), outcome) => self.providers_committed(report, outcome),
            // Of an earlier leadership of this replica.
            (_, Outcome::OperationApplied { agent_id }) => self.agent_total_changed(agent_id),
            // Counting the agent again would rescind its offers for nothing.
            (Some(Pending::Reregister(it)), _) if it.keeps_resources => {
                effects.retain(|effect| !matches!(effect, Effect::AgentTotalChanged { .. }));
            }
            (
                _,
                Outcome::TaskStatusUpdated {
                    change: StatusChange::UnknownTask,
                },
            ) => self.unknown_task_updated(&effects),
            _ => {}
        }
        if let Some(subscribe) = pending.take_if(|pending| matches!(pending, Pending::Subscribe(_))) {
            // Agents are told of the framework together with the address of its scheduler: that one comes first.
            self.answer(subscribe, outcome.clone());
        }
        self.note_freed(&effects);
        self.count_ended_tasks(&outcome, &effects);
        for effect in effects {
            self.perform(effect, before);
        }
        match &outcome {
            Outcome::FrameworkRemoved { framework_id, .. } => self.forget_framework(framework_id),
            Outcome::FrameworkUpdated { framework_id, .. } => {
                self.framework_to_allocator(framework_id);
                self.rescind_foreign_roles(framework_id);
            }
            Outcome::QuotaUpdated { roles } => self.quotas_changed(roles),
            Outcome::WeightsUpdated { roles } => self.weights_changed(roles),
            Outcome::VersionRaised => self.request_provider_reports(),
            _ => {}
        }
        let subscribed = match &outcome {
            Outcome::FrameworkSubscribed { framework_id, .. } => Some(framework_id.clone()),
            _ => None,
        };
        if let Some(pending) = pending {
            self.answer(pending, outcome);
        }
        if let Some(framework_id) = subscribed {
            // Its caller may have given up, or was one of an earlier leadership of this replica.
            self.await_framework(&framework_id);
        }
    }

    fn answer(&mut self, pending: Pending, outcome: Outcome) {
        match (pending, outcome) {
            (Pending::Subscribe(subscription), Outcome::FrameworkSubscribed { framework_id, .. }) => {
                self.subscribed(&framework_id, *subscription);
            }
            (Pending::Subscribe(subscription), outcome) => {
                let message = rejection_text(&outcome);
                self.refuse_subscription(&subscription.caller, subscription.reply, &message);
            }
            (Pending::Call(reply), _) => reply.send(HttpResponse::new(202)),
            (Pending::OperatorOperation(operation), outcome) => operation.answer(&outcome),
            (Pending::Answered(reply, answering), outcome) => reply.send(answering(&outcome)),
            (Pending::Register { pid }, Outcome::AgentAdmitted { agent_id }) => self.admitted(&agent_id, &pid),
            (Pending::Register { pid }, outcome) => {
                self.agents.end_registration(&pid);
                let problem = rejection_text(&outcome);
                tracing::warn!(%pid, problem, "agent registration rejected");
                if is_refused_for_good(&outcome) {
                    self.send_to_pid(&pid, &ShutdownMessage { message: Some(problem) });
                }
            }
            (Pending::Reregister(reregistering), Outcome::AgentReregistered { .. }) => {
                self.reregistered(*reregistering);
            }
            (Pending::Reregister(reregistering), outcome) => {
                self.agents.end_registration(&reregistering.pid);
                let problem = rejection_text(&outcome);
                let is_refused = is_refused_for_good(&outcome);
                tracing::warn!(agent_id = %reregistering.agent_id, problem, "agent reregistration rejected");
                if is_refused {
                    self.send_to_pid(&reregistering.pid, &ShutdownMessage { message: Some(problem) });
                }
            }
            (Pending::Unreachable(agent_id), Outcome::Rejected(_)) => self.unreachable_not_marked(&agent_id),
            // A launch is answered when the last command of its ACCEPT is done: its reply is dropped here.
            (
                Pending::Launch { .. }
                | Pending::Operation(_)
                | Pending::ReconcileOperations(..)
                | Pending::Unreachable(_)
                | Pending::Admitted(..)
                | Pending::Refused(..)
                | Pending::StatusUpdate(..)
                | Pending::Reconcile(..)
                | Pending::DriverCall(_)
                | Pending::AgentMessage(_)
                | Pending::Providers(_)
                | Pending::Nobody,
                _,
            ) => {}
        }
    }

    /// A quorum confirmed that this replica led when asked.
    pub(super) fn confirmed(&mut self, pending: Pending) {
        match pending {
            Pending::Subscribe(subscription) => {
                let Some(framework_id) = subscription.framework_id.clone() else {
                    return;
                };
                let is_known = self.registry.framework(&framework_id).is_some();
                if is_known && !self.is_recorded_scheduler(&subscription.caller, &framework_id) {
                    // The record has changed while the quorum was asked, so the log decides when the caller retries.
                    self.is_subscribing_no_more(&subscription.caller);
                    subscription.reply.send(unavailable(BEING_REPLACED));
                } else if is_known {
                    self.subscribed(&framework_id, *subscription);
                    // Nothing else may be new to agents, but they send at once what the framework has not acknowledged.
                    self.tell_agents_of_scheduler(&framework_id);
                } else {
                    // Removed while the quorum was asked.
                    let message = Rejection::FrameworkRemoved.to_string();
                    self.refuse_subscription(&subscription.caller, subscription.reply, &message);
                }
            }
            Pending::Reconcile(framework_id, tasks, reply) => self.reconcile(&framework_id, &tasks, reply),
            Pending::ReconcileOperations(framework_id, operations, reply) => {
                self.reconcile_operations(&framework_id, &operations, reply);
            }
            Pending::Admitted(agent_id, pid) if self.registry.agent(&agent_id).is_some() => {
                if !self.agents.contains(&agent_id) {
                    self.roll_call.agent_back();
                }
                self.admitted(&agent_id, &pid)
            }
            Pending::Reregister(reregistering) if self.registry.agent(&reregistering.agent_id).is_some() => {
                self.reregistered(*reregistering);
            }
            // Removed while the quorum was asked: the agent tries again, and is decided about anew.
            Pending::Admitted(_, pid) => self.agents.end_registration(&pid),
            Pending::Reregister(reregistering) => self.agents.end_registration(&reregistering.pid),
            Pending::Refused(pid, refusal) => {
                self.agents.end_registration(&pid);
                self.send_to_pid(&pid, &ShutdownMessage { message: Some(refusal) });
            }
            other => tracing::error!(pending = ?other, "confirmed a read that was not requested"),
        }
    }

    fn perform(&mut self, effect: Effect, before: &Registry) {
        match effect {
            Effect::SendTasks(launch) => {
                self.deliver_launch(&launch);
                self.expect_launches(&launch.tasks);
            }
            Effect::SendKill(kill) => {
                self.send_kill(&kill);
                self.expect_kill(&kill);
            }
            Effect::ForwardStatus { framework_id, update } => {
                if is_planted(Bug::AcknowledgeForFramework) {
                    planted_bugs::acknowledge(self, &update);
                }
                if is_planted(Bug::TaskUpdateDropped) && self.frameworks.subscriber(&framework_id).is_none() {
                    planted_bugs::acknowledge(self, &update);
                }
                self.forward_status(&framework_id, *update);
            }
            Effect::AcknowledgeToAgent {
                agent_id,
                framework_id,
                task_id,
                uuid,
            } => {
                let message = StatusUpdateAcknowledgementMessage {
                    slave_id: agent_id.to_proto(),
                    framework_id: framework_id.to_proto(),
                    task_id: task_id.to_proto(),
                    uuid: uuid.to_vec().into(),
                };
                self.send_to_agent(&agent_id, &message);
            }
            Effect::BroadcastFrameworkUpdate { framework_id } => self.broadcast_framework_update(&framework_id),
            Effect::BroadcastFrameworkShutdown { framework_id } => {
                for (agent_id, agent) in self.agents.iter() {
                    self.shut_down_framework_at(agent_id, agent.pid(), &framework_id);
                }
            }
            Effect::ShutdownAgent { agent_id, message } => {
                self.send_to_agent(&agent_id, &ShutdownMessage { message: Some(message) });
            }
            Effect::AgentLost { agent_id } => {
                self.forget_agent(&agent_id);
                let failure = event::Failure {
                    agent_id: Some(agent_id.to_proto()),
                    ..event::Failure::default()
                };
                let lost = Event {
                    failure: Some(failure),
                    ..event(event::Type::Failure)
                };
                let frameworks: Vec<FrameworkId> = self.frameworks.subscribers().map(|(id, _)| id.clone()).collect();
                for framework_id in frameworks {
                    self.send_event(&framework_id, &lost);
                }
            }
            Effect::ExecutorExited {
                framework_id,
                agent_id,
                executor_id,
                status,
            } => {
                let failure = event::Failure {
                    agent_id: Some(agent_id.to_proto()),
                    executor_id: Some(executor_id.to_proto()),
                    status: Some(status),
                };
                let exited = Event {
                    failure: Some(failure),
                    ..event(event::Type::Failure)
                };
                self.send_event(&framework_id, &exited);
            }
            Effect::RecoverResources {
                framework_id,
                agent_id,
                resources,
            } => {
                let unknown = self.allocator.recover_used(&framework_id, &agent_id, &resources);
                if !unknown.is_empty() {
                    // An agent that has not come back to this leadership is not in the allocator yet.
                    tracing::debug!(%framework_id, %agent_id, %unknown, "freed resources that were not allocated");
                }
            }
            Effect::AgentUseChanged { agent_id } => self.agent_use_changed(&agent_id),
            Effect::AgentUnavailabilityChanged { agent_id } => self.agent_unavailability_changed(&agent_id),
            Effect::AgentTotalChanged { agent_id } => self.agent_total_changed(&agent_id),
            Effect::SendOperation { operation } => self.send_new_operation(&operation),
            Effect::CheckpointResources { agent_id } => self.send_checkpointed_resources(&agent_id),
            Effect::ForwardOperationStatus { framework_id, status } => {
                self.forward_operation_status(&framework_id, *status);
            }
            Effect::AcknowledgeOperation {
                agent_id,
                status_uuid,
                operation_uuid,
            } => self.acknowledge_recorded(before, &agent_id, &status_uuid, &operation_uuid),
        }
    }

    /// ShutdownFrameworkMessage for a removed framework. Its date tells the agent which launches came before.
    pub(super) fn shut_down_framework_at(&self, agent_id: &AgentId, pid: &Upid, framework_id: &FrameworkId) {
        let dates_launches = self
            .registry
            .agent(agent_id)
            .is_some_and(|agent| agent.deduplicates_launches);
        let message = DatedShutdownFrameworkMessage {
            framework_id: framework_id.to_proto(),
            removed_at: dates_launches.then_some(self.registry.cluster().clock.0),
        };
        let body = prost::Message::encode_to_vec(&message);
        self.send_encoded::<ShutdownFrameworkMessage>(self.names.known_to(pid), pid, body);
    }

    /// UPDATE, if the framework is connected; otherwise the agent sends it again, or reconciliation tells it.
    pub(super) fn forward_status(&mut self, framework_id: &FrameworkId, update: StatusUpdate) {
        let StatusUpdate {
            executor_id,
            slave_id,
            mut status,
            timestamp,
            uuid,
            ..
        } = update;
        status.agent_id = slave_id.or(status.agent_id);
        status.executor_id = executor_id.or(status.executor_id);
        status.timestamp = Some(timestamp);
        // Present exactly when the framework has to acknowledge.
        status.uuid = uuid.filter(|uuid| !uuid.is_empty());
        self.context.metrics.task_update(&status);
        let update = Event {
            update: Some(event::Update { status }),
            ..event(event::Type::Update)
        };
        self.send_event(framework_id, &update);
    }

    fn broadcast_framework_update(&self, framework_id: &FrameworkId) {
        let Some(message) = self.framework_update(framework_id) else {
            return;
        };
        for pid in self.agents.pids() {
            self.send_to_pid(pid, &message);
        }
    }

    /// What agents are told of a framework: its information, and where its executors may write to.
    pub(super) fn framework_update(&self, framework_id: &FrameworkId) -> Option<UpdateFrameworkMessage> {
        let framework = self.registry.framework(framework_id)?;
        Some(UpdateFrameworkMessage {
            framework_id: framework_id.to_proto(),
            pid: Some(self.pid_for_agents(framework_id)),
            framework_info: Some(framework.info.message().as_ref().clone()),
        })
    }

    /// The framework's scheduler is back, perhaps somewhere else. Only agents that run something of it need to know: after a failover
    /// every scheduler comes back, and a message to each agent for each of them would be in the way.
    fn tell_agents_of_scheduler(&self, framework_id: &FrameworkId) {
        let Some(message) = self.framework_update(framework_id) else {
            return;
        };
        // Right after a failover few agents are connected, and a walk over all tasks of a large framework would delay them.
        let mut tasks = self.registry.tasks_of_framework(framework_id);
        let some = tasks.by_ref().take(TASKS_PER_AGENT_LOOKUP * self.agents.iter().count());
        let with_tasks: BTreeSet<&AgentId> = some.map(|task| &task.agent_id).collect();
        let is_partial = tasks.next().is_some();
        for (agent_id, agent) in self.agents.iter() {
            let has_task = || {
                self.registry
                    .tasks_of_agent(agent_id)
                    .any(|task| task.framework_id == *framework_id)
            };
            if with_tasks.contains(agent_id)
                || (is_partial && has_task())
                || self.registry.has_executors(agent_id, framework_id)
            {
                self.send_to_pid(agent.pid(), &message);
            }
        }
    }

    /// RunTaskMessage or RunTaskGroupMessage. An agent that is away gets it when it reregisters.
    pub(super) fn send_tasks(&self, launch: &SendTasks) {
        let (Some(framework), Some(agent), Some(pid)) = (
            self.registry.framework(&launch.framework_id),
            self.registry.agent(&launch.agent_id),
            self.connected_at(&launch.agent_id),
        ) else {
            return;
        };
        // All were taken by one command.
        let launched_at = launch.tasks.iter().map(|task| task.launched_at).max();
        let keys = &self.context.config.secrets_keys;
        let payloads = launch.tasks.iter().filter_map(|task| task.launch.as_ref());
        let tasks = payloads.map(|payload| &payload.task);
        let open = |task| keys.open(&launch.framework_id, task);
        let circumstances = Circumstances {
            launched_at: launched_at.filter(|_| agent.deduplicates_launches),
            framework: framework.info.clone(),
            pid: self.pid_for_agents(&launch.framework_id),
            version: agent.resource_version,
            providers: self.registry.providers(&agent.id).to_vec(),
            launch_executor: launch.launch_executor,
            knows_refinement: agent.has_capability(Capability::ReservationRefinement),
        };
        let send = |checked: Result<Launch, String>| match checked {
            Ok(checked) => self.send_launch(pid, checked),
            // A key is missing, or validation has let something through that would end the agent.
            Err(problem) => tracing::error!(
                framework_id = %launch.framework_id,
                agent_id = %launch.agent_id,
                problem,
                "a launch cannot be sent to its agent"
            ),
        };
        match &launch.group {
            Some(executor) => {
                let tasks: Result<Vec<TaskInfo>, String> = tasks.map(open).collect();
                let executor = keys.open(&launch.framework_id, executor);
                send(executor.and_then(|executor| Launch::group(&circumstances, executor, tasks?)));
            }
            None => {
                for task in tasks {
                    send(match Launch::as_stored(&circumstances, task) {
                        Some(as_stored) => Ok(as_stored),
                        None => open(task).and_then(|task| Launch::task(&circumstances, task)),
                    });
                }
            }
        }
    }

    /// KillTaskMessage. An agent that is away gets it when it reregisters.
    pub(super) fn send_kill(&self, kill: &SendKill) {
        let Some(pid) = self.connected_at(&kill.agent_id) else {
            return;
        };
        let agent = self.registry.agent(&kill.agent_id);
        let task = agent
            .filter(|agent| agent.deduplicates_launches)
            .and_then(|_| self.registry.task(&kill.framework_id, &kill.task_id));
        let message = KillTaskMessage {
            launched_at: task.map(|task| task.launched_at.0),
            framework_id: kill.framework_id.to_proto(),
            task_id: kill.task_id.to_proto(),
            kill_policy: kill.kill_policy.as_ref().and_then(|policy| policy.decode().ok()),
        };
        self.send_to_pid(pid, &message);
    }
}

/// The answer to UPDATE_FRAMEWORK.
pub(super) fn update_answer(outcome: &Outcome) -> HttpResponse {
    match outcome {
        Outcome::FrameworkUpdated { .. } => HttpResponse::new(200),
        outcome => HttpResponse::text(400, rejection_text(outcome)),
    }
}

/// The agent is to end instead of trying again.
fn is_refused_for_good(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Rejected(Rejection::AgentGone | Rejection::MachineDown)
    )
}

fn rejection_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Rejected(rejection) => rejection.to_string(),
        other => format!("unexpected outcome {other:?}"),
    }
}
