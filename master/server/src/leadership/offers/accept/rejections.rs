//! What a framework is told about the tasks and operations of an ACCEPT that never start.

use master_core::ids::{AgentId, FrameworkId, OfferId, TaskId};
use proto::internal::StatusUpdate;
use proto::v1::offer::Operation;
use proto::v1::scheduler::call;
use proto::v1::task_status::{Reason, Source};
use proto::v1::{TaskInfo, TaskState, TaskStatus};
use replicated_log::ProposeError;

use super::sizes::Oversized;
use super::{Pool, launched_by};
use crate::actor::reply::Reply;
use crate::leadership::Leadership;
use crate::leadership::offers::history::Fate;

/// Bytes of the message in an update about a rejected task. It may quote the call, and is repeated for every task.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

impl Leadership {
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
                self.drop_task(framework_id, &agent_id, task, Reason::InvalidOffers, &message);
            }
            if let Some(id) = &operation.id {
                let text = format!("Operation attempted with invalid offers: {problem}");
                self.operation_error(framework_id, id, &text);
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
                        self.master_update(framework_id, &agent_id, task, state, reason, &why.message);
                    } else {
                        self.drop_task(framework_id, &agent_id, task, Reason::TaskInvalid, &why.message);
                    }
                }
                if let Some(id) = &operation.id {
                    self.operation_error(framework_id, id, &why.message);
                }
            }
        }
        reply.send(why.response);
    }

    pub(super) fn drop_tasks(&mut self, pool: &Pool, operations: &[Operation], reason: Reason, message: &str) {
        for task in operations.iter().flat_map(launched_by) {
            self.drop_task(&pool.framework_id, &pool.agent_id, task, reason, message);
        }
    }

    pub(super) fn task_error(&mut self, pool: &Pool, task: &TaskInfo, reason: Reason, message: &str) {
        self.master_update(
            &pool.framework_id,
            &AgentId::from(&task.agent_id),
            task,
            TaskState::TaskError,
            reason,
            message,
        );
    }

    pub(in crate::leadership) fn drop_task(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task: &TaskInfo,
        reason: Reason,
        message: &str,
    ) {
        let aware = self
            .registry
            .framework(framework_id)
            .is_some_and(|framework| framework.is_partition_aware());
        let state = if aware {
            TaskState::TaskDropped
        } else {
            TaskState::TaskLost
        };
        self.master_update(framework_id, agent_id, task, state, reason, message);
    }

    /// A launch was certainly not carried out, and its caller gets no answer that would say so.
    pub(in crate::leadership) fn task_not_launched(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task_id: &TaskId,
        why: &ProposeError,
    ) {
        let task = TaskInfo {
            task_id: task_id.to_proto(),
            ..TaskInfo::default()
        };
        let message = format!("The task was not launched: {why}");
        self.drop_task(framework_id, agent_id, &task, Reason::MasterDisconnected, &message);
    }

    /// An update about a task that never came to be: no uuid, nothing recorded.
    fn master_update(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        task: &TaskInfo,
        state: TaskState,
        reason: Reason,
        message: &str,
    ) {
        let timestamp = self.context.wall_seconds();
        let status = TaskStatus {
            task_id: task.task_id.clone(),
            state: state as i32,
            message: Some(message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned()),
            source: Some(Source::Master as i32),
            reason: Some(reason as i32),
            ..TaskStatus::default()
        };
        let update = StatusUpdate {
            framework_id: framework_id.to_proto(),
            executor_id: task.executor.as_ref().map(|executor| executor.executor_id.clone()),
            slave_id: Some(agent_id.to_proto()),
            status,
            timestamp,
            uuid: None,
            latest_state: None,
        };
        self.events().count_status(framework_id, state);
        self.events().forward_status(framework_id, update);
    }
}
