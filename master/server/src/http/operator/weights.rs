//! Weights: UPDATE_WEIGHTS, GET_WEIGHTS and the older `/weights`. Statuses and texts are Mesos's.

use authorization::Rights;
use libprocess::{HttpRequest, HttpResponse};
use master_core::machine::Outcome;
use master_core::{Registry, validate};
use proto::json::Node;
use proto::limits::ENTRIES_MAX;
use proto::v1::WeightInfo;

use super::settings::change;
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::shared::answer::{json, parameters};
use crate::http::shared::caller::Caller;
use crate::http::shared::limits;
use crate::http::shared::state::current_state;

/// Methods of `/weights`, in the order in which a refusal names them.
const METHODS: [&str; 2] = ["GET", "PUT"];

/// The weights that were set, in the order of their roles.
pub(crate) fn weight_infos(registry: &Registry, rights: &Rights) -> Vec<WeightInfo> {
    let shown = registry.weights().filter(|weight| rights.sees_role(&weight.role));
    let weights = shown.map(|weight| WeightInfo {
        weight: weight.weight,
        role: Some(weight.role.to_string()),
    });
    weights.collect()
}

/// UPDATE_WEIGHTS.
pub(crate) async fn update(context: &Context, caller: &Caller, weights: &[WeightInfo]) -> Answer {
    match validate::update_weights(weights, &context.validation) {
        Ok(command) => change(context, caller, command, update_answer).await,
        Err(problem) => HttpResponse::text(400, problem).into(),
    }
}

fn update_answer(outcome: &Outcome) -> HttpResponse {
    match outcome {
        Outcome::Rejected(rejection) => HttpResponse::text(400, rejection.to_string()),
        _ => HttpResponse::new(200),
    }
}

/// `/weights`.
pub(crate) async fn endpoint(context: &Context, caller: &Caller, request: HttpRequest) -> Answer {
    let _lease = match limits::check_json::<WeightInfo>(context, &request.body, ENTRIES_MAX) {
        Ok(lease) => lease,
        Err(response) => return response.into(),
    };
    match request.method {
        "GET" => match current_state(context, caller).await {
            Ok(state) => json(&parameters(&request), &weight_infos(&state.registry, &caller.rights)).into(),
            Err(answer) => answer,
        },
        "PUT" => match wanted(&request.body) {
            Ok(weights) => update(context, caller, &weights).await,
            Err(problem) => HttpResponse::text(400, problem).into(),
        },
        other => HttpResponse::method_not_allowed(&METHODS, other).into(),
    }
}

fn wanted(body: &[u8]) -> Result<Vec<WeightInfo>, String> {
    let text = String::from_utf8_lossy(body);
    let unparsable = |why: String| format!("Failed to parse update weights request JSON '{text}': {why}");
    let node = proto::json::parse(body).map_err(|error| unparsable(error.to_string()))?;
    let Node::List(items) = &node else {
        return Err(unparsable("Unexpected JSON type parsed".to_owned()));
    };
    let infos = items.iter().map(proto::json::from_node);
    let infos: Result<_, _> = infos.collect();
    infos.map_err(|why| format!("Failed to convert weights JSON array to protobuf '{text}': {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_shown_as_they_were_set() {
        let weights = weight_infos(&crate::http::tests::cluster::registry(), &Rights::default());
        assert_eq!(
            serde_json::to_string(&weights).unwrap(),
            r#"[{"weight":2.5,"role":"web"}]"#
        );
    }

    #[test]
    fn the_body_of_an_update_is_a_list_of_weights() {
        for (body, text) in [
            (
                "x",
                "Failed to parse update weights request JSON 'x': syntax error at line 1 near: x",
            ),
            (
                "{}",
                "Failed to parse update weights request JSON '{}': Unexpected JSON type parsed",
            ),
            (
                r#"[{"role":"a"}]"#,
                r#"Failed to convert weights JSON array to protobuf '[{"role":"a"}]': Missing required fields: weight"#,
            ),
        ] {
            assert_eq!(wanted(body.as_bytes()).unwrap_err(), text);
        }
        let weights = wanted(br#"[{"role":"a","weight":2.5}]"#).unwrap();
        assert_eq!((weights[0].role.as_deref(), weights[0].weight), (Some("a"), 2.5));
        assert_eq!(wanted(b"[]").unwrap(), []);
    }
}
