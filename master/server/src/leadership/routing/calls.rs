//! Routes the calls of the scheduler API, after the edge has decoded and validated their form.

use std::net::SocketAddr;
use std::sync::Arc;

use libprocess::{HttpResponse, PeerClosed};
use master_core::ids::FrameworkId;
use proto::v1::allocator::inverse_offer_status::Status;
use proto::v1::scheduler::{Call, call};

use crate::actor::reply::Reply;
use crate::leadership::Leadership;
use crate::leadership::frameworks::relayed::Relayed;
use crate::leadership::frameworks::stream::MediaType;
use crate::leadership::frameworks::subscribe::Caller;
use crate::leadership::offers::accept::replay::Replay;
use crate::leadership::proposals::Pending;

/// One call, as the edge hands it over.
#[derive(Debug)]
pub(crate) struct SchedulerCall {
    pub(crate) call: Call,
    /// `call.type`, known to the edge.
    pub(crate) kind: call::Type,
    /// The `Mesos-Stream-Id` header.
    pub(crate) stream_id: Option<String>,
    /// The authenticated principal.
    pub(crate) principal: Option<String>,
    /// It has proved the password of an identity.
    pub(crate) is_issued: bool,
    /// Where the call comes from.
    pub(crate) peer: SocketAddr,
    /// What the answer, or the stream, is encoded in.
    pub(crate) media_type: MediaType,
    /// Resolves when the caller closes its connection.
    pub(crate) closed: PeerClosed,
    /// Set if a relay passed it on.
    pub(crate) relayed: Option<Arc<Relayed>>,
    pub(crate) replay: Replay,
    pub(crate) reply: Reply,
}

impl Leadership {
    /// A call over HTTP, or through a relay.
    pub(crate) fn scheduler_call(&mut self, call: Box<SchedulerCall>) {
        if let Some(call) = self.throttling().admit_call(call) {
            self.admitted_call(*call);
        }
    }

    /// Checks who calls (steps 11 to 15 of the endpoint) and carries the call out.
    pub(crate) fn admitted_call(&mut self, call: SchedulerCall) {
        let SchedulerCall {
            call,
            kind,
            stream_id,
            principal,
            is_issued,
            peer,
            media_type,
            closed,
            relayed,
            replay,
            reply,
        } = call;
        self.context.metrics.scheduler_call(&call);
        if kind == call::Type::Subscribe {
            match call.subscribe {
                Some(subscribe) => {
                    let caller = Caller::Http {
                        media_type,
                        closed,
                        relayed,
                    };
                    self.framework_handler()
                        .subscribe(subscribe, principal.as_deref(), is_issued, peer, caller, reply);
                }
                None => reply.send(missing("subscribe")),
            }
            return;
        }
        let Some(framework_id) = call.framework_id.as_ref().map(FrameworkId::from) else {
            reply.send(missing("framework_id"));
            return;
        };
        if let Err(response) =
            self.framework_handler()
                .check_caller(&framework_id, principal.as_deref(), stream_id.as_deref())
        {
            // The relay has checked the caller, so its subscription has ended. It repeats the call on the next one.
            return match relayed {
                Some(_) => reply.ask_leader(),
                None => reply.send(response),
            };
        }
        self.dispatch(&framework_id, peer, kind, call, replay, reply);
    }

    /// Carries out a call of the framework's own scheduler, whichever way it came.
    pub(crate) fn dispatch(
        &mut self,
        framework_id: &FrameworkId,
        peer: SocketAddr,
        kind: call::Type,
        call: Call,
        replay: Replay,
        reply: Reply,
    ) {
        let _span = crate::leadership::spans::call(framework_id, kind, &call);
        self.authorizer().audit_ending(framework_id, peer, kind, &call);
        self.events().count(framework_id, |it| it.calls.count(kind));
        match kind {
            call::Type::Teardown => self.framework_handler().teardown(framework_id, reply),
            call::Type::Accept => with(call.accept, "accept", reply, |it, reply| {
                self.accept_handler().accept(framework_id, peer, it, replay, reply)
            }),
            call::Type::Decline => with(call.decline, "decline", reply, |it, reply| {
                self.offering().decline(framework_id, &it);
                reply.send(HttpResponse::new(202));
            }),
            call::Type::Revive => {
                self.offering().revive(
                    framework_id,
                    &call.revive.map(|revive| revive.roles).unwrap_or_default(),
                );
                reply.send(HttpResponse::new(202));
            }
            call::Type::Suppress => {
                self.offering().suppress(
                    framework_id,
                    &call.suppress.map(|suppress| suppress.roles).unwrap_or_default(),
                );
                reply.send(HttpResponse::new(202));
            }
            call::Type::Kill => with(call.kill, "kill", reply, |it, reply| {
                self.launch_handler().kill(framework_id, &it, reply)
            }),
            call::Type::Shutdown => with(call.shutdown, "shutdown", reply, |it, reply| {
                self.launch_handler().shutdown_executor(framework_id, &it);
                reply.send(HttpResponse::new(202));
            }),
            call::Type::Acknowledge => with(call.acknowledge, "acknowledge", reply, |it, reply| {
                self.launch_handler().acknowledge(framework_id, it, reply)
            }),
            call::Type::Reconcile => with(call.reconcile, "reconcile", reply, |it, reply| {
                self.proposer()
                    .confirm(Pending::Reconcile(framework_id.clone(), it.tasks, reply));
            }),
            call::Type::Message => with(call.message, "message", reply, |it, reply| {
                self.launch_handler().framework_message(framework_id, it);
                reply.send(HttpResponse::new(202));
            }),
            call::Type::UpdateFramework => {
                with(call.update_framework, "update_framework", reply, |it, reply| {
                    self.framework_handler().update_framework(peer, it, reply)
                });
            }
            call::Type::AcceptInverseOffers => {
                let body = call.accept_inverse_offers;
                with(body, "accept_inverse_offers", reply, |it, reply| {
                    let (ids, filters) = (&it.inverse_offer_ids, it.filters.as_ref());
                    self.offering()
                        .answer_inverse_offers(framework_id, ids, Status::Accept, filters);
                    reply.send(HttpResponse::new(202));
                });
            }
            call::Type::DeclineInverseOffers => {
                let body = call.decline_inverse_offers;
                with(body, "decline_inverse_offers", reply, |it, reply| {
                    let (ids, filters) = (&it.inverse_offer_ids, it.filters.as_ref());
                    self.offering()
                        .answer_inverse_offers(framework_id, ids, Status::Decline, filters);
                    reply.send(HttpResponse::new(202));
                });
            }
            call::Type::Request => {
                self.offering()
                    .request_reoffers(framework_id, call.request.unwrap_or_default());
                reply.send(HttpResponse::new(202));
            }
            call::Type::AcknowledgeOperationStatus => {
                with(
                    call.acknowledge_operation_status,
                    "acknowledge_operation_status",
                    reply,
                    |it, reply| {
                        self.operation_handler()
                            .acknowledge_operation_status(framework_id, &it, reply)
                    },
                );
            }
            call::Type::ReconcileOperations => {
                with(call.reconcile_operations, "reconcile_operations", reply, |it, reply| {
                    self.proposer()
                        .confirm(Pending::ReconcileOperations(framework_id.clone(), it.operations, reply));
                });
            }
            call::Type::Unknown => reply.send(HttpResponse::status(501)),
            call::Type::Subscribe => reply.send(missing("subscribe")),
        }
    }
}

fn missing(field: &str) -> HttpResponse {
    HttpResponse::text(
        400,
        format!("Failed to validate scheduler::Call: Expecting '{field}' to be present"),
    )
}

fn with<T>(part: Option<T>, name: &str, reply: Reply, then: impl FnOnce(T, Reply)) {
    match part {
        Some(part) => then(part, reply),
        None => reply.send(missing(name)),
    }
}
