//! The calls that take machines down. They are rejected if that would cost a quorum, unless the URL has `force=true`.

use libprocess::{HttpRequest, HttpResponse};
use master_core::command::KillTask;
use master_core::machine::CommandKind;
use master_core::{AgentId, Encoded};
use proto::v1::{DurationInfo, KillPolicy};

use super::settings::change;
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::health::quorums::{self, Step};
use crate::http::shared::answer::parameters;
use crate::http::shared::caller::{Caller, forbidden};
use crate::http::shared::guard;
use crate::http::shared::state::confirm_lead;
use crate::leadership::offers::settings::Answering;

/// Like [`change`], for any command about agents or maintenance.
pub(super) async fn change_safely(
    context: &Context,
    caller: &Caller,
    request: &HttpRequest,
    command: CommandKind,
    answering: Answering,
) -> Answer {
    let (machines, schedule);
    // What cannot be decoded is rejected when it is applied.
    let step = match &command {
        CommandKind::DrainAgent(it) if it.mark_gone => Step::AgentLeaves(&it.agent_id),
        CommandKind::DrainAgent(it) => Step::Drain(&it.agent_id),
        CommandKind::StartMaintenance(it) => {
            machines = Vec::from_iter(it.machines.iter().flat_map(Encoded::decode));
            Step::Maintenance(&machines)
        }
        CommandKind::UpdateMaintenanceSchedule(it) => {
            schedule = it.schedule.decode().unwrap_or_default();
            Step::Schedule(&schedule)
        }
        _ => return change(context, caller, command, answering).await,
    };
    if !guard::allows_command(caller, &command) {
        return forbidden().into();
    }
    let _turn = context.health.outages.lock().await;
    if let Err(answer) = confirm_lead(context).await {
        return answer;
    }
    let is_forced = parameters(request).get("force").is_some_and(|it| it == "true");
    if !is_forced && let Some(obstacle) = quorums::obstacle(context, &caller.rights, step).await {
        return HttpResponse::text(
            409,
            format!("{obstacle}. --force, or force=true in the URL, overrides this"),
        )
        .into();
    }
    let answer = change(context, caller, command.clone(), answering).await;
    if let (CommandKind::DrainAgent(drain), Answer::Response(response)) = (&command, &answer)
        && is_forced
        && response.status == 200
        && let Err(failure) = stop_members(context, &drain.agent_id).await
    {
        return failure.into();
    }
    answer
}

/// A Kubernetes member outlasts every other grace period to keep its quorum.
async fn stop_members(context: &Context, agent_id: &AgentId) -> Result<(), HttpResponse> {
    let at_once = KillPolicy {
        grace_period: Some(DurationInfo { nanoseconds: 0 }),
    };
    for (framework_id, task_id) in quorums::indispensable_tasks(context, agent_id) {
        let kill = KillTask {
            framework_id: framework_id.as_str().into(),
            task_id: task_id.as_str().into(),
            kill_policy: Some(Encoded::new(&at_once)),
        };
        let proposed = context.log.propose(context.log_entry(kill)).await;
        proposed.map_err(|error| HttpResponse::text(503, format!("cannot stop the task {task_id}: {error}")))?;
    }
    Ok(())
}
