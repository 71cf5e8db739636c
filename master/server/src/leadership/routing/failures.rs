//! Proposals and reads that failed: their callers are told, and their subjects undo what they had booked.

use libprocess::HttpResponse;
use planted::Bug;
use replicated_log::ProposeError;

use crate::actor::reply::Reply;
use crate::leadership::Leadership;
use crate::leadership::frameworks::subscribe::Caller;
use crate::leadership::proposals::{Pending, too_large, unavailable, unknown_outcome};
use crate::replication::state_machine::ProposalId;

impl Leadership {
    /// Handles the proposals that the log rejected at once, which their handlers see fail like any other.
    pub(crate) fn fail_rejected(&mut self) {
        while let Some((pending, reason)) = self.proposals.next_rejected() {
            self.proposal_failed(pending, &ProposeError::Unavailable { reason });
        }
    }

    /// The log knows no more of this proposal, or has refused it.
    pub(super) fn proposal_ended(&mut self, id: ProposalId, error: &ProposeError) {
        let Some(pending) = self.proposals.take(id) else {
            return;
        };
        match (&pending, error) {
            // Without a quorum a leader keeps what it has proposed, and commits it when the quorum is back. Until then its tasks are
            // neither known nor unknown, and what was offered for them is not free.
            (Pending::Launch { reply, .. }, ProposeError::Unknown) => {
                reply.fail(unknown_outcome());
                self.proposals.doubt(id, pending);
            }
            _ => self.proposal_failed(pending, error),
        }
    }

    /// Nothing came of a proposal: callers are told, resources return.
    pub(crate) fn proposal_failed(&mut self, pending: Pending, error: &ProposeError) {
        tracing::info!(term = self.term(), %error, ?pending, "a proposal failed");
        let is_too_large = matches!(error, ProposeError::TooLarge { .. });
        let is_moving = error.is_certainly_not_proposed() && !is_too_large && !self.is_accepting();
        let asks_leader = is_moving || matches!(error, ProposeError::NotLeader { .. });
        let is_call = matches!(pending, Pending::Call(_) | Pending::Answered(..));
        let response = || match error {
            ProposeError::Unknown if Bug::UnknownAsDone.is_injected() && is_call => HttpResponse::new(202),
            ProposeError::Unknown | ProposeError::Fatal { .. } => unknown_outcome(),
            ProposeError::TooLarge { .. } => too_large(error),
            _ => unavailable(&error.to_string()),
        };
        let answer = |reply: Reply| {
            if asks_leader {
                reply.ask_leader();
            } else {
                reply.send(response());
            }
        };
        match pending {
            Pending::Subscribe(subscription) => {
                self.framework_handler().is_subscribing_no_more(&subscription.caller);
                if is_too_large && let Caller::Driver { pid, .. } = &subscription.caller {
                    self.messenger().end_driver(pid, &error.to_string());
                }
                answer(subscription.reply);
            }
            Pending::Call(reply)
            | Pending::Answered(reply, _)
            | Pending::Reconcile(_, _, reply)
            | Pending::ReconcileOperations(_, _, reply) => answer(reply),
            Pending::OperatorOperation(mut operation) => {
                if let Some(reply) = operation.reply.take() {
                    answer(reply);
                }
                self.operation_handler().release_held(&operation);
            }
            Pending::Operation(operation) => {
                if asks_leader {
                    operation.reply.ask_leader();
                } else if is_too_large {
                    self.operation_handler().operation_too_large(&operation, error);
                } else {
                    operation.reply.fail(response());
                }
                self.operation_handler().operation_failed(&operation);
            }
            Pending::Launch {
                framework_id,
                agent_id,
                tasks,
                executors,
                reply,
            } => {
                // Other operations of the call may have succeeded, and a 413 would deny that.
                let is_untold = is_too_large || (!reply.is_heard() && error.is_certainly_not_proposed());
                self.launch_handler().launch_failed(
                    &framework_id,
                    &agent_id,
                    tasks,
                    &executors,
                    is_untold.then_some(error),
                );
                if asks_leader {
                    reply.ask_leader();
                } else if !is_too_large {
                    reply.fail(response());
                }
            }
            Pending::Register { pid } | Pending::Admitted(_, pid) | Pending::Refused(pid, _) => {
                // The agent retries.
                self.agents.end_registration(&pid);
            }
            Pending::Reregister(reregistering) => {
                self.agents.end_registration(&reregistering.pid);
            }
            Pending::Unreachable(agent_id) => self.removals().unreachable_not_marked(&agent_id),
            Pending::StatusUpdate(update) => {
                // The agent sends it again.
                self.proposals.end_update(&update);
            }
            Pending::DriverCall(call) if !is_too_large => self.framework_handler().retry_later(call),
            Pending::AgentMessage(agent_id) => self.confirmations().require_report(&agent_id),
            Pending::Providers(report) if !is_too_large => self.confirmations().require_report(&report.agent_id),
            Pending::Providers(report) => {
                tracing::error!(agent_id = %report.agent_id, %error, "the resources of an agent's providers are not offered");
            }
            Pending::DriverCall(_) | Pending::Nobody => {}
        }
    }
}
