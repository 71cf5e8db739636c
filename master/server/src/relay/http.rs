//! Frameworks of the v1 scheduler API at the relay.

use std::sync::Arc;

use libprocess::{HttpRequest, HttpResponse};
use proto::v1::scheduler::call;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::Relay;
use super::frames::Open;
use super::session::{Request, Scheduler, Session};
use crate::actor::Context;
use crate::config::MasterConfig;
use crate::leadership::frameworks::stream::EventStream;
use crate::leadership::frameworks::subscriber::Subscriber;
use crate::leadership::{SchedulerCall, stream_response, unavailable};

/// On the SUBSCRIBE of a client that follows the leader itself.
const DIRECT: &str = "Mesoraft-Direct";

/// `None` for a client that follows the leader itself. mesoraft's agents and clients, in any release, send neither of these
/// headers. Python's sends only the second.
pub(crate) fn user_agent(request: &HttpRequest) -> Option<&str> {
    let headers = &request.headers;
    let unnamed = || headers.contains("Accept-Encoding").then_some("");
    (headers.get("User-Agent").or_else(unnamed)).filter(|_| !headers.contains(DIRECT))
}

/// Whether `/redirect` names this master, because a scheduler may be asking before it subscribes. Load balancers and
/// scripts look for the leader at the voters, so those keep only Java's client, which is Singularity's.
pub(crate) fn keeps_client(config: &MasterConfig, request: &HttpRequest) -> bool {
    config.relay.is_some() && user_agent(request).is_some_and(|it| config.is_learner || it.starts_with("Java/"))
}

/// A subscription, as its calls find it.
#[derive(Clone, Debug)]
pub(super) struct Stream {
    requests: mpsc::Sender<Request>,
    principal: Option<String>,
}

impl Relay {
    /// Whether a request to the scheduler API is the relay's.
    pub(crate) fn takes(&self, request: &HttpRequest) -> bool {
        match request.headers.get("mesos-stream-id") {
            Some(stream_id) => self.streams().contains_key(stream_id),
            None => !request.headers.contains(DIRECT),
        }
    }

    /// Queues a call. Its reply is answered in any case.
    pub(crate) async fn submit(self: &Arc<Self>, context: &Arc<Context>, call: Box<SchedulerCall>) {
        if call.kind == call::Type::Subscribe {
            return self.subscribe(context, *call);
        }
        let Some(stream_id) = &call.stream_id else {
            let text = "All non-subscribe calls should include the 'Mesos-Stream-Id' header";
            return call.reply.send(HttpResponse::text(400, text));
        };
        let stream = self.streams().get(stream_id).cloned();
        let Some(stream) = stream else {
            return call.reply.send(HttpResponse::text(403, "Framework is not subscribed"));
        };
        if stream.principal != call.principal {
            let text = "The authenticated principal is not the one that subscribed";
            return call.reply.send(HttpResponse::text(400, text));
        }
        match stream.requests.reserve().await {
            Ok(permit) => permit.send(Request::Call(Box::new(call.call), call.peer, call.reply)),
            Err(_) => call.reply.send(unavailable("the subscription has ended")),
        }
    }

    fn subscribe(self: &Arc<Self>, context: &Arc<Context>, call: SchedulerCall) {
        let id = Uuid::from_bytes(context.seams.random_uuid());
        let (stream, body) = EventStream::new(id, call.media_type, context.config.updates_ahead);
        let stream_id = stream.id_text.clone();
        let scheduler = Scheduler {
            open: Open {
                subscribe: call.call.subscribe.unwrap_or_default(),
                principal: call.principal.clone(),
                is_listed: !call.is_issued,
                peer: call.peer.to_string(),
                force: true,
                ..Open::default()
            },
            subscriber: Subscriber::Stream(stream),
            response: Some((call.reply, stream_response(call.media_type, &stream_id, body))),
            has_left: call.closed,
        };
        let (session, requests) = Session::new(context, self, scheduler);
        let principal = call.principal;
        self.streams().insert(stream_id.clone(), Stream { requests, principal });
        let relay = self.clone();
        seams::spawn(async move {
            // However it ends, the end of the stream tells the scheduler.
            session.run().await;
            relay.streams().remove(&stream_id);
        });
    }
}
