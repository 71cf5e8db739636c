//! Calls of frameworks, as `master-server` handles them, without its soft state.

use master_core::command::{
    AcknowledgeStatus, ApplyOperation, FrameworkRemoval, KillTask, LaunchTasks, RemoveFramework, SubscribeFramework,
    UpdateFramework,
};
use master_core::fixture::{MASTER_PID, uuid_of};
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::resources::Resources;
use master_core::{Encoded, Registry, decide, validate};
use proto::v1::offer::Operation;
use proto::v1::offer::operation::Type as OperationType;
use proto::v1::resource::AllocationInfo;
use proto::v1::scheduler::Call;
use proto::v1::scheduler::call::Type;
use proto::v1::{Resource, TaskInfo};

use crate::world::{self, AGENT};

/// The first byte names the encoding, the rest is the call.
pub fn scheduler_calls(bytes: &[u8]) {
    let Some((encoding, body)) = bytes.split_first() else {
        return;
    };
    let call: Option<Call> = if encoding % 2 == 0 {
        proto::limits::Lease::unshared(body).json(body, "Call").ok()
    } else {
        proto::limits::Lease::unshared(body).protobuf(body, "Call").ok()
    };
    let Some(call) = call else { return };
    if validate::call(&call, None).is_err() {
        return;
    }
    let mut registry = world::registry();
    if call.r#type() == Type::Subscribe {
        subscribe(&mut registry, &call);
    } else if let Some(framework_id) = call.framework_id.as_ref().map(FrameworkId::from) {
        carry_out(&mut registry, &framework_id, &call);
    }
}

fn subscribe(registry: &mut Registry, call: &Call) {
    let Some(subscribe) = &call.subscribe else { return };
    let config = validate::Config::default();
    if validate::subscribe(registry, subscribe, &config).is_ok() {
        let info = Encoded::new(&subscribe.framework_info);
        world::apply(registry, SubscribeFramework { info });
    }
}

fn carry_out(registry: &mut Registry, framework_id: &FrameworkId, call: &Call) {
    let framework_id = framework_id.clone();
    if let Some(accept) = &call.accept {
        for operation in &accept.operations {
            accept_operation(registry, &framework_id, operation.clone());
        }
    }
    if let Some(kill) = &call.kill {
        world::apply(
            registry,
            KillTask {
                framework_id: framework_id.clone(),
                task_id: (&kill.task_id).into(),
                kill_policy: kill.kill_policy.as_ref().map(Encoded::new),
            },
        );
    }
    if let Some(acknowledge) = &call.acknowledge
        && let Ok(uuid) = <[u8; 16]>::try_from(&*acknowledge.uuid)
    {
        world::apply(
            registry,
            AcknowledgeStatus {
                framework_id: framework_id.clone(),
                task_id: (&acknowledge.task_id).into(),
                agent_id: (&acknowledge.agent_id).into(),
                uuid,
            },
        );
    }
    for task in call.reconcile.iter().flat_map(|reconcile| &reconcile.tasks) {
        let agent_id = task.agent_id.as_ref().map(AgentId::from);
        let task_id = TaskId::from(&task.task_id);
        let status = decide::reconcile_explicit(
            registry,
            &framework_id,
            &task_id,
            agent_id.as_ref(),
            decide::Awaited::Known,
        );
        drop(status.map(|status| proto::json::to_vec(&status)));
    }
    if let Some(update) = &call.update_framework
        && validate::update_framework(registry, update, &validate::Config::default()).is_ok()
    {
        let info = Encoded::new(&update.framework_info);
        world::apply(registry, UpdateFramework { info });
    }
    if call.r#type() == Type::Teardown {
        let reason = FrameworkRemoval::Teardown;
        world::apply(registry, RemoveFramework { framework_id, reason });
    }
}

/// Accepts with everything that is free on the first agent.
fn accept_operation(registry: &mut Registry, framework_id: &FrameworkId, mut operation: Operation) {
    let agent_id = AgentId::from(AGENT);
    let Some(agent) = registry.agent(&agent_id).cloned() else {
        return;
    };
    let mut free = agent.free().to_proto();
    free.iter_mut().for_each(allocate);
    let available = Resources::from_proto(&free).expect("what an agent has is valid");
    if operation.r#type() == OperationType::Launch {
        let tasks = operation.launch.unwrap_or_default().task_infos;
        for mut task in tasks {
            if validate::launch_format(&task).is_err() {
                continue;
            }
            prepare(&mut task, framework_id);
            let starting = validate::StartingExecutors::default();
            let valid = validate::launch(registry, framework_id, &agent_id, &starting, &available, &task);
            if valid.is_ok() {
                let launch = LaunchTasks {
                    framework_id: framework_id.clone(),
                    agent_id: agent_id.clone(),
                    tasks: vec![Encoded::new(&task)],
                    group: None,
                    master_pid: MASTER_PID.into(),
                };
                world::apply(registry, launch);
                return;
            }
        }
        return;
    }
    let framework = registry.framework(framework_id).cloned();
    if validate::operation_format(&mut operation).is_ok()
        && validate::operation(&agent, framework.as_deref(), &operation).is_ok()
    {
        let apply = ApplyOperation {
            agent_id,
            framework_id: Some(framework_id.clone()),
            operation: Encoded::new(&operation),
            uuid: uuid_of(77),
        };
        world::apply(registry, apply);
    }
}

fn prepare(task: &mut TaskInfo, framework_id: &FrameworkId) {
    task.resources.iter_mut().for_each(allocate);
    if let Some(executor) = &mut task.executor {
        executor.resources.iter_mut().for_each(allocate);
        executor.framework_id = Some(framework_id.to_proto());
    }
}

fn allocate(resource: &mut Resource) {
    resource.allocation_info.get_or_insert_with(|| AllocationInfo {
        role: Some("*".to_owned()),
    });
}
