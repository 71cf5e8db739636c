//! The rights that whole endpoints and the changes of operators need, and how the audit log describes those changes.
//!
//! Changes are judged as the commands they become, so the operator API and the older endpoints cannot differ.

use authorization::{Action, Rights};
use libprocess::HttpResponse;
use master_core::ids::{AgentId, FrameworkId};
use master_core::machine::CommandKind;
use master_core::registry::{Quota, amounts_text};
use master_core::resources::upgrade_resource;
use master_core::{Encoded, validate};
use proto::v1::MachineId;
use proto::v1::offer::Operation;
use serde_json::{Value, json};

use super::caller::{Caller, forbidden};
use super::state::confirm_lead;
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::operator::files;
use crate::http::routes::Route;
use crate::security::audited;

/// What the registry in the form of Mesos shows. It cannot be filtered, so its reader has to see all of each.
const IN_REGISTRY: [Action; 4] = [
    Action::ViewRoles,
    Action::GetQuotas,
    Action::GetMaintenanceSchedules,
    Action::GetMaintenanceStatuses,
];

/// What a snapshot shows beyond that. Launches hold the secrets of tasks, which otherwise only their sandboxes give away.
const IN_SNAPSHOT: [Action; 4] = [
    Action::ViewFrameworks,
    Action::ViewTasks,
    Action::ViewExecutors,
    Action::AccessSandboxes,
];

/// Whether the caller may use a route at all. Those not named here are open, filter their answers, or judge each call.
pub(crate) fn allows_route(rights: &Rights, route: Route) -> bool {
    let path = |path| rights.allows(Action::GetEndpoints, Some(path));
    let sees_all = |actions: &[Action]| actions.iter().all(|action| rights.allows_all(*action));
    match route {
        Route::Flags => rights.allows(Action::ViewFlags, None),
        Route::MetricsSnapshot | Route::Prometheus => path("/metrics/snapshot"),
        Route::RecentLog => rights.allows(Action::AccessMesosLogs, None),
        Route::Logging => path("/logging/toggle"),
        Route::Files(files::Endpoint::Debug) => path("/files/debug"),
        Route::Registry => sees_all(&IN_REGISTRY),
        Route::Snapshot => path("/raft/snapshot") && sees_all(&IN_REGISTRY) && sees_all(&IN_SNAPSHOT),
        Route::ZkNodes => sees_zookeeper(rights),
        Route::ZkImport => path("/zookeeper/import") && sees_zookeeper(rights) && rights.allows_all(Action::RunTasks),
        _ => true,
    }
}

/// Frameworks keep their tasks' definitions and secrets in the store, and it cannot be filtered by user. For the same reason, a
/// caller who can write it can run any task.
pub(crate) fn sees_zookeeper(rights: &Rights) -> bool {
    rights.allows(Action::GetEndpoints, Some("/zookeeper/nodes"))
        && IN_SNAPSHOT.iter().all(|action| rights.allows_all(*action))
}

/// Whether the caller may have this command proposed.
pub(crate) fn allows_command(caller: &Caller, command: &CommandKind) -> bool {
    let Caller { rights, audit, .. } = caller;
    let on_quotas = |call, quotas: &[Quota], force: bool| {
        audit.describe_change(
            call,
            || json!({"quotas": Value::from_iter(quotas.iter().map(quota)), "force": force}),
        );
        rights.allows_each(Action::UpdateQuotas, quotas.iter().map(|quota| &*quota.role))
    };
    let on_agent = |call, action, id: &AgentId| {
        audit.describe_change(call, || json!({"agent_id": id.as_str()}));
        caller.may(action)
    };
    let on_machines = |call, action, machines: &[Encoded<MachineId>]| {
        audit.describe_change(
            call,
            || json!({"machines": Vec::from_iter(machines.iter().flat_map(Encoded::decode))}),
        );
        caller.may(action)
    };
    match command {
        CommandKind::UpdateQuota(it) => on_quotas("UPDATE_QUOTA", &it.quotas, it.force),
        CommandKind::SetQuota(it) => on_quotas("SET_QUOTA", std::slice::from_ref(&it.quota), it.force),
        CommandKind::RemoveQuota(it) => {
            audit.describe_change("REMOVE_QUOTA", || json!({"role": it.role}));
            rights.allows(Action::UpdateQuotas, Some(&it.role))
        }
        CommandKind::UpdateWeights(it) => {
            audit.describe_change("UPDATE_WEIGHTS", || json!({"weights": it.weights}));
            rights.allows_each(Action::UpdateWeights, it.weights.iter().map(|weight| &*weight.role))
        }
        CommandKind::DrainAgent(it) => {
            audit.describe_change(
                "DRAIN_AGENT",
                || json!({"agent_id": it.agent_id.as_str(), "mark_gone": it.mark_gone}),
            );
            caller.may(Action::DrainAgents) && (!it.mark_gone || caller.may(Action::MarkAgentsGone))
        }
        CommandKind::DeactivateAgent(it) => on_agent("DEACTIVATE_AGENT", Action::DeactivateAgents, &it.agent_id),
        CommandKind::ReactivateAgent(it) => on_agent("REACTIVATE_AGENT", Action::ReactivateAgents, &it.agent_id),
        CommandKind::MarkAgentGone(it) => on_agent("MARK_AGENT_GONE", Action::MarkAgentsGone, &it.agent_id),
        CommandKind::UpdateMaintenanceSchedule(it) => {
            audit.describe_change(
                "UPDATE_MAINTENANCE_SCHEDULE",
                || json!({"schedule": it.schedule.decode().ok()}),
            );
            // Also for an empty one, with which Mesos lets everybody erase the schedule.
            caller.may(Action::UpdateMaintenanceSchedules)
        }
        CommandKind::StartMaintenance(it) => on_machines("START_MAINTENANCE", Action::StartMaintenances, &it.machines),
        CommandKind::StopMaintenance(it) => on_machines("STOP_MAINTENANCE", Action::StopMaintenances, &it.machines),
        // Judged before by `check_teardown`, which needs the registry.
        CommandKind::KillTask(_) => true,
        // A new command of operators is refused, with or without ACLs, until it has its line here.
        _ => false,
    }
}

fn quota(quota: &Quota) -> Value {
    json!({"role": quota.role, "guarantees": amounts_text(&quota.guarantees), "limits": amounts_text(&quota.limits)})
}

/// Whether the caller may have this operation carried out; it is judged in the format in which that would be done.
pub(crate) fn allows_operation(caller: &Caller, agent_id: &AgentId, operation: &Operation) -> bool {
    let mut operation = operation.clone();
    validate::operation_resources(&mut operation)
        .into_iter()
        .for_each(upgrade_resource);
    let call = operation.r#type().as_str_name();
    caller
        .audit
        .describe_change(call, || audited::operation(agent_id, &operation));
    caller.rights.refused_demand(&operation).is_none()
}

/// Errors: the answer to a caller who may not tear this framework down.
pub(crate) async fn check_teardown(context: &Context, caller: &Caller, id: &FrameworkId) -> Result<(), Answer> {
    if caller.rights.allows_all(Action::TeardownFrameworks) {
        return Ok(());
    }
    confirm_lead(context).await?;
    let published = context.published.load();
    // Not left to the leadership: ids can be foreseen, and by then there may be such a framework.
    let Some(framework) = published.registry.framework(id) else {
        return Err(HttpResponse::text(400, "No framework found with specified ID").into());
    };
    if caller
        .rights
        .allows(Action::TeardownFrameworks, Some(framework.info.principal()))
    {
        Ok(())
    } else {
        Err(forbidden().into())
    }
}
