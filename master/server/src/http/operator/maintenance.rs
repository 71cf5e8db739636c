//! Maintenance: the v1 calls, and the older `/maintenance/schedule`, `/maintenance/status`, `/machine/down` and
//! `/machine/up`. Statuses and texts are Mesos's.

use std::collections::BTreeMap;

use authorization::{Action, Rights};
use libprocess::{HttpRequest, HttpResponse};
use master_core::Encoded;
use master_core::command::{StartMaintenance, StopMaintenance, UpdateMaintenanceSchedule};
use master_core::machine::{CommandKind, Outcome};
use proto::json::Node;
use proto::limits::BULK_ENTRIES_MAX;
use proto::v1::MachineId;
use proto::v1::maintenance::cluster_status::DrainingMachine;
use proto::v1::maintenance::{ClusterStatus, Schedule};
use proto::v1::master::{Call, call};

use super::outages::change_safely;
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::shared::answer::{json, parameters};
use crate::http::shared::caller::Caller;
use crate::http::shared::limits;
use crate::http::shared::state::current_state;
use crate::leadership::SoftState;

/// The older endpoints, by path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Schedule,
    Status,
    Down,
    Up,
}

impl Endpoint {
    /// All of them with their paths.
    pub(crate) const ALL: [(&'static str, Endpoint); 4] = [
        ("/master/maintenance/schedule", Endpoint::Schedule),
        ("/master/maintenance/status", Endpoint::Status),
        ("/master/machine/down", Endpoint::Down),
        ("/master/machine/up", Endpoint::Up),
    ];

    /// Methods in the order in which a refusal names them.
    fn methods(self) -> &'static [&'static str] {
        match self {
            Endpoint::Schedule => &["GET", "POST"],
            Endpoint::Status => &["GET"],
            Endpoint::Down | Endpoint::Up => &["POST"],
        }
    }
}

/// The schedule; an empty one for a caller who may not see it.
pub(crate) fn schedule(state: &SoftState, rights: &Rights) -> Schedule {
    if !rights.allows(Action::GetMaintenanceSchedules, None) {
        return Schedule::default();
    }
    state.registry.schedule()
}

/// Which machines are to be taken down, with the answers of frameworks, and which are down.
pub(crate) fn status(state: &SoftState, rights: &Rights) -> ClusterStatus {
    if !rights.allows(Action::GetMaintenanceStatuses, None) {
        return ClusterStatus::default();
    }
    let registry = &state.registry;
    let mut statuses: BTreeMap<MachineKey, Vec<_>> = BTreeMap::new();
    for (agent_id, answers) in &state.inverse_offer_statuses {
        if let Some(machine) = registry.agent(agent_id).and_then(|agent| registry.machine_of(agent)) {
            statuses
                .entry(key(&machine.id()))
                .or_default()
                .extend(answers.iter().cloned());
        }
    }
    let mut status = ClusterStatus::default();
    for machine in registry.machines() {
        let id = machine.id();
        if machine.is_down {
            status.down_machines.push(id);
        } else {
            let statuses = statuses.remove(&key(&id)).unwrap_or_default();
            status.draining_machines.push(DrainingMachine { id, statuses });
        }
    }
    status
}

/// Host name and address as written.
type MachineKey = (Option<String>, Option<String>);

fn key(id: &MachineId) -> MachineKey {
    (id.hostname.clone(), id.ip.clone())
}

/// UPDATE_MAINTENANCE_SCHEDULE, START_MAINTENANCE or STOP_MAINTENANCE.
pub(crate) async fn call(
    context: &Context,
    caller: &Caller,
    request: &HttpRequest,
    kind: call::Type,
    call: Call,
) -> Answer {
    let command = match kind {
        call::Type::UpdateMaintenanceSchedule => update(&call.update_maintenance_schedule.unwrap_or_default().schedule),
        call::Type::StartMaintenance => start(&call.start_maintenance.unwrap_or_default().machines),
        _ => stop(&call.stop_maintenance.unwrap_or_default().machines),
    };
    change_safely(context, caller, request, command, answer).await
}

fn update(schedule: &Schedule) -> CommandKind {
    let schedule = Encoded::new(schedule);
    UpdateMaintenanceSchedule { schedule }.into()
}

fn start(machines: &[MachineId]) -> CommandKind {
    let machines = machines.iter().map(Encoded::new).collect();
    StartMaintenance { machines }.into()
}

fn stop(machines: &[MachineId]) -> CommandKind {
    let machines = machines.iter().map(Encoded::new).collect();
    StopMaintenance { machines }.into()
}

fn answer(outcome: &Outcome) -> HttpResponse {
    match outcome {
        Outcome::Rejected(rejection) => HttpResponse::text(400, rejection.to_string()),
        _ => HttpResponse::new(200),
    }
}

/// The older endpoints.
pub(crate) async fn endpoint(context: &Context, caller: &Caller, endpoint: Endpoint, request: HttpRequest) -> Answer {
    if !endpoint.methods().contains(&request.method) {
        return HttpResponse::method_not_allowed(endpoint.methods(), request.method).into();
    }
    if request.method == "GET" {
        return match current_state(context, caller).await {
            Ok(state) if endpoint == Endpoint::Schedule => {
                json(&parameters(&request), &schedule(&state, &caller.rights))
            }
            Ok(state) => json(&parameters(&request), &status(&state, &caller.rights)),
            Err(answer) => return answer,
        }
        .into();
    }
    let checked = match endpoint {
        Endpoint::Schedule => limits::check_json::<Schedule>(context, &request.body, BULK_ENTRIES_MAX),
        _ => limits::check_json::<MachineId>(context, &request.body, BULK_ENTRIES_MAX),
    };
    let _lease = match checked {
        Ok(lease) => lease,
        Err(response) => return response.into(),
    };
    match wanted(endpoint, &request.body) {
        Ok(command) => change_safely(context, caller, &request, command, answer).await,
        Err(problem) => HttpResponse::text(400, problem).into(),
    }
}

fn wanted(endpoint: Endpoint, body: &[u8]) -> Result<CommandKind, String> {
    let node = proto::json::parse(body).map_err(|error| error.to_string())?;
    let wrong_type = || "Unexpected JSON type parsed".to_owned();
    if endpoint == Endpoint::Schedule {
        if !matches!(node, Node::Object(_)) {
            return Err(wrong_type());
        }
        let schedule: Schedule = proto::json::from_node(&node).map_err(|why| why.to_string())?;
        return Ok(update(&schedule));
    }
    let Node::List(items) = &node else {
        return Err(wrong_type());
    };
    let machines: Result<Vec<MachineId>, _> = items.iter().map(proto::json::from_node).collect();
    let machines = machines.map_err(|why| why.to_string())?;
    Ok(if endpoint == Endpoint::Down {
        start(&machines)
    } else {
        stop(&machines)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_refused_with_the_texts_of_mesos() {
        for (endpoint, body, text) in [
            (Endpoint::Schedule, "", "syntax error at line 1 near: "),
            (Endpoint::Schedule, "[]", "Unexpected JSON type parsed"),
            (
                Endpoint::Schedule,
                r#"{"windows":5}"#,
                "Not expecting a JSON number for field 'windows'",
            ),
            (
                Endpoint::Schedule,
                r#"{"windows":[{}]}"#,
                "Missing required fields: windows[0].unavailability",
            ),
            (Endpoint::Down, "x", "syntax error at line 1 near: x"),
            (Endpoint::Up, "{}", "Unexpected JSON type parsed"),
        ] {
            assert_eq!(
                wanted(endpoint, body.as_bytes()).unwrap_err(),
                text,
                "{endpoint:?} {body}"
            );
        }
        let machines = [MachineId {
            hostname: Some("a".to_owned()),
            ip: None,
        }];
        assert_eq!(wanted(Endpoint::Down, br#"[{"hostname":"a"}]"#), Ok(start(&machines)));
        assert_eq!(wanted(Endpoint::Up, br#"[{"hostname":"a"}]"#), Ok(stop(&machines)));
    }
}
