//! The limits of what a launch copies once per task, which the size of the call does not bound.

use libprocess::HttpResponse;
use master_core::ids::FrameworkId;
use master_core::validate::Refusal;
use prost::Message;
use proto::limits::at_most;
use proto::v1::ExecutorInfo;
use proto::v1::offer::Operation;
use proto::v1::task_status::Reason;
use replicated_log::{COMMAND_BYTES_MAX, ProposeError};

use super::Leadership;
use super::accept::launched_by;
use super::proposals::too_large;
use super::reply::SharedReply;

/// Bytes of the copies of a FrameworkInfo that one ACCEPT sends: as much as the link to an agent queues.
const FRAMEWORK_COPIES_BYTES_MAX: usize = 64 << 20;

impl Leadership {
    /// Checks the size of the FrameworkInfo that goes to the agent with every task.
    pub(super) fn check_framework_copies(
        &self,
        framework_id: &FrameworkId,
        operations: &[Operation],
    ) -> Result<(), HttpResponse> {
        let framework = self.registry.framework(framework_id);
        let each = framework.map_or(0, |framework| framework.info.encoded().as_bytes().len());
        let bytes = each * operations.iter().flat_map(launched_by).count();
        let subject = "The call, with a copy of the FrameworkInfo for every task,";
        at_most(subject, bytes, "bytes", FRAMEWORK_COPIES_BYTES_MAX)
            .map_err(|rejection| HttpResponse::text(rejection.status(), rejection.to_string()))
    }
}

/// Rejects a group before its executor is copied into every task, if the copies alone exceed an entry of the log.
pub(super) fn fits_into_log(executor: &ExecutorInfo, tasks: usize, reply: &SharedReply) -> Result<(), Refusal> {
    let (bytes, limit) = (executor.encoded_len() * tasks, COMMAND_BYTES_MAX);
    if bytes <= limit {
        return Ok(());
    }
    let error = ProposeError::TooLarge { bytes, limit };
    reply.fail(too_large(&error));
    Err(Refusal {
        reason: Reason::TaskGroupInvalid,
        message: format!("Task group is too large with a copy of its executor in every task: {error}"),
    })
}
