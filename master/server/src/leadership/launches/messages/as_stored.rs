//! The usual task goes to its agent in the bytes in which the log has it. Decoding and encoding it again would be a fifteenth of all
//! that a launch costs.

use master_core::Encoded;
use prost::Message as _;
use proto::internal::ResourceVersionUuid;
use proto::v1::TaskInfo;
use proto::wire::{Value, fields, put_delimited};

use super::{Circumstances, Launch, Message};
use crate::security::secrets::may_be_encrypted;

// Fields of RunTaskMessage.
const FRAMEWORK: u32 = 2;
const PID: u32 = 3;
const TASK: u32 = 4;
// Of TaskInfo.
const RESOURCES: u32 = 4;
const EXECUTOR: u32 = 5;
const COMMAND: u32 = 7;
// Of Resource, and of its AllocationInfo.
const ALLOCATION_INFO: u32 = 11;
const PROVIDER_ID: u32 = 12;
const ROLE: u32 = 1;

/// Enough for keys, lengths and [`Rest`].
const REST_BYTES: usize = 64;

/// The fields of RunTaskMessage behind the task.
#[derive(prost::Message)]
struct Rest {
    #[prost(message, repeated, tag = "5")]
    resource_version_uuids: Vec<ResourceVersionUuid>,
    #[prost(bool, optional, tag = "6")]
    launch_executor: Option<bool>,
    #[prost(uint64, optional, tag = "1000")]
    launched_at: Option<u64>,
}

impl Launch {
    /// What [`Launch::task`] makes of the task. `None` if that might refuse or change it, or if it might need a key.
    pub(in crate::leadership) fn as_stored(of: &Circumstances, task: &Encoded<TaskInfo>) -> Option<Launch> {
        let task = task.as_bytes();
        if !of.knows_refinement || !of.names_framework() || !is_usual(task) || may_be_encrypted(task) {
            return None;
        }
        let framework = of.framework.encoded().as_bytes();
        let mut body = Vec::with_capacity(framework.len() + of.pid.len() + task.len() + REST_BYTES);
        put_delimited(FRAMEWORK, framework, &mut body);
        put_delimited(PID, of.pid.as_bytes(), &mut body);
        put_delimited(TASK, task, &mut body);
        let rest = Rest {
            resource_version_uuids: of.versions(),
            launch_executor: Some(of.launch_executor),
            launched_at: of.launched_at.map(|at| at.0),
        };
        rest.encode(&mut body).ok()?;
        Some(Launch(Message::EncodedTask(body)))
    }
}

/// A command without an executor, whose resources are the agent's own and allocated to a role.
fn is_usual(task: &[u8]) -> bool {
    let mut has_command = false;
    for field in fields(task) {
        match field.map(|field| (field.number, field.value)) {
            Ok((COMMAND, _)) => has_command = true,
            Ok((RESOURCES, Value::Delimited(resource))) if is_usual_resource(resource) => {}
            Ok((RESOURCES | EXECUTOR, _)) | Err(_) => return false,
            Ok(_) => {}
        }
    }
    has_command
}

fn is_usual_resource(resource: &[u8]) -> bool {
    let mut has_role = false;
    for field in fields(resource) {
        match field.map(|field| (field.number, field.value)) {
            Ok((ALLOCATION_INFO, Value::Delimited(info))) => {
                has_role |= fields(info).flatten().any(|field| field.number == ROLE);
            }
            Ok((PROVIDER_ID, _)) | Err(_) => return false,
            Ok(_) => {}
        }
    }
    has_role
}
