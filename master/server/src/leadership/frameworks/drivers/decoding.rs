//! Decodes what v0 drivers send: `mesos.scheduler.Call`, and the older messages that libraries other than libmesos still
//! use. Each becomes the call that the HTTP API knows.

use libprocess::Message;
use master_core::ids::FrameworkId;
use proto::ext::scheduler_call::FromDriver;
use proto::internal::{
    DeactivateFrameworkMessage, FrameworkToExecutorMessage, KillTaskMessage, LaunchTasksMessage, ReconcileTasksMessage,
    RegisterFrameworkMessage, ReregisterFrameworkMessage, ResourceRequestMessage, ReviveOffersMessage,
    StatusUpdateAcknowledgementMessage, UnregisterFrameworkMessage,
};
use proto::limits::{Lease, Rejection};
use proto::v1::offer::{Operation, operation};
use proto::v1::scheduler::{Call, call};
use proto::v1::{self, FrameworkInfo};

/// What a driver that sets an operation's id is ended with: it would never hear what became of the operation.
pub(crate) const OPERATION_ID: &str = "The 'id' field was set in an offer operation, but operation feedback is not supported for the \
                            SchedulerDriver API; please use the HTTP scheduler API for this feature";

/// One message of a driver.
#[derive(Debug)]
pub(crate) enum DriverMessage {
    Call(Box<FromDriver>),
    /// An older form of SUBSCRIBE, and whether it takes over from another scheduler.
    Register(Box<call::Subscribe>, bool),
    /// The driver stopped for good.
    Unregister(FrameworkId),
    /// The driver aborted.
    Deactivate(FrameworkId),
    /// The error that ends the driver.
    Invalid(&'static str),
}

type Decoder = fn(&Message) -> Result<DriverMessage, Rejection>;

/// `None` unless drivers send messages of this name.
pub(crate) fn decoder(name: &str) -> Option<Decoder> {
    if name == "mesos.scheduler.Call" {
        return Some(|it| {
            Ok(DriverMessage::Call(Box::new(
                decode::<proto::v0::scheduler::Call>(it)?.into(),
            )))
        });
    }
    Some(match name.strip_prefix("mesos.internal.")? {
        "RegisterFrameworkMessage" => |it| decode(it).map(registered),
        "ReregisterFrameworkMessage" => |it| decode(it).map(reregistered),
        "UnregisterFrameworkMessage" => |it| {
            let message: UnregisterFrameworkMessage = decode(it)?;
            Ok(DriverMessage::Unregister(FrameworkId::from(&message.framework_id)))
        },
        "DeactivateFrameworkMessage" => |it| {
            let message: DeactivateFrameworkMessage = decode(it)?;
            Ok(DriverMessage::Deactivate(FrameworkId::from(&message.framework_id)))
        },
        "ResourceRequestMessage" => |it| translate(it, requested),
        "LaunchTasksMessage" => |it| translate(it, launched),
        "ReviveOffersMessage" => |it| translate(it, revived),
        "KillTaskMessage" => |it| translate(it, killed),
        "StatusUpdateAcknowledgementMessage" => |it| translate(it, acknowledged),
        "FrameworkToExecutorMessage" => |it| translate(it, written),
        "ReconcileTasksMessage" => |it| translate(it, reconciled),
        _ => return None,
    })
}

pub(crate) fn decode<M: prost::Message + Default + proto::json::JsonMessage>(
    message: &Message,
) -> Result<M, Rejection> {
    Lease::unshared(&message.body).protobuf(&message.body, &message.name)
}

fn translate<M>(message: &Message, to_call: fn(M) -> Call) -> Result<DriverMessage, Rejection>
where
    M: prost::Message + Default + proto::json::JsonMessage,
{
    let call = to_call(decode(message)?);
    Ok(DriverMessage::Call(Box::new(FromDriver { call, force: false })))
}

fn registered(message: RegisterFrameworkMessage) -> DriverMessage {
    if has_id(&message.framework) {
        return DriverMessage::Invalid("Registering with 'id' already set");
    }
    DriverMessage::Register(Box::new(subscribe(message.framework)), false)
}

fn reregistered(message: ReregisterFrameworkMessage) -> DriverMessage {
    if !has_id(&message.framework) {
        return DriverMessage::Invalid("Re-registering without an 'id'");
    }
    DriverMessage::Register(Box::new(subscribe(message.framework)), message.failover)
}

/// Whether a subscribed driver can make calls of this kind.
pub(crate) fn is_for_drivers(kind: call::Type) -> bool {
    !matches!(
        kind,
        call::Type::AcknowledgeOperationStatus | call::Type::ReconcileOperations | call::Type::Unknown
    )
}

/// Removes the operations that ask for feedback, and returns whether there were any. See [`OPERATION_ID`].
pub(crate) fn remove_feedback_requests(call: &mut Call) -> bool {
    let Some(accept) = &mut call.accept else { return false };
    let named = accept.operations.len();
    accept.operations.retain(|operation| !asks_for_feedback(operation));
    accept.operations.len() < named
}

pub(crate) fn has_id(info: &FrameworkInfo) -> bool {
    info.id.as_ref().is_some_and(|id| !id.value.is_empty())
}

fn asks_for_feedback(operation: &Operation) -> bool {
    // Launches with an id are refused with an update of each task.
    let is_launch = matches!(
        operation.r#type(),
        operation::Type::Launch | operation::Type::LaunchGroup
    );
    operation.id.is_some() && !is_launch && operation.r#type() != operation::Type::Unknown
}

fn subscribe(framework_info: FrameworkInfo) -> call::Subscribe {
    call::Subscribe {
        framework_info,
        ..call::Subscribe::default()
    }
}

pub(crate) fn call(framework_id: v1::FrameworkId, kind: call::Type) -> Call {
    Call {
        framework_id: Some(framework_id),
        r#type: Some(kind as i32),
        ..Call::default()
    }
}

fn requested(message: ResourceRequestMessage) -> Call {
    let requests = message.requests;
    Call {
        request: Some(call::Request { requests }),
        ..call(message.framework_id, call::Type::Request)
    }
}

/// Without tasks it declines.
fn launched(message: LaunchTasksMessage) -> Call {
    let (offer_ids, filters) = (message.offer_ids, Some(message.filters));
    if message.tasks.is_empty() {
        return Call {
            decline: Some(call::Decline { offer_ids, filters }),
            ..call(message.framework_id, call::Type::Decline)
        };
    }
    let launch = Operation {
        r#type: Some(operation::Type::Launch as i32),
        launch: Some(operation::Launch {
            task_infos: message.tasks,
        }),
        ..Operation::default()
    };
    Call {
        accept: Some(call::Accept {
            offer_ids,
            operations: vec![launch],
            filters,
        }),
        ..call(message.framework_id, call::Type::Accept)
    }
}

fn revived(message: ReviveOffersMessage) -> Call {
    let roles = message.roles;
    Call {
        revive: Some(call::Revive { roles }),
        ..call(message.framework_id, call::Type::Revive)
    }
}

fn killed(message: KillTaskMessage) -> Call {
    let kill = call::Kill {
        task_id: message.task_id,
        ..call::Kill::default()
    };
    Call {
        kill: Some(kill),
        ..call(message.framework_id, call::Type::Kill)
    }
}

fn acknowledged(message: StatusUpdateAcknowledgementMessage) -> Call {
    let acknowledge = call::Acknowledge {
        agent_id: message.slave_id,
        task_id: message.task_id,
        uuid: message.uuid,
    };
    Call {
        acknowledge: Some(acknowledge),
        ..call(message.framework_id, call::Type::Acknowledge)
    }
}

fn written(message: FrameworkToExecutorMessage) -> Call {
    let to_executor = call::Message {
        agent_id: message.slave_id,
        executor_id: message.executor_id,
        data: message.data,
    };
    Call {
        message: Some(to_executor),
        ..call(message.framework_id, call::Type::Message)
    }
}

fn reconciled(message: ReconcileTasksMessage) -> Call {
    let tasks = message.statuses.into_iter().map(|status| call::reconcile::Task {
        task_id: status.task_id,
        agent_id: status.agent_id,
    });
    let tasks = tasks.collect();
    Call {
        reconcile: Some(call::Reconcile { tasks }),
        ..call(message.framework_id, call::Type::Reconcile)
    }
}
