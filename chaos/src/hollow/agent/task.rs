//! One task of a hollow agent. Kept small: a benchmark holds millions, and a decoded `Task` takes kilobytes.

use std::collections::VecDeque;

use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use proto::internal::StatusUpdate;
use proto::v1::{ExecutorId, Task, TaskState, TaskStatus};

#[derive(Debug)]
pub(super) struct HollowTask {
    /// The encoded `Task` as it was launched.
    launched: Box<[u8]>,
    pub(super) executor_id: Option<ExecutorId>,
    pub(super) progress: Progress,
    /// Updates not acknowledged yet, oldest first; only the first has been sent.
    pub(super) updates: VecDeque<StatusUpdate>,
}

/// The fields of a `Task` that change, under their numbers there.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Progress {
    #[prost(enumeration = "TaskState", required, tag = "6")]
    pub(super) state: i32,
    #[prost(message, repeated, tag = "8")]
    pub(super) statuses: Vec<TaskStatus>,
    #[prost(enumeration = "TaskState", optional, tag = "9")]
    pub(super) status_update_state: Option<i32>,
    #[prost(bytes = "vec", optional, tag = "10")]
    pub(super) status_update_uuid: Option<Vec<u8>>,
}

/// The number of `tasks` in a `ReregisterSlaveMessage`.
const TASKS_FIELD: u32 = 3;

impl HollowTask {
    pub(super) fn new(task: Task) -> Self {
        HollowTask {
            launched: task.encode_to_vec().into(),
            executor_id: task.executor_id,
            progress: Progress {
                state: task.state,
                ..Progress::default()
            },
            updates: VecDeque::with_capacity(1),
        }
    }

    pub(super) fn state(&self) -> TaskState {
        self.progress.state()
    }

    /// Adds the task as it is now to an encoded report: of a field that comes twice, protobuf takes the last.
    pub(super) fn add_to(&self, report: &mut Vec<u8>) {
        encode_key(TASKS_FIELD, WireType::LengthDelimited, report);
        encode_varint((self.launched.len() + self.progress.encoded_len()) as u64, report);
        report.extend_from_slice(&self.launched);
        self.progress.encode_raw(report);
    }
}
