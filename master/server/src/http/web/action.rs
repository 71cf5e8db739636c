//! Changes made from a page. Each becomes a call of the operator API, so that it is validated, authorized and audited as that is.

use std::collections::BTreeMap;

use libprocess::{Headers, HttpRequest, HttpResponse, Initiator};
use master_core::command::KillTask;
use master_core::machine::Outcome;
use pages::path;
use pages::view::Action;
use proto::v1::WeightInfo;
use proto::v1::quota::QuotaConfig;
use proto::v1::value::Scalar;
use serde_json::json;

use super::query::{Format, Query, missing};
use super::{Web, refusal, tasks};
use crate::actor::reply::Answer;
use crate::http::operator;
use crate::http::operator::settings;
use crate::http::shared::caller::Caller;
use crate::http::shared::{guard, proxy};

/// Stricter than the check of all endpoints: a `POST` that does not say where it comes from is rejected, too.
pub(super) fn check_origin(request: &HttpRequest) -> Result<(), HttpResponse> {
    if proxy::is_from_program(request) || Initiator::of(&request.headers) == Initiator::OwnPage {
        return Ok(());
    }
    Err(HttpResponse::text(
        403,
        "Changes are accepted only from this master's own pages. A proxy must keep the Host header; an API client \
         must send 'Mesoraft-Request: 1'.",
    ))
}

/// What is to be done, and to which id.
pub(super) fn meant(query: &Query) -> Result<(Action, &str), Answer> {
    Ok((
        query.word("action")?.ok_or_else(|| missing("action"))?,
        query.required("id")?,
    ))
}

/// The page that shows what the action changes.
pub(super) fn page(query: &Query) -> Result<String, Answer> {
    Ok(match meant(query)? {
        (Action::Quota | Action::Weight, _) => path::ROLES.to_owned(),
        (Action::Teardown, id) => path::with(path::FRAMEWORK, &[("id", id)]),
        (Action::Kill, id) => path::with(path::TASK, &[("framework", query.required("framework")?), ("id", id)]),
        (_, id) => path::with(path::AGENT, &[("id", id)]),
    })
}

fn finite(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|value: &f64| value.is_finite())
}

fn scalars(text: &str) -> Result<BTreeMap<String, Scalar>, String> {
    let mut scalars = BTreeMap::new();
    for item in text.split(';').map(str::trim).filter(|item| !item.is_empty()) {
        let read = item
            .split_once(':')
            .and_then(|(name, value)| Some((name.trim(), finite(value)?)));
        let (name, value) =
            read.ok_or_else(|| format!("'{item}' is not an amount. Write amounts as cpus:4;mem:8192."))?;
        if scalars.insert(name.to_owned(), Scalar { value }).is_some() {
            return Err(format!("'{name}' is given twice."));
        }
    }
    Ok(scalars)
}

pub(super) fn quota(query: &Query, role: &str) -> Result<QuotaConfig, String> {
    Ok(QuotaConfig {
        role: role.to_owned(),
        guarantees: scalars(query.get("guarantees").unwrap_or_default())?,
        limits: scalars(query.get("limits").unwrap_or_default())?,
    })
}

pub(super) fn weight(query: &Query, role: &str) -> Result<WeightInfo, String> {
    let given = query.get("weight").unwrap_or_default();
    let weight = finite(given).ok_or_else(|| format!("The weight must be a number, not '{given}'."))?;
    Ok(WeightInfo {
        weight,
        role: Some(role.to_owned()),
    })
}

pub(super) async fn carry_out(
    web: &Web,
    query: &Query,
    request: &HttpRequest,
    caller: &Caller,
) -> Result<HttpResponse, Answer> {
    let (action, id) = meant(query)?;
    let call = |name: &str, arguments: serde_json::Value| {
        let call = HttpRequest {
            headers: Headers::from_pairs([("Content-Type", "application/json")]),
            body: json!({"type": name.to_uppercase(), name: arguments}).to_string().into(),
            ..request.clone()
        };
        operator::call(&web.context, call, caller)
    };
    let agent = json!({"agent_id": {"value": id}});
    let invalid = |sentence: String| refusal(400, sentence);
    let answer = match action {
        Action::Drain => call("drain_agent", agent).await,
        Action::Deactivate => call("deactivate_agent", agent).await,
        Action::Reactivate => call("reactivate_agent", agent).await,
        Action::MarkGone => call("mark_agent_gone", agent).await,
        Action::Teardown => call("teardown", json!({"framework_id": {"value": id}})).await,
        Action::Quota => {
            let update = json!({"force": query.flag("force")?, "quota_configs": [quota(query, id).map_err(invalid)?]});
            call("update_quota", update).await
        }
        Action::Weight => {
            call(
                "update_weights",
                json!({"weight_infos": [weight(query, id).map_err(invalid)?]}),
            )
            .await
        }
        Action::Kill => kill(web, query, caller).await?,
    };
    match answer {
        Answer::Response(done) if done.status < 300 && query.format == Format::Json => Ok(HttpResponse::new(200)),
        Answer::Response(done) if done.status < 300 => {
            Ok(HttpResponse::new(303).header("Location", path::relative(&query.path, &page(query)?)))
        }
        Answer::Response(refused) if refused.status == 403 => {
            Err(refusal(403, "The ACLs do not let you make this change."))
        }
        other => Err(other),
    }
}

/// Mesos has no such call for operators, and so no ACL: whoever may end all tasks of a framework may end one.
async fn kill(web: &Web, query: &Query, caller: &Caller) -> Result<Answer, Answer> {
    let registry = &web.context.published.load_full().registry;
    let (framework, task) = tasks::find(registry, query)?;
    caller.record("KILL_TASK");
    caller.audit.describe_change(
        "KILL_TASK",
        || json!({"framework_id": framework.id.as_str(), "task_id": task.id.as_str()}),
    );
    if let Err(refused) = guard::check_teardown(&web.context, caller, &framework.id).await {
        return Ok(refused);
    }
    if task.is_terminal() {
        return Err(refusal(409, format!("Task '{}' has already ended.", task.id)));
    }
    let command = KillTask {
        framework_id: framework.id.clone(),
        task_id: task.id.clone(),
        kill_policy: None,
    };
    let answering = |outcome: &Outcome| match outcome {
        Outcome::Rejected(rejection) => HttpResponse::text(409, rejection.to_string()),
        _ => HttpResponse::new(200),
    };
    Ok(settings::change(&web.context, caller, command, answering).await)
}
