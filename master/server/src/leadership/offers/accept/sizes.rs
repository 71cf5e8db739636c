//! The limits of what an ACCEPT becomes, which the size of the call does not bound. They are checked before its first
//! operation, so that a `413` means that none was applied.

use libprocess::HttpResponse;
use master_core::ids::{FrameworkId, OfferId};
use prost::Message;
use proto::limits::at_most;
use proto::v1::offer::Operation;
use proto::v1::scheduler::call::Accept;
use proto::v1::{ExecutorInfo, TaskInfo};
use replicated_log::{COMMAND_BYTES_MAX, ProposeError};

use super::launched_by;
use crate::leadership::handlers::AcceptHandler;
use crate::leadership::proposals::too_large;
use crate::security::secrets;

/// Bytes of the copies of a FrameworkInfo that one ACCEPT sends: as much as the link to an agent queues.
const FRAMEWORK_COPIES_BYTES_MAX: usize = 64 << 20;

/// More than the keys and lengths around something that the master adds to a message.
const FRAMING_BYTES: usize = 12;

/// More than a command has besides its tasks or its operation: ids, a pid and a time.
const COMMAND_BYTES: usize = 4 << 10;

/// Why no operation of an ACCEPT is applied.
pub(super) struct Oversized {
    pub(crate) response: HttpResponse,
    pub(crate) message: String,
    /// The place of the operation that does not fit into the log; `None` if it is the call as a whole.
    pub(crate) operation: Option<usize>,
}

impl AcceptHandler<'_> {
    pub(super) fn check_sizes(&self, framework_id: &FrameworkId, accept: &mut Accept) -> Result<(), Oversized> {
        let framework = self.registry.framework(framework_id);
        let each = framework.map_or(0, |framework| framework.info.encoded().as_bytes().len());
        let bytes = each * accept.operations.iter().flat_map(launched_by).count();
        let subject = "The call, with a copy of the FrameworkInfo for every task,";
        at_most(subject, bytes, "bytes", FRAMEWORK_COPIES_BYTES_MAX).map_err(|rejection| Oversized {
            response: HttpResponse::text(rejection.status(), rejection.to_string()),
            message: rejection.to_string(),
            operation: None,
        })?;
        let offer = accept
            .offer_ids
            .first()
            .and_then(|id| self.offers.get(&OfferId::from(id)));
        let additions = Additions {
            role_bytes: offer.map_or(0, |offer| offer.role.len()) + FRAMING_BYTES,
            framework_id_bytes: framework_id.as_str().len() + FRAMING_BYTES,
            encrypts: !self.context.config.secrets_keys.is_empty(),
        };
        for (place, operation) in accept.operations.iter_mut().enumerate() {
            let (bytes, limit) = (additions.command_bytes(operation), COMMAND_BYTES_MAX);
            if bytes > limit {
                let error = ProposeError::TooLarge { bytes, limit };
                return Err(Oversized {
                    response: too_large(&error),
                    message: format!(
                        "Operation {} of the call does not fit into the replicated log: {error}",
                        place + 1
                    ),
                    operation: Some(place),
                });
            }
        }
        Ok(())
    }
}

/// What the master adds to tasks and executors.
struct Additions {
    role_bytes: usize,
    framework_id_bytes: usize,
    encrypts: bool,
}

impl Additions {
    /// An upper bound for the command that an operation becomes.
    fn command_bytes(&self, operation: &mut Operation) -> usize {
        let mut bytes = COMMAND_BYTES + operation.encoded_len();
        for task in operation.launch.iter_mut().flat_map(|launch| &mut launch.task_infos) {
            bytes += self.for_task(task);
        }
        if let Some(group) = &mut operation.launch_group {
            let added = self.for_executor(&mut group.executor);
            let copy = group.executor.encoded_len() + added + FRAMING_BYTES;
            bytes += added;
            for task in &mut group.task_group.tasks {
                bytes += self.for_task(task) + if task.executor.is_none() { copy } else { 0 };
            }
        }
        bytes
    }

    fn for_task(&self, task: &mut TaskInfo) -> usize {
        let executor = task.executor.as_mut().map_or(0, |executor| self.for_executor(executor));
        let encryption = if self.encrypts { secrets::growth(task) } else { 0 };
        FRAMING_BYTES + self.for_resources(&task.resources) + executor + encryption
    }

    fn for_executor(&self, executor: &mut ExecutorInfo) -> usize {
        let encryption = if self.encrypts { secrets::growth(executor) } else { 0 };
        self.framework_id_bytes + self.for_resources(&executor.resources) + encryption
    }

    fn for_resources(&self, resources: &[proto::v1::Resource]) -> usize {
        resources.iter().filter(|it| it.allocation_info.is_none()).count() * self.role_bytes
    }
}
