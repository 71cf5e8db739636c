//! Calls of the scheduler API, after the edge has decoded and validated their form.

use std::net::SocketAddr;
use std::sync::Arc;

use libprocess::{HttpResponse, PeerClosed};
use master_core::Encoded;
use master_core::command::{AcknowledgeStatus, FrameworkRemoval, KillTask, RemoveFramework};
use master_core::ids::{AgentId, FrameworkId, TaskId};
use master_core::machine::CommandKind;
use proto::internal::StatusUpdateAcknowledgementMessage;
use proto::v1::allocator::inverse_offer_status::Status;
use proto::v1::scheduler::{Call, call};

use crate::actor::reply::Reply;
use crate::leadership::Leadership;
use crate::leadership::frameworks::drivers::retries::DriverCall;
use crate::leadership::frameworks::relayed::Relayed;
use crate::leadership::frameworks::stream::MediaType;
use crate::leadership::frameworks::subscribe::Caller;
use crate::leadership::offers::accept::replay::Replay;
use crate::leadership::proposals::Pending;
use crate::metrics::Event;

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
        if let Some(call) = self.admit_call(call) {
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
                    self.subscribe(subscribe, principal.as_deref(), peer, caller, reply);
                }
                None => reply.send(missing("subscribe")),
            }
            return;
        }
        let Some(framework_id) = call.framework_id.as_ref().map(FrameworkId::from) else {
            reply.send(missing("framework_id"));
            return;
        };
        if let Err(response) = self.check_caller(&framework_id, principal.as_deref(), stream_id.as_deref()) {
            // The relay has checked the caller, so its subscription has ended. It repeats the call on the next one.
            return match relayed {
                Some(_) => reply.ask_leader(),
                None => reply.send(response),
            };
        }
        self.dispatch(&framework_id, peer, kind, call, replay, reply);
    }

    fn check_caller(
        &self,
        framework_id: &FrameworkId,
        principal: Option<&str>,
        stream_id: Option<&str>,
    ) -> Result<(), HttpResponse> {
        let refuse = |status, text: &str| Err(HttpResponse::text(status, text));
        let Some(framework) = self.registry.framework(framework_id) else {
            return refuse(400, "Framework cannot be found");
        };
        if let (Some(principal), Some(expected)) = (principal, framework.info.principal.as_deref())
            && principal != expected
        {
            return refuse(
                400,
                &format!(
                    "Authenticated principal '{principal}' does not match principal '{expected}' set in `FrameworkInfo`"
                ),
            );
        }
        let Some(subscriber) = self.frameworks.subscriber(framework_id) else {
            return refuse(403, "Framework is not subscribed");
        };
        let Some(current) = subscriber.stream_id() else {
            return refuse(403, "Framework is not connected via HTTP");
        };
        match stream_id {
            None => refuse(
                400,
                "All non-subscribe calls should include the 'Mesos-Stream-Id' header",
            ),
            Some(id) if id != current => refuse(
                400,
                &format!(
                    "The stream ID '{id}' included in this request didn't match the stream ID currently associated \
                     with framework ID {framework_id}"
                ),
            ),
            Some(_) => Ok(()),
        }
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
        self.audit_ending(framework_id, peer, kind, &call);
        self.events().count(framework_id, |it| it.calls.count(kind));
        match kind {
            call::Type::Teardown => self.teardown(framework_id, reply),
            call::Type::Accept => with(call.accept, "accept", reply, |it, reply| {
                self.accept(framework_id, peer, it, replay, reply)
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
                self.kill(framework_id, &it, reply)
            }),
            call::Type::Shutdown => with(call.shutdown, "shutdown", reply, |it, reply| {
                self.shutdown_executor(framework_id, &it);
                reply.send(HttpResponse::new(202));
            }),
            call::Type::Acknowledge => with(call.acknowledge, "acknowledge", reply, |it, reply| {
                self.acknowledge(framework_id, it, reply)
            }),
            call::Type::Reconcile => with(call.reconcile, "reconcile", reply, |it, reply| {
                self.confirm(Pending::Reconcile(framework_id.clone(), it.tasks, reply));
            }),
            call::Type::Message => with(call.message, "message", reply, |it, reply| {
                self.framework_message(framework_id, it);
                reply.send(HttpResponse::new(202));
            }),
            call::Type::UpdateFramework => {
                with(call.update_framework, "update_framework", reply, |it, reply| {
                    self.update_framework(peer, it, reply)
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
                    |it, reply| self.acknowledge_operation_status(framework_id, &it, reply),
                );
            }
            call::Type::ReconcileOperations => {
                with(call.reconcile_operations, "reconcile_operations", reply, |it, reply| {
                    self.confirm(Pending::ReconcileOperations(framework_id.clone(), it.operations, reply));
                });
            }
            call::Type::Unknown => reply.send(HttpResponse::status(501)),
            call::Type::Subscribe => reply.send(missing("subscribe")),
        }
    }

    fn kill(&mut self, framework_id: &FrameworkId, kill: &call::Kill, reply: Reply) {
        let task_id = TaskId::from(&kill.task_id);
        let agent_id = kill.agent_id.as_ref().map(AgentId::from);
        // One whose agent is unreachable is killed when that is back.
        let known = self.registry.task(framework_id, &task_id);
        let known = known.or_else(|| self.registry.unreachable_task(framework_id, &task_id));
        let is_there = known.is_some_and(|task| agent_id.is_none_or(|agent_id| agent_id == task.agent_id));
        // Ordered behind a launch in flight, it finds the task in the log.
        if is_there || self.launches.has_task(framework_id, &task_id) {
            let command = KillTask {
                framework_id: framework_id.clone(),
                task_id,
                kill_policy: kill.kill_policy.as_ref().map(Encoded::new),
            };
            return self.propose_kill(command, reply);
        }
        // The framework learns that the task is unknown, or on which agent it really is.
        let task = call::reconcile::Task {
            task_id: kill.task_id.clone(),
            agent_id: kill.agent_id.clone(),
        };
        self.confirm(Pending::Reconcile(framework_id.clone(), vec![task], reply));
    }

    /// Only the acknowledgement of a terminal update changes the registry; the others go straight to the agent, which
    /// keeps its own record.
    fn acknowledge(&mut self, framework_id: &FrameworkId, acknowledge: call::Acknowledge, reply: Reply) {
        let agent_id = AgentId::from(&acknowledge.agent_id);
        let task_id = TaskId::from(&acknowledge.task_id);
        let uuid = <[u8; 16]>::try_from(&acknowledge.uuid[..]).ok();
        let finishes = uuid.filter(|uuid| self.registry.acknowledgement_completes(framework_id, &task_id, uuid));
        // Otherwise the task would be completed while its own agent keeps retrying the update.
        let is_its_agent = self
            .registry
            .task(framework_id, &task_id)
            .is_none_or(|task| task.agent_id == agent_id);
        if let Some(uuid) = finishes.filter(|_| is_its_agent) {
            let command = AcknowledgeStatus {
                framework_id: framework_id.clone(),
                task_id,
                agent_id,
                uuid,
            };
            self.context.metrics.event(Event::AcknowledgementValid);
            self.propose(CommandKind::AcknowledgeStatus(command), Pending::Call(reply));
            return;
        }
        // An Apache Mesos agent aborts on a UUID of an unknown version. Ours takes any 16 bytes from its executors.
        if uuid.is_none_or(|uuid| !(1..=5).contains(&(uuid[6] >> 4))) && self.messenger().is_apache(&agent_id) {
            self.context.metrics.event(Event::AcknowledgementInvalid);
            return reply.send(HttpResponse::text(
                400,
                "Failed to validate scheduler::Call: Not a valid UUID",
            ));
        }
        let message = StatusUpdateAcknowledgementMessage {
            slave_id: acknowledge.agent_id,
            framework_id: framework_id.to_proto(),
            task_id: acknowledge.task_id,
            uuid: acknowledge.uuid,
        };
        // Dropped when the agent is away: it sends the update again when it is back.
        let is_sent = self.messenger().send_to_agent(&agent_id, &message);
        self.context.metrics.event(if is_sent {
            Event::AcknowledgementValid
        } else {
            Event::AcknowledgementInvalid
        });
        reply.send(HttpResponse::new(202));
    }

    /// TEARDOWN, by the framework itself or by an operator.
    pub(crate) fn teardown(&mut self, framework_id: &FrameworkId, reply: Reply) {
        self.frameworks.begin_removal(framework_id);
        let pending = if reply.is_heard() {
            Pending::Call(reply)
        } else {
            Pending::DriverCall(Box::new(DriverCall::Teardown(framework_id.clone())))
        };
        self.propose(
            CommandKind::RemoveFramework(RemoveFramework {
                framework_id: framework_id.clone(),
                reason: FrameworkRemoval::Teardown,
            }),
            pending,
        );
    }

    /// TEARDOWN of the operator API.
    pub(crate) fn operator_teardown(&mut self, framework_id: &FrameworkId, reply: Reply) {
        if self.registry.framework(framework_id).is_none() {
            reply.send(libprocess::HttpResponse::text(
                400,
                "No framework found with specified ID",
            ));
            return;
        }
        self.teardown(framework_id, reply);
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
