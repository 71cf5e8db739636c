//! What a framework is told about tasks that never start.

use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::resources::{Descriptions, Resources};
use proto::internal::StatusUpdate;
use proto::v1::offer::Operation;
use proto::v1::task_status::{Reason, Source};
use proto::v1::{ExecutorInfo, TaskInfo, TaskState, TaskStatus};
use replicated_log::ProposeError;

use crate::leadership::handlers::EventSender;
use crate::leadership::offers::accept::{Pool, launched_by};

/// Bytes of the message in an update about a rejected task. It may quote the call, and is repeated for every task.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

impl EventSender<'_> {
    pub(crate) fn drop_tasks(&mut self, pool: &Pool, operations: &[Operation], reason: Reason, message: &str) {
        for task in operations.iter().flat_map(launched_by) {
            self.drop_task(&pool.framework_id, &pool.agent_id, task, reason, message);
        }
    }

    pub(crate) fn task_error(&mut self, pool: &Pool, task: &TaskInfo, reason: Reason, message: &str) {
        self.master_update(
            &pool.framework_id,
            &AgentId::from(&task.agent_id),
            task,
            TaskState::TaskError,
            reason,
            message,
        );
    }

    pub(crate) fn drop_task(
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
    pub(super) fn task_not_launched(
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

    /// Drops rejected tasks if their resources have been taken since the offer. TASK_ERROR would tell the framework not to retry.
    pub(super) fn drop_if_taken(&mut self, pool: &Pool, tasks: &[TaskInfo], executor: Option<&ExecutorInfo>) -> bool {
        let lists = tasks
            .iter()
            .map(|it| &it.resources)
            .chain(executor.map(|it| &it.resources));
        let is_taken = pool.is_substitute && {
            let mut needed = Resources::new();
            lists
                .flat_map(|it| Resources::from_proto(it))
                .for_each(|it| needed.add(&it));
            !pool
                .available
                .contains(&Descriptions::of(&pool.available).translate(&needed).unwrap_or(needed))
        };
        for task in tasks.iter().filter(|_| is_taken) {
            let message = "Task launched with invalid offers: their resources are no longer available after a failover";
            self.drop_task(&pool.framework_id, &pool.agent_id, task, Reason::InvalidOffers, message);
        }
        is_taken
    }

    /// An update about a task that never came to be: no uuid, nothing recorded.
    pub(crate) fn master_update(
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
        self.count_status(framework_id, state);
        self.forward_status(framework_id, update);
    }
}
