//! Legacy JSON endpoints (Mesos `docs/endpoints/`), key for key as their readers expect them.
//!
//! Every object is written straight from the registry's records, never as a tree in memory.

mod constraints_debug;
mod counts;
mod frameworks;
pub(super) mod help;
mod list;
pub(super) mod registry_json;
mod resources;
mod revoked;
mod roles;
mod slaves;
mod state;
mod summary;
mod task;
mod tasks;
#[cfg(test)]
mod tests;
mod writer;

use std::io::{self, Write};

use libprocess::percent::decode_query;
use libprocess::{HttpRequest, HttpResponse};
use master_core::ids::FrameworkId;
use proto::v1::VersionInfo;
use serde::ser::{Serialize, SerializeMap, Serializer};

pub(super) use self::resources::Attributes;
use super::routes::Route;
use crate::actor::reply::Answer;
use crate::actor::{Context, Input};
use crate::http::shared::answer::{Parameters, encode, json, parameters};
use crate::http::shared::caller::Caller;
use crate::http::shared::roles::Roles;
use crate::http::shared::state::{local_state, queued_state, request_change};
use crate::http::shared::view::View;
use crate::http::shared::{guard, version_info};
use crate::version::VERSION;

/// What Mesos says, and the version of this very program.
struct Version(VersionInfo);

impl Serialize for Version {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        state::write_version(&mut map, &self.0)?;
        map.serialize_entry("mesoraft_version", VERSION)?;
        map.end()
    }
}

/// `/version`, answered by every replica.
pub(super) fn version(request: &HttpRequest) -> HttpResponse {
    json(&parameters(request), &Version(version_info::version_info()))
}

/// `/flags`, answered by every replica.
pub(super) fn flags(context: &Context, request: &HttpRequest) -> HttpResponse {
    #[derive(serde::Serialize)]
    struct Flags<F> {
        flags: F,
    }
    json(&parameters(request), &Flags { flags: context.flags() })
}

/// `/registrar(1)/registry`, answered by every replica; only a leader shows anything.
pub(super) async fn registry(context: &Context, request: &HttpRequest) -> HttpResponse {
    let state = local_state(context).await;
    let parameters = parameters(request);
    encode(&context.seams, move || {
        json(&parameters, &registry_json::registry(state.as_ref()))
    })
    .await
}

/// `/allocator/offer_constraints_debug`, answered by every replica; only a leader knows frameworks.
pub(super) async fn offer_constraints_debug(context: &Context, caller: &Caller, request: &HttpRequest) -> HttpResponse {
    let state = local_state(context).await;
    json(
        &parameters(request),
        &constraints_debug::ConstraintsDebug(state.as_ref(), &caller.rights),
    )
}

/// `/teardown`: `frameworkId=…` in the body.
pub(super) async fn teardown(context: &Context, caller: &Caller, request: HttpRequest) -> Answer {
    if request.method != "POST" {
        return HttpResponse::method_not_allowed(&["POST"], request.method).into();
    }
    if let Err(rejection) = crate::http::shared::limits::check_form(&request.body) {
        return crate::http::shared::limits::rejected(rejection).into();
    }
    let parameters = match decode_query(&String::from_utf8_lossy(&request.body)) {
        Ok(parameters) => parameters,
        Err(problem) => return HttpResponse::text(400, format!("Unable to decode query string: {problem}")).into(),
    };
    let Some(framework_id) = parameters.get("frameworkId") else {
        return HttpResponse::text(400, "Missing 'frameworkId' query parameter in the request body").into();
    };
    operator_teardown(context, caller, FrameworkId::from(framework_id.as_str())).await
}

/// Removes a framework on an operator's behalf: `200`, or why not.
pub(super) async fn operator_teardown(context: &Context, caller: &Caller, framework_id: FrameworkId) -> Answer {
    caller.audit.describe_change(
        "TEARDOWN",
        || serde_json::json!({"framework_id": framework_id.as_str()}),
    );
    if let Err(answer) = guard::check_teardown(context, caller, &framework_id).await {
        return answer;
    }
    match request_change(context, |reply| Input::Teardown(framework_id, reply)).await {
        Answer::Response(response) if response.status == 202 => HttpResponse::new(200).into(),
        answer => answer,
    }
}

/// Reads of the leader.
pub(super) async fn read(context: &Context, caller: &Caller, route: Route, request: HttpRequest) -> Answer {
    let queue = match route {
        Route::StateCounts => &context.overload.small_reads,
        _ => &context.overload.large_reads,
    };
    let (state, turn) = match queued_state(context, queue, caller).await {
        Ok(queued) => queued,
        Err(answer) => return answer,
    };
    let process = state::Process {
        version: version_info::version_info(),
        flags: context.flags(),
        cluster: context.config.cluster.clone(),
        start_time: context.started_at as f64 / 1e6,
    };
    let parameters = parameters(&request);
    let rights = caller.rights.clone();
    let content_type = if parameters.contains_key("jsonp") {
        "text/javascript"
    } else {
        "application/json"
    };
    HttpResponse::written_holding(content_type, turn, move |sink| {
        write_body(route, &View::seen_by(&state, &rights), &process, &parameters, sink)
    })
    .into()
}

/// The answer of one read endpoint; with `?jsonp=name` as a call of that function.
fn write_body(
    route: Route,
    view: &View<'_>,
    process: &state::Process,
    parameters: &Parameters,
    sink: &mut dyn Write,
) -> io::Result<()> {
    let out = &mut writer::Writer::new(sink);
    let function = parameters.get("jsonp");
    if let Some(function) = function {
        write!(out, "{function}(")?;
    }
    match route {
        Route::State => state::State { view, process }.write(out),
        Route::StateSummary => out.value(&summary::Summary::new(view, &process.cluster)),
        Route::StateCounts => out.value(&counts::Counts::new(view)),
        Route::Slaves => out.value(&slaves::Slaves { view, parameters }),
        Route::RevokedAgents => out.value(&revoked::RevokedAgents::new(view)),
        Route::Frameworks => frameworks::Frameworks { view, parameters }.write(out),
        Route::Tasks => tasks::Tasks::new(view, parameters).write(out),
        Route::Roles => out.value(&roles::RolesJson(&Roles::new(view))),
        other => return Err(io::Error::other(format!("{other:?} is not a read endpoint"))),
    }?;
    if function.is_some() {
        out.raw(")");
    }
    out.flush()
}
