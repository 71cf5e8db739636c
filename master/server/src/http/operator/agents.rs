//! DRAIN_AGENT, DEACTIVATE_AGENT, REACTIVATE_AGENT and MARK_AGENT_GONE. Statuses and texts are Mesos's.

use libprocess::{HttpRequest, HttpResponse};
use master_core::Rejection;
use master_core::command::{DeactivateAgent, DrainAgent, MarkAgentGone, ReactivateAgent};
use master_core::machine::{CommandKind, Outcome};
use proto::v1::AgentId;
use proto::v1::master::{Call, call};

use super::outages::change_safely;
use crate::actor::Context;
use crate::actor::reply::Answer;
use crate::http::shared::caller::Caller;

/// Carries out a call that says how an agent is to be used.
pub(super) async fn call(
    context: &Context,
    caller: &Caller,
    request: &HttpRequest,
    kind: call::Type,
    call: Call,
) -> Answer {
    change_safely(context, caller, request, command(kind, call), answer).await
}

fn command(kind: call::Type, call: Call) -> CommandKind {
    let id = |agent_id: AgentId| (&agent_id).into();
    match kind {
        call::Type::DrainAgent => {
            let drain = call.drain_agent.unwrap_or_default();
            DrainAgent {
                agent_id: id(drain.agent_id),
                max_grace_period: drain
                    .max_grace_period
                    .map(|grace| nanoseconds(grace.seconds, grace.nanos)),
                mark_gone: drain.mark_gone.unwrap_or(false),
            }
            .into()
        }
        call::Type::DeactivateAgent => DeactivateAgent {
            agent_id: id(call.deactivate_agent.unwrap_or_default().agent_id),
        }
        .into(),
        call::Type::ReactivateAgent => ReactivateAgent {
            agent_id: id(call.reactivate_agent.unwrap_or_default().agent_id),
        }
        .into(),
        _ => MarkAgentGone {
            agent_id: id(call.mark_agent_gone.unwrap_or_default().agent_id),
        }
        .into(),
    }
}

fn nanoseconds(seconds: i64, nanos: i32) -> i64 {
    seconds.saturating_mul(1_000_000_000).saturating_add(i64::from(nanos))
}

fn answer(outcome: &Outcome) -> HttpResponse {
    match outcome {
        Outcome::Rejected(Rejection::AgentNotAdmitted(agent_id)) => {
            HttpResponse::text(404, format!("Agent '{agent_id}' not found"))
        }
        Outcome::Rejected(rejection) => HttpResponse::text(400, rejection.to_string()),
        _ => HttpResponse::new(200),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_is_a_plain_message_and_other_keys_of_it_are_ignored() {
        for (grace, expected) in [
            (r#","max_grace_period":{"seconds":5,"nanos":7}"#, Some(5_000_000_007)),
            (r#","max_grace_period":{"seconds":-1}"#, Some(-1_000_000_000)),
            (r#","max_grace_period":{"nanoseconds":2000000000}"#, Some(0)),
            ("", None),
        ] {
            let text = format!(r#"{{"type":"DRAIN_AGENT","drain_agent":{{"agent_id":{{"value":"a"}}{grace}}}}}"#);
            let call: Call = proto::json::from_slice(text.as_bytes(), "Call").unwrap();
            let expected = DrainAgent {
                agent_id: "a".into(),
                max_grace_period: expected,
                mark_gone: false,
            };
            assert_eq!(command(call::Type::DrainAgent, call), expected.into());
        }
    }
}
