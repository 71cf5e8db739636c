//! Routes the outcomes and effects of committed commands. `docs/internals/messages.md` says which effects can be repeated.

use libprocess::HttpResponse;
use master_core::machine::{Applied, Outcome};
use master_core::outcome::StatusChange;
use master_core::{Effect, Registry};
use planted::Bug;
use proto::internal::{ShutdownMessage, StatusUpdateAcknowledgementMessage};
use replicated_log::ProposeError;
use tokio::time::Instant;

use crate::leadership::proposals::Pending;
use crate::leadership::{Completion, Leadership, planted_bugs};
use crate::replication::state_machine::Batch;

impl Leadership {
    /// Takes in what was committed and applied, in log order, and performs its effects.
    pub(crate) fn batch(&mut self, batch: Batch) {
        let _span = self.enter();
        self.led_at(self.led_when_committing(&batch));
        self.view().measure_batch(&batch);
        let before = std::mem::replace(&mut self.registry, batch.registry);
        self.settings().follow_local_region(&before);
        self.applied_index = batch.upto.index;
        for command in batch.commands {
            let mut id = command.id;
            id.number += u64::from(Bug::ReplyToWrongCaller.is_injected());
            let pending = self.proposals.take(id);
            for overtaken in self.proposals.overtaken_by(id) {
                let reason = "it was never appended to the log".to_owned();
                self.proposal_failed(overtaken, &ProposeError::Unavailable { reason });
            }
            self.outcome(pending, command.applied, &before);
        }
        // Only now: the registry is that of the end of the batch.
        self.agent_handler().recount_agents();
        self.fail_rejected();
    }

    /// A proposal that will not come back in a batch, or a confirmed read.
    pub(crate) fn completion(&mut self, completion: Completion) {
        let _span = self.enter();
        match completion {
            Completion::Failed(id, error) => {
                if matches!(error, ProposeError::NotLeader { .. }) {
                    self.tenure.refuse(Instant::now());
                }
                self.proposal_ended(id, &error);
            }
            Completion::Confirmed(id) => {
                if let Some(asked) = self.proposals.made_at(id) {
                    self.led_at(asked);
                }
                if let Some(pending) = self.proposals.take(id) {
                    self.confirmed(pending);
                }
            }
        }
        self.fail_rejected();
    }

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
                self.launch_handler()
                    .account_launch(pending.as_ref(), launched, executors);
            }
            // The framework was removed meanwhile: nothing was launched.
            (Some(Pending::Launch { .. }), _) => self.launch_handler().account_launch(pending.as_ref(), &[], &[]),
            (Some(Pending::Operation(operation)), outcome) => {
                self.operation_handler().account_operation(operation, outcome)
            }
            (Some(Pending::OperatorOperation(operation)), outcome) => {
                self.operation_handler().account_operator(operation, outcome)
            }
            (Some(Pending::Providers(report)), outcome) => {
                self.operation_handler().providers_committed(report, outcome)
            }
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
                self.throttling().forget_idle_principals();
            }
            Outcome::FrameworkUpdated { framework_id, .. } => {
                self.framework_handler().framework_to_allocator(framework_id);
                self.offering().rescind_foreign_roles(framework_id);
            }
            Outcome::QuotaUpdated { roles } => self.settings().quotas_changed(roles),
            Outcome::WeightsUpdated { roles } => self.settings().weights_changed(roles),
            Outcome::VersionRaised => self.operation_handler().request_provider_reports(),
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
            (Pending::Subscribe(subscription), outcome) => {
                self.framework_handler().subscription_committed(*subscription, &outcome)
            }
            (Pending::Call(reply), _) => reply.send(HttpResponse::new(202)),
            (Pending::OperatorOperation(operation), outcome) => operation.answer(&outcome),
            (Pending::Answered(reply, answering), outcome) => reply.send(answering(&outcome)),
            (Pending::Register { pid }, outcome) => self.registration().registration_committed(&pid, &outcome),
            (Pending::Reregister(reregistering), outcome) => {
                self.registration().reregistration_committed(*reregistering, &outcome)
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
    fn confirmed(&mut self, pending: Pending) {
        match pending {
            Pending::Subscribe(subscription) => self.framework_handler().subscription_confirmed(*subscription),
            Pending::Reconcile(framework_id, tasks, reply) => {
                self.framework_handler().reconcile(&framework_id, &tasks, reply)
            }
            Pending::ReconcileOperations(framework_id, operations, reply) => {
                self.operation_handler()
                    .reconcile_operations(&framework_id, &operations, reply);
            }
            Pending::Admitted(agent_id, pid) => self.registration().registration_confirmed(&agent_id, &pid),
            Pending::Reregister(reregistering) => self.registration().reregistration_confirmed(*reregistering),
            Pending::Refused(pid, refusal) => self.registration().refusal_confirmed(&pid, refusal),
            other => tracing::error!(pending = ?other, "confirmed a read that was not requested"),
        }
    }

    fn perform(&mut self, effect: Effect, before: &Registry) {
        match effect {
            Effect::SendTasks(launch) => {
                self.agent_handler().need_agent(&launch.agent_id);
                self.operation_handler().deliver_launch(&launch);
                self.confirmations().expect_launches(&launch.tasks);
            }
            Effect::SendKill(kill) => {
                self.agent_handler().need_agent(&kill.agent_id);
                self.messenger().send_kill(&kill);
                self.confirmations().expect_kill(&kill);
            }
            Effect::ForwardStatus { framework_id, update } => {
                // Its successor may have been in flight when it was proposed.
                if self.launch_handler().acknowledge_late(&update) {
                    return;
                }
                let is_dropped =
                    Bug::TaskUpdateDropped.is_injected() && self.frameworks.subscriber(&framework_id).is_none();
                if is_dropped || Bug::AcknowledgeForFramework.is_injected() {
                    planted_bugs::acknowledge(&self.messenger(), &update);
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
                self.events().agent_lost(&agent_id);
            }
            Effect::ExecutorExited {
                framework_id,
                agent_id,
                executor_id,
                status,
            } => self
                .events()
                .executor_exited(&framework_id, &agent_id, &executor_id, status),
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
            Effect::SendOperation { operation } => self.operation_handler().send_new_operation(&operation),
            Effect::CheckpointResources { agent_id } => self.operation_handler().send_checkpointed_resources(&agent_id),
            Effect::ForwardOperationStatus { framework_id, status } => {
                self.events().forward_operation_status(&framework_id, *status);
            }
            Effect::AcknowledgeOperation {
                agent_id,
                status_uuid,
                operation_uuid,
            } => self
                .operation_handler()
                .acknowledge_recorded(before, &agent_id, &status_uuid, &operation_uuid),
        }
    }
}
