//! `POST /api/v1/scheduler`: decoding and the checks that need no state.

pub(crate) mod detours;

use std::sync::Arc;

use libprocess::{HttpRequest, HttpResponse};
use proto::limits::Lease;
use proto::v1::scheduler::{Call, call};

use crate::actor::reply::{Answer, Reply};
use crate::actor::{Context, Input};
use crate::health::rejected_subscriptions::Applicant;
use crate::http::shared::caller::Caller;
use crate::http::shared::limits::rejected;
use crate::leadership::SchedulerCall;
use crate::leadership::frameworks::stream::MediaType;
use crate::relay::Relay;
use crate::security::authentication::Realm;

/// Carries one call out. Where it keeps its place before the next one from then on, that need not wait for the commit.
pub(super) async fn call(
    context: &Arc<Context>,
    request: HttpRequest,
    caller: &Caller,
    relay: Option<&Arc<Relay>>,
) -> Answer {
    context.authentication.watch(Some(Realm::Scheduler), &request);
    let (reply, answer) = Reply::channel();
    let turn = request.turn.clone();
    let mut lease = context.decoding.lease(&request.body);
    let mut applicant = Applicant::of_request(&request);
    let call = match checked(request, &mut lease, caller, reply, &mut applicant) {
        Ok(call) => call,
        Err(response) => {
            context.rejected_subscriptions.record_response(applicant, &response);
            return response.into();
        }
    };
    let keeps_order = keeps_order(call.kind);
    if !keeps_order {
        turn.comes_first().await;
    }
    if let Some(relay) = relay {
        Box::pin(relay.submit(context, call)).await;
    } else if context.mailbox.send(Input::Scheduler(call)).await.is_err() {
        return HttpResponse::text(503, "The master is stopping").into();
    }
    if keeps_order {
        turn.pass();
    }
    // Unanswered: the master stopped, or gave up waiting, while the call was on its way.
    answer
        .await
        .unwrap_or_else(|_| crate::leadership::unknown_outcome().into())
}

/// Whether calls of this kind have their effect in the order in which the actor gets them, although those before may still be on
/// their way through the log: they go the same way, or concern offers and filters alone. The others ask about what is committed, or
/// send something to an executor that may not be launched yet.
fn keeps_order(kind: call::Type) -> bool {
    match kind {
        call::Type::Accept
        | call::Type::Decline
        | call::Type::AcceptInverseOffers
        | call::Type::DeclineInverseOffers
        | call::Type::Revive
        | call::Type::Suppress
        | call::Type::Request
        | call::Type::Kill
        | call::Type::Acknowledge
        | call::Type::AcknowledgeOperationStatus => true,
        call::Type::Subscribe
        | call::Type::Teardown
        | call::Type::UpdateFramework
        | call::Type::Reconcile
        | call::Type::ReconcileOperations
        | call::Type::Shutdown
        | call::Type::Message
        | call::Type::Unknown => false,
    }
}

/// The checks that need no state.
fn checked(
    request: HttpRequest,
    lease: &mut Lease,
    caller: &Caller,
    reply: Reply,
    applicant: &mut Option<Applicant>,
) -> Result<Box<SchedulerCall>, HttpResponse> {
    if request.method != "POST" {
        return Err(HttpResponse::method_not_allowed(&["POST"], request.method));
    }
    let media_type = content_type(&request)?;
    let call: Call = decode(lease, media_type, &request.body, "Call")?;
    *applicant = Applicant::of_call(request.peer.ip(), &call);
    if let Err(text) = master_core::validate::call(&call, caller.principal.as_deref()) {
        return Err(HttpResponse::text(400, text));
    }
    let kind = match call.r#type.and_then(|number| call::Type::try_from(number).ok()) {
        Some(call::Type::Unknown) | None => return Err(HttpResponse::status(501)),
        Some(kind) => kind,
    };
    let stream_id = request.headers.get("mesos-stream-id").map(str::to_owned);
    let mut answer_type = media_type;
    if matches!(kind, call::Type::Subscribe | call::Type::ReconcileOperations) {
        answer_type = accepted(request.headers.get("accept")).ok_or_else(not_acceptable)?;
    }
    if kind == call::Type::Subscribe && stream_id.is_some() {
        return Err(HttpResponse::text(
            400,
            "Subscribe calls should not include the 'Mesos-Stream-Id' header",
        ));
    }
    Ok(Box::new(SchedulerCall {
        call,
        kind,
        stream_id,
        principal: caller.principal.as_deref().map(str::to_owned),
        is_issued: caller.is_issued,
        media_type: answer_type,
        peer: request.peer,
        closed: request.closed,
        relayed: None,
        replay: Default::default(),
        reply,
    }))
}

/// The body's media type, compared exactly as Mesos does: parameters are refused.
pub(super) fn content_type(request: &HttpRequest) -> Result<MediaType, HttpResponse> {
    match request.headers.get("content-type") {
        None => Err(HttpResponse::text(400, "Expecting 'Content-Type' to be present")),
        Some("application/json") => Ok(MediaType::Json),
        Some("application/x-protobuf") => Ok(MediaType::Protobuf),
        Some(_) => Err(HttpResponse::text(
            415,
            "Expecting 'Content-Type' of application/json or application/x-protobuf",
        )),
    }
}

/// Decodes a call in either encoding.
pub(super) fn decode<M>(lease: &mut Lease, media_type: MediaType, body: &[u8], label: &str) -> Result<M, HttpResponse>
where
    M: prost::Message + Default + proto::json::JsonMessage,
{
    match media_type {
        MediaType::Json => lease.json(body, label).map_err(rejected),
        MediaType::Protobuf => lease.protobuf(body, label).map_err(rejected),
    }
}

pub(super) fn not_acceptable() -> HttpResponse {
    HttpResponse::text(
        406,
        "Expecting 'Accept' to allow 'application/x-protobuf' or 'application/json'",
    )
}

/// The media type of the answer: JSON wins where both are allowed; `q` counts only when it is 0.
pub(super) fn accepted(accept: Option<&str>) -> Option<MediaType> {
    let Some(accept) = accept else {
        return Some(MediaType::Json);
    };
    [MediaType::Json, MediaType::Protobuf]
        .into_iter()
        .find(|candidate| allows(accept, candidate.as_str()))
}

fn allows(accept: &str, media_type: &str) -> bool {
    accept.split(',').any(|item| {
        let mut parts = item.split(';').map(str::trim);
        let range = parts.next().unwrap_or_default();
        let refused = parts.any(|parameter| {
            parameter
                .strip_prefix("q=")
                .is_some_and(|q| q.parse::<f64>().is_ok_and(|q| q == 0.0))
        });
        let matches = range == "*/*" || range == media_type || range == "application/*";
        matches && !refused
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_wins_unless_it_is_refused() {
        assert_eq!(accepted(None), Some(MediaType::Json));
        assert_eq!(accepted(Some("*/*")), Some(MediaType::Json));
        assert_eq!(
            accepted(Some("application/x-protobuf;q=0.9, application/json;q=0.1")),
            Some(MediaType::Json)
        );
        assert_eq!(
            accepted(Some("application/json;q=0, application/*")),
            Some(MediaType::Json)
        );
        assert_eq!(accepted(Some("application/x-protobuf")), Some(MediaType::Protobuf));
        for refused in [
            "text/html",
            "",
            "application/recordio",
            "application/json;q=0,application/x-protobuf;q=0.0",
        ] {
            assert_eq!(accepted(Some(refused)), None, "{refused}");
        }
    }
}
