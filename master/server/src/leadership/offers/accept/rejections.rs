//! Rejects an ACCEPT as a whole.

use master_core::ids::{AgentId, FrameworkId, OfferId};
use proto::v1::TaskState;
use proto::v1::offer::Operation;
use proto::v1::scheduler::call;
use proto::v1::task_status::Reason;

use super::launched_by;
use super::sizes::Oversized;
use crate::actor::reply::Reply;
use crate::leadership::handlers::AcceptHandler;
use crate::leadership::offers::history::Fate;

impl AcceptHandler<'_> {
    /// The offers do not fit together: those that exist return without a filter, tasks are dropped.
    pub(super) fn refuse_accept(
        &mut self,
        framework_id: &FrameworkId,
        offer_ids: &[OfferId],
        operations: &[Operation],
        problem: &str,
    ) {
        self.return_offers(framework_id, offer_ids);
        let message = format!("Task launched with invalid offers: {problem}");
        for operation in operations {
            for task in launched_by(operation) {
                let agent_id = AgentId::from(&task.agent_id);
                self.events()
                    .drop_task(framework_id, &agent_id, task, Reason::InvalidOffers, &message);
            }
            if let Some(id) = &operation.id {
                let text = format!("Operation attempted with invalid offers: {problem}");
                self.events().operation_error(framework_id, id, &text);
            }
        }
    }

    pub(super) fn return_offers(&mut self, framework_id: &FrameworkId, offer_ids: &[OfferId]) {
        for offer_id in offer_ids {
            if let Some(offer) = self.offers.remove_own(framework_id, offer_id, Fate::Rescinded) {
                self.offering().take_back(&offer, None);
            }
        }
    }

    /// Ends every task and operation of the call. Only a caller who can be told keeps the offers of one that is too large
    /// as a whole.
    pub(super) fn reject_oversized(
        &mut self,
        framework_id: &FrameworkId,
        accept: &call::Accept,
        why: Oversized,
        reply: Reply,
    ) {
        if why.operation.is_some() || !reply.is_heard() {
            self.return_offers(
                framework_id,
                &Vec::from_iter(accept.offer_ids.iter().map(OfferId::from)),
            );
            for (place, operation) in accept.operations.iter().enumerate() {
                let is_invalid_group = why.operation == Some(place) && operation.launch_group.is_some();
                for task in launched_by(operation) {
                    let agent_id = AgentId::from(&task.agent_id);
                    if is_invalid_group {
                        let (state, reason) = (TaskState::TaskError, Reason::TaskGroupInvalid);
                        self.events()
                            .master_update(framework_id, &agent_id, task, state, reason, &why.message);
                    } else {
                        self.events()
                            .drop_task(framework_id, &agent_id, task, Reason::TaskInvalid, &why.message);
                    }
                }
                if let Some(id) = &operation.id {
                    self.events().operation_error(framework_id, id, &why.message);
                }
            }
        }
        reply.send(why.response);
    }
}
