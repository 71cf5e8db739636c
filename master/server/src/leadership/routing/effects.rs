//! What a committed command makes this leadership do. The only place that talks to agents and frameworks on behalf of
//! the registry; `docs/internals/messages.md` says what can be repeated.

use libprocess::HttpResponse;
use master_core::ids::FrameworkId;
use master_core::machine::{Applied, Outcome};
use master_core::outcome::StatusChange;
use master_core::{Effect, Registry, Rejection};
use planted::{Bug, is_planted};
use proto::internal::{ShutdownMessage, StatusUpdateAcknowledgementMessage};
use proto::v1::scheduler::{Event, event};

use crate::leadership::frameworks::stream::event;
use crate::leadership::frameworks::subscribe::BEING_REPLACED;
use crate::leadership::proposals::{Pending, unavailable};
use crate::leadership::{Leadership, planted_bugs};

impl Leadership {
    /// First the effects, then the caller's answer: whoever hears `202` finds everything under way.
    ///
    /// `before` is the registry before the command's batch.
    pub(crate) fn outcome(&mut self, mut pending: Option<Pending>, applied: Applied, before: &Registry) {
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
            (_, Outcome::OperationApplied { agent_id }) => self.agent_handler().agent_total_changed(agent_id),
            // Counting the agent again would rescind its offers for nothing.
            (Some(Pending::Reregister(it)), _) if it.keeps_resources => {
                effects.retain(|effect| !matches!(effect, Effect::AgentTotalChanged { .. }));
            }
            (
                _,
                Outcome::TaskStatusUpdated {
                    change: StatusChange::UnknownTask,
                },
            ) => self.confirmations().unknown_task_updated(&effects),
            _ => {}
        }
        if let Some(subscribe) = pending.take_if(|pending| matches!(pending, Pending::Subscribe(_))) {
            // Agents are told of the framework together with the address of its scheduler: that one comes first.
            self.answer(subscribe, outcome.clone());
        }
        self.offering().note_freed(&effects);
        self.events().count_ended_tasks(&outcome, &effects);
        for effect in effects {
            self.perform(effect, before);
        }
        match &outcome {
            Outcome::FrameworkRemoved { framework_id, .. } => {
                self.framework_handler().forget_framework(framework_id);
                self.forget_idle_principals();
            }
            Outcome::FrameworkUpdated { framework_id, .. } => {
                self.framework_handler().framework_to_allocator(framework_id);
                self.offering().rescind_foreign_roles(framework_id);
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
            self.framework_handler().await_framework(&framework_id);
        }
    }

    fn answer(&mut self, pending: Pending, outcome: Outcome) {
        match (pending, outcome) {
            (Pending::Subscribe(subscription), Outcome::FrameworkSubscribed { framework_id, .. }) => {
                self.subscribed(&framework_id, *subscription);
            }
            (Pending::Subscribe(subscription), outcome) => {
                let message = rejection_text(&outcome);
                self.refuse_subscription(
                    &subscription.caller,
                    &subscription.applicant,
                    subscription.reply,
                    &message,
                );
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
                    self.messenger()
                        .send_to_pid(&pid, &ShutdownMessage { message: Some(problem) });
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
                    self.messenger()
                        .send_to_pid(&reregistering.pid, &ShutdownMessage { message: Some(problem) });
                }
            }
            (Pending::Unreachable(agent_id), Outcome::Rejected(_)) => self.removals().unreachable_not_marked(&agent_id),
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
    pub(crate) fn confirmed(&mut self, pending: Pending) {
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
                    self.messenger().tell_agents_of_scheduler(&framework_id);
                } else {
                    // Removed while the quorum was asked.
                    let message = Rejection::FrameworkRemoved.to_string();
                    self.refuse_subscription(
                        &subscription.caller,
                        &subscription.applicant,
                        subscription.reply,
                        &message,
                    );
                }
            }
            Pending::Reconcile(framework_id, tasks, reply) => {
                self.framework_handler().reconcile(&framework_id, &tasks, reply)
            }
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
                self.messenger()
                    .send_to_pid(&pid, &ShutdownMessage { message: Some(refusal) });
            }
            other => tracing::error!(pending = ?other, "confirmed a read that was not requested"),
        }
    }

    fn perform(&mut self, effect: Effect, before: &Registry) {
        match effect {
            Effect::SendTasks(launch) => {
                self.deliver_launch(&launch);
                self.confirmations().expect_launches(&launch.tasks);
            }
            Effect::SendKill(kill) => {
                self.messenger().send_kill(&kill);
                self.confirmations().expect_kill(&kill);
            }
            Effect::ForwardStatus { framework_id, update } => {
                let is_dropped =
                    is_planted(Bug::TaskUpdateDropped) && self.frameworks.subscriber(&framework_id).is_none();
                if is_dropped || is_planted(Bug::AcknowledgeForFramework) {
                    planted_bugs::acknowledge(self, &update);
                }
                self.events().forward_status(&framework_id, *update);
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
                self.messenger().send_to_agent(&agent_id, &message);
            }
            Effect::BroadcastFrameworkUpdate { framework_id } => {
                self.messenger().broadcast_framework_update(&framework_id)
            }
            Effect::BroadcastFrameworkShutdown { framework_id } => {
                for (agent_id, agent) in self.agents.iter() {
                    self.messenger()
                        .shut_down_framework_at(agent_id, agent.pid(), &framework_id);
                }
            }
            Effect::ShutdownAgent { agent_id, message } => {
                self.messenger()
                    .send_to_agent(&agent_id, &ShutdownMessage { message: Some(message) });
            }
            Effect::AgentLost { agent_id } => {
                self.agent_handler().forget_agent(&agent_id);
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
                    self.events().send_event(&framework_id, &lost);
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
                self.events().send_event(&framework_id, &exited);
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
            Effect::AgentUseChanged { agent_id } => self.offering().agent_use_changed(&agent_id),
            Effect::AgentUnavailabilityChanged { agent_id } => self.offering().agent_unavailability_changed(&agent_id),
            Effect::AgentTotalChanged { agent_id } => self.agent_handler().agent_total_changed(&agent_id),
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
}

/// The answer to UPDATE_FRAMEWORK.
pub(crate) fn update_answer(outcome: &Outcome) -> HttpResponse {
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
