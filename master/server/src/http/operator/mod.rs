//! `POST /api/v1`: the operator API, in JSON and protobuf.
//!
//! Reads are answered from one consistent picture of the leadership, confirmed by a quorum.

mod agents;
mod event_filter;
mod event_message;
pub(crate) mod event_streams;
pub(super) mod files;
pub(super) mod identities;
pub(super) mod kubernetes;
pub(super) mod logging;
pub(super) mod maintenance;
pub(super) mod operations;
mod outages;
pub(super) mod quota;
mod reads;
pub(super) mod settings;
pub(super) mod snapshot;
mod subscribe;
mod validate;
pub(super) mod weights;
mod writer;
pub(crate) mod zookeeper;

use std::io;

use authorization::Action;
use libprocess::{HttpRequest, HttpResponse};
use master_core::ids::FrameworkId;
use proto::limits::Lease;
use proto::v1::Flag;
use proto::v1::master::{Call, Response, call, response};

use super::legacy::operator_teardown;
use super::scheduler::{accepted, content_type, decode, not_acceptable};
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::monitoring::metrics;
use crate::http::shared::caller::{Caller, forbidden};
use crate::http::shared::state::{current_state, queued_state};
use crate::http::shared::version_info;
use crate::http::shared::view::View;
use crate::leadership::frameworks::stream::MediaType;

/// A large response is compressed and sent in pieces of this size.
const PIECE_BYTES: usize = 64 * 1024;

/// Carries one call out.
pub(super) async fn call(context: &Context, request: HttpRequest, caller: &Caller) -> Answer {
    let mut lease = context.decoding.lease(&request.body);
    let (call, kind, media_type) = match checked(&request, &mut lease) {
        Ok(checked) => checked,
        Err(response) => return response.into(),
    };
    if !only_reads(kind) {
        caller.record(kind.as_str_name());
    }
    caller.audit.describe(kind.as_str_name(), || serde_json::Value::Null);
    if kind == call::Type::GetFlags && !caller.may(Action::ViewFlags) {
        return forbidden().into();
    }
    if let Some(small) = small_answer(context, kind) {
        return respond(media_type, &small).into();
    }
    match kind {
        call::Type::GetState
        | call::Type::GetAgents
        | call::Type::GetFrameworks
        | call::Type::GetExecutors
        | call::Type::GetTasks
        | call::Type::GetRoles => read(context, caller, kind, media_type).await,
        call::Type::GetMetrics => {
            let metrics = metrics::messages(context).await;
            let answer = Response {
                get_metrics: Some(response::GetMetrics { metrics }),
                ..typed(response::Type::GetMetrics)
            };
            respond(media_type, &answer).into()
        }
        call::Type::GetMaster => match master(context, caller).await {
            Ok(answer) => respond(media_type, &answer).into(),
            Err(answer) => answer,
        },
        call::Type::Teardown => {
            let framework_id = call.teardown.map(|teardown| FrameworkId::from(&teardown.framework_id));
            operator_teardown(context, caller, framework_id.unwrap_or_else(|| FrameworkId::from(""))).await
        }
        call::Type::SetLoggingLevel => {
            logging::call(context, caller, &call.set_logging_level.unwrap_or_default()).into()
        }
        call::Type::ListFiles | call::Type::ReadFile => match files::call(context, caller, call).await {
            Ok(answer) => respond(media_type, &answer).into(),
            Err(refused) => refused.into(),
        },
        call::Type::Subscribe => subscribe::subscribe(context, caller, &request, media_type).await,
        call::Type::GetQuota
        | call::Type::GetWeights
        | call::Type::GetOperations
        | call::Type::GetMaintenanceSchedule
        | call::Type::GetMaintenanceStatus => match settings(context, caller, kind).await {
            Ok(answer) => respond(media_type, &answer).into(),
            Err(answer) => answer,
        },
        call::Type::UpdateQuota => quota::update(context, caller, call.update_quota.unwrap_or_default()).await,
        call::Type::ReserveResources
        | call::Type::UnreserveResources
        | call::Type::CreateVolumes
        | call::Type::DestroyVolumes
        | call::Type::GrowVolume
        | call::Type::ShrinkVolume => operations::call(context, caller, kind, call).await,
        call::Type::SetQuota => quota::set(context, caller, &call.set_quota.unwrap_or_default().quota_request).await,
        call::Type::RemoveQuota => quota::remove(context, caller, &call.remove_quota.unwrap_or_default().role).await,
        call::Type::UpdateWeights => {
            let weights = call.update_weights.unwrap_or_default().weight_infos;
            weights::update(context, caller, &weights).await
        }
        call::Type::UpdateMaintenanceSchedule | call::Type::StartMaintenance | call::Type::StopMaintenance => {
            maintenance::call(context, caller, &request, kind, call).await
        }
        call::Type::DrainAgent
        | call::Type::DeactivateAgent
        | call::Type::ReactivateAgent
        | call::Type::MarkAgentGone => agents::call(context, caller, &request, kind, call).await,
        // UNKNOWN; what needs no state is answered above.
        _ => HttpResponse::status(501).into(),
    }
}

fn only_reads(kind: call::Type) -> bool {
    kind.as_str_name().starts_with("GET_")
        || matches!(
            kind,
            call::Type::Subscribe | call::Type::ListFiles | call::Type::ReadFile
        )
}

/// The checks that need no state, in Mesos's order: method, Content-Type, body, call, Accept.
fn checked(request: &HttpRequest, lease: &mut Lease) -> Result<(Call, call::Type, MediaType), HttpResponse> {
    if request.method != "POST" {
        return Err(HttpResponse::method_not_allowed(&["POST"], request.method));
    }
    let media_type = content_type(request)?;
    let call: Call = decode(lease, media_type, &request.body, "Call")?;
    let kind = validate::validate(&call)
        .map_err(|problem| HttpResponse::text(400, format!("Failed to validate master::Call: {problem}")))?;
    let answer_type = accepted(request.headers.get("accept")).ok_or_else(not_acceptable)?;
    Ok((call, kind, answer_type))
}

fn respond(media_type: MediaType, answer: &Response) -> HttpResponse {
    HttpResponse::with_body(200, media_type.as_str(), media_type.encode(answer))
}

fn typed(kind: response::Type) -> Response {
    Response {
        r#type: Some(kind as i32),
        ..Response::default()
    }
}

/// Answers that need nothing but this process, or that are the same as long as nothing can be set.
fn small_answer(context: &Context, kind: call::Type) -> Option<Response> {
    use response::Type;
    Some(match kind {
        call::Type::GetHealth => Response {
            get_health: Some(response::GetHealth { healthy: true }),
            ..typed(Type::GetHealth)
        },
        call::Type::GetVersion => {
            let version_info = version_info::version_info();
            Response {
                get_version: Some(response::GetVersion { version_info }),
                ..typed(Type::GetVersion)
            }
        }
        call::Type::GetFlags => {
            let flag = |(name, value): (&str, String)| Flag {
                name: name.to_owned(),
                value: Some(value),
            };
            let flags = context.flags().into_iter().map(flag).collect();
            Response {
                get_flags: Some(response::GetFlags { flags }),
                ..typed(Type::GetFlags)
            }
        }
        call::Type::GetLoggingLevel => Response {
            get_logging_level: Some(response::GetLoggingLevel {
                level: context.logging_level.get(),
            }),
            ..typed(Type::GetLoggingLevel)
        },
        _ => return None,
    })
}

/// GET_QUOTA, GET_WEIGHTS, GET_OPERATIONS and those of maintenance.
async fn settings(context: &Context, caller: &Caller, kind: call::Type) -> Result<Response, Answer> {
    let state = current_state(context, caller).await?;
    let (registry, rights) = (&state.registry, &caller.rights);
    if kind == call::Type::GetMaintenanceStatus {
        let status = maintenance::status(&state, rights);
        return Ok(Response {
            get_maintenance_status: Some(response::GetMaintenanceStatus { status }),
            ..typed(response::Type::GetMaintenanceStatus)
        });
    }
    if kind == call::Type::GetMaintenanceSchedule {
        let schedule = maintenance::schedule(&state, rights);
        return Ok(Response {
            get_maintenance_schedule: Some(response::GetMaintenanceSchedule { schedule }),
            ..typed(response::Type::GetMaintenanceSchedule)
        });
    }
    if kind == call::Type::GetWeights {
        let weight_infos = weights::weight_infos(registry, rights);
        return Ok(Response {
            get_weights: (!weight_infos.is_empty()).then_some(response::GetWeights { weight_infos }),
            ..typed(response::Type::GetWeights)
        });
    }
    if kind == call::Type::GetOperations {
        return Ok(Response {
            get_operations: Some(operations::operations(registry, rights)),
            ..typed(response::Type::GetOperations)
        });
    }
    let status = quota::status(registry, rights);
    Ok(Response {
        get_quota: Some(response::GetQuota { status }),
        ..typed(response::Type::GetQuota)
    })
}

async fn master(context: &Context, caller: &Caller) -> Result<Response, Answer> {
    let state = current_state(context, caller).await?;
    let get_master = response::GetMaster {
        master_info: Some(state.master_info),
        start_time: Some(context.started_at as f64 / 1e6),
        elected_time: Some(state.elected_at as f64 / 1e6),
    };
    Ok(Response {
        get_master: Some(get_master),
        ..typed(response::Type::GetMaster)
    })
}

async fn read(context: &Context, caller: &Caller, kind: call::Type, media_type: MediaType) -> Answer {
    let (state, turn) = match queued_state(context, &context.overload.large_reads, caller).await {
        Ok(queued) => queued,
        Err(answer) => return answer,
    };
    let rights = caller.rights.clone();
    HttpResponse::written_holding(media_type.as_str(), turn, move |sink| {
        let body = reads::body(kind, media_type, &View::seen_by(&state, &rights));
        drop(state);
        let body = body.ok_or_else(|| io::Error::other(format!("{kind:?} does not read the state")))?;
        body.chunks(PIECE_BYTES).try_for_each(|piece| sink.write_all(piece))
    })
    .into()
}

#[cfg(test)]
mod tests {
    use libprocess::Body;

    use super::*;
    use crate::http::tests::request_with;

    fn refusal(method: &'static str, headers: &[(&'static str, &str)], body: &str) -> (u16, String) {
        let response = checked(
            &request_with(method, "/api/v1", headers, body),
            &mut Lease::unshared(&[]),
        )
        .unwrap_err();
        match response.body {
            Body::Full(body) => (response.status, String::from_utf8_lossy(&body).into_owned()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_refusal_has_the_status_and_text_of_mesos() {
        let json = [("Content-Type", "application/json")];
        let html = [("Content-Type", "application/json"), ("Accept", "text/html")];
        for (method, headers, body, status, text) in [
            (
                "GET",
                &[][..],
                "",
                405,
                "405 Method Not Allowed. Expecting one of { 'POST' }, but received 'GET'.",
            ),
            ("POST", &[][..], "{}", 400, "Expecting 'Content-Type' to be present"),
            (
                "POST",
                &[("Content-Type", "text/plain")][..],
                "{}",
                415,
                "Expecting 'Content-Type' of application/json or application/x-protobuf",
            ),
            (
                "POST",
                &json[..],
                "{",
                400,
                "Failed to parse body into JSON: syntax error at line 1 near: ",
            ),
            (
                "POST",
                &json[..],
                "[]",
                400,
                "Failed to convert JSON into Call protobuf: Expecting a JSON object",
            ),
            (
                "POST",
                &json[..],
                "{\"type\":\"NOPE\"}",
                400,
                "Failed to validate master::Call: Expecting 'type' to be present",
            ),
            (
                "POST",
                &json[..],
                "{\"type\":\"RESERVE_RESOURCES\"}",
                400,
                "Failed to validate master::Call: Expecting 'reserve_resources' to be present",
            ),
            (
                "POST",
                &html[..],
                "{\"type\":\"GET_HEALTH\"}",
                406,
                "Expecting 'Accept' to allow 'application/x-protobuf' or 'application/json'",
            ),
            // The call is looked at before Accept.
            (
                "POST",
                &html[..],
                "{\"type\":\"TEARDOWN\"}",
                400,
                "Failed to validate master::Call: Expecting 'teardown' to be present",
            ),
        ] {
            assert_eq!(
                refusal(method, headers, body),
                (status, text.to_owned()),
                "{method} {body}"
            );
        }
        let garbage = [("Content-Type", "application/x-protobuf")];
        assert_eq!(
            refusal("POST", &garbage, "{\"a\":1}"),
            (400, "Failed to parse body into Call protobuf".to_owned())
        );
    }

    #[test]
    fn a_protobuf_call_without_accept_is_answered_in_json() {
        let body = String::from_utf8(vec![8, 1]).unwrap();
        let headers = [("Content-Type", "application/x-protobuf")];
        let (_, kind, media_type) = checked(
            &request_with("POST", "/api/v1", &headers, &body),
            &mut Lease::unshared(&[]),
        )
        .unwrap();
        assert_eq!((kind, media_type), (call::Type::GetHealth, MediaType::Json));
    }
}
