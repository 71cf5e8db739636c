//! SUBSCRIBE and UPDATE_FRAMEWORK.
//!
//! A framework the registry knows with the same information subscribes without a write: a quorum confirms that this
//! replica leads, and the stream begins. Everything else goes through the log first, also every change to or from
//! a relayed scheduler.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use libprocess::{HttpResponse, PeerClosed, StreamItem, Upid};
use master_core::command::{SubscribeFramework, SubscribeRelayed, UpdateFramework};
use master_core::ids::FrameworkId;
use master_core::machine::{CommandKind, Outcome};
use master_core::registry::{Claim, FAILED_OVER};
use master_core::{Encoded, Rejection, validate};
use proto::v1::FrameworkInfo;
use proto::v1::scheduler::{OfferConstraints, call, event};
use tokio::time::Instant;
use uuid::Uuid;

use super::drivers::Driver;
use super::relayed::Relayed;
use super::stream::{EventStream, MediaType, error_event, event};
use super::subscriber::Subscriber;
use crate::actor::Input;
use crate::actor::reply::Reply;
use crate::health::rejected_subscriptions::Applicant;
use crate::leadership::handlers::FrameworkHandler;
use crate::leadership::proposals::{Pending, rejection_text, unavailable};
use crate::security::migration::usage::Lack;

pub(crate) const BEING_REPLACED: &str = "another scheduler is subscribing as this framework";

/// Who subscribes, and how it will hear of events.
#[derive(Debug)]
pub(crate) enum Caller {
    /// Over HTTP: the answer is the stream.
    Http {
        media_type: MediaType,
        /// Resolves when the caller closes its connection.
        closed: PeerClosed,
        /// Set if the caller is a relay.
        relayed: Option<Arc<Relayed>>,
    },
    /// A v0 driver, which repeats its call until it hears of it.
    Driver {
        pid: Upid,
        /// It takes over from another scheduler on purpose.
        force: bool,
        /// It knows the framework's id already.
        knows_id: bool,
    },
}

impl Caller {
    /// Whether it replaces any other scheduler.
    fn takes_over(&self) -> bool {
        match self {
            Caller::Http { relayed, .. } => relayed.as_ref().is_none_or(|it| it.claim == Claim::Takeover),
            Caller::Driver { force, .. } => *force,
        }
    }

    fn relayed(&self) -> Option<&Arc<Relayed>> {
        match self {
            Caller::Http { relayed, .. } => relayed.as_ref(),
            Caller::Driver { .. } => None,
        }
    }
}

/// A SUBSCRIBE on its way.
#[derive(Debug)]
pub(crate) struct Subscription {
    /// Set when the id is known before the command is applied.
    pub(crate) framework_id: Option<FrameworkId>,
    pub(crate) suppressed_roles: BTreeSet<String>,
    pub(crate) offer_constraints: Option<OfferConstraints>,
    pub(crate) caller: Caller,
    pub(crate) applicant: Applicant,
    pub(crate) lacks: Vec<Lack>,
    pub(crate) is_issued: bool,
    pub(crate) reply: Reply,
}

/// A `200` stream that holds one ERROR event and ends: how a subscription is refused.
fn refusal(media_type: MediaType, stream_id: Uuid, message: &str) -> HttpResponse {
    let (mut stream, body) = EventStream::new(stream_id, media_type, 1);
    // The queue is empty, so that the event always fits.
    stream.send(&error_event(message)).ok();
    stream.finish();
    stream_response(media_type, &stream_id.to_string(), body)
}

pub(crate) fn stream_response(
    media_type: MediaType,
    stream_id: &str,
    body: tokio::sync::mpsc::Receiver<StreamItem>,
) -> HttpResponse {
    HttpResponse::abortable_stream(media_type.as_str(), body).header("Mesos-Stream-Id", stream_id)
}

impl FrameworkHandler<'_> {
    pub(crate) fn subscribe(
        &mut self,
        mut subscribe: call::Subscribe,
        principal: Option<&str>,
        is_issued: bool,
        peer: SocketAddr,
        caller: Caller,
        reply: Reply,
    ) {
        if subscribe.framework_info.principal.is_none() {
            subscribe.framework_info.principal = principal.map(str::to_owned);
        }
        let applicant = Applicant::new(peer.ip(), Some(&subscribe.framework_info));
        let checked = validate::subscribe(self.registry, &subscribe, &self.context.validation).and_then(|()| {
            self.authorizer()
                .authorize_framework(call::Type::Subscribe, &subscribe.framework_info, is_issued, peer)
        });
        if let Err(message) = checked {
            tracing::info!(
                framework = subscribe.framework_info.name,
                message,
                "subscription rejected"
            );
            self.refuse_subscription(&caller, &applicant, reply, &message);
            return;
        }
        let mut info = subscribe.framework_info;
        let framework_id = info
            .id
            .take()
            .filter(|id| !id.value.is_empty())
            .map(|id| FrameworkId::from(&id));
        info.id = framework_id.as_ref().map(FrameworkId::to_proto);
        if framework_id.as_ref().is_some_and(|id| self.is_superseded(&caller, id)) {
            return self.refuse_subscription(&caller, &applicant, reply, FAILED_OVER);
        }
        let is_contested = |id| self.frameworks.is_rewritten(id) && self.proposals.subscribes(id);
        if !caller.takes_over() && framework_id.as_ref().is_some_and(is_contested) {
            // Behind that subscription in the log, it would overwrite the winner's information. Relays and drivers retry.
            self.is_subscribing_no_more(&caller);
            return reply.send(unavailable(BEING_REPLACED));
        }
        let known = framework_id.as_ref().and_then(|id| self.registry.framework(id));
        // Whatever is on its way through the log must not take effect after this subscription.
        let is_settled = |id| !self.frameworks.is_removing(id) && !self.frameworks.is_rewritten(id);
        let unchanged = known.is_some_and(|framework| {
            same_info(&framework.info, &info)
                && is_settled(&framework.id)
                && self.is_recorded_scheduler(&caller, &framework.id)
        });
        if let Some(framework) = known.filter(|_| !unchanged) {
            self.frameworks.note_rewrite(&framework.id);
        }
        let subscription = Box::new(Subscription {
            framework_id,
            suppressed_roles: subscribe.suppressed_roles.into_iter().collect(),
            offer_constraints: subscribe.offer_constraints,
            caller,
            applicant,
            lacks: self.lacks_of(principal, peer),
            is_issued,
            reply,
        });
        if unchanged {
            return self.proposer().confirm(Pending::Subscribe(subscription));
        }
        let command = SubscribeFramework {
            info: Encoded::new(&info),
        };
        match subscription.caller.relayed() {
            Some(relayed) => {
                let kind = SubscribeRelayed {
                    subscribe: command,
                    session: relayed.session(),
                    claim: relayed.claim,
                };
                self.proposer().propose(kind, Pending::Subscribe(subscription));
            }
            None => self.proposer().propose(command, Pending::Subscribe(subscription)),
        }
    }

    fn lacks_of(&self, principal: Option<&str>, peer: SocketAddr) -> Vec<Lack> {
        let tls = self.context.migration_usage.is_plain(peer).then_some(Lack::Tls);
        Vec::from_iter(tls.into_iter().chain(principal.is_none().then_some(Lack::Password)))
    }

    /// Whether the registry has the caller's relay session for the framework, or none if the caller is direct.
    fn is_recorded_scheduler(&self, caller: &Caller, framework_id: &FrameworkId) -> bool {
        let recorded = self.registry.relay_session(framework_id);
        recorded == caller.relayed().map(|it| it.attempt.session)
    }

    /// Whether a relay speaks for a scheduler whose place another has taken, or the caller has timed out and subscribed again.
    fn is_superseded(&self, caller: &Caller, framework_id: &FrameworkId) -> bool {
        let (Some(last), Caller::Http { closed, relayed, .. }) = (self.frameworks.get(framework_id), caller) else {
            return false;
        };
        match relayed {
            Some(relayed) => relayed.yields_to(last),
            // TCP delivers a request long after its sender has closed the connection. It would end the retry that succeeded.
            None => closed.is_closed() && last.is_subscribed() && last.relayed().is_none(),
        }
    }

    /// Tells whoever wants to subscribe that this is not possible, and why.
    pub(super) fn refuse_subscription(&mut self, caller: &Caller, applicant: &Applicant, reply: Reply, message: &str) {
        self.context.rejected_subscriptions.record(applicant.clone(), message);
        self.is_subscribing_no_more(caller);
        match caller {
            Caller::Http { media_type, .. } => {
                let stream_id = Uuid::from_bytes(self.context.seams.random_uuid());
                reply.send(refusal(*media_type, stream_id, message));
            }
            Caller::Driver { pid, .. } => {
                self.messenger().end_driver(pid, message);
            }
        }
    }

    /// The subscription is through, or nothing came of it: a driver that repeats it is heard again.
    pub(crate) fn is_subscribing_no_more(&mut self, caller: &Caller) {
        if let Caller::Driver { pid, .. } = caller {
            self.frameworks.end_subscription(pid);
        }
    }

    pub(crate) fn subscription_committed(&mut self, subscription: Subscription, outcome: &Outcome) {
        match outcome {
            Outcome::FrameworkSubscribed { framework_id, .. } => self.subscribed(framework_id, subscription),
            _ => self.refuse_subscription(
                &subscription.caller,
                &subscription.applicant,
                subscription.reply,
                &rejection_text(outcome),
            ),
        }
    }

    /// A quorum has confirmed the lead for a subscription that needs no write.
    pub(crate) fn subscription_confirmed(&mut self, subscription: Subscription) {
        let Some(framework_id) = subscription.framework_id.clone() else {
            return;
        };
        let is_known = self.registry.framework(&framework_id).is_some();
        if is_known && !self.is_recorded_scheduler(&subscription.caller, &framework_id) {
            // The record has changed while the quorum was asked, so the log decides when the caller retries.
            self.is_subscribing_no_more(&subscription.caller);
            subscription.reply.send(unavailable(BEING_REPLACED));
        } else if is_known {
            self.subscribed(&framework_id, subscription);
            // Nothing else may be new to agents, but they send at once what the framework has not acknowledged.
            self.messenger().tell_agents_of_scheduler(&framework_id);
        } else {
            // Removed while the quorum was asked.
            let message = Rejection::FrameworkRemoved.to_string();
            self.refuse_subscription(
                &subscription.caller,
                &subscription.applicant,
                subscription.reply,
                &message,
            );
        }
    }

    /// The registry holds the framework: its scheduler is connected.
    pub(crate) fn subscribed(&mut self, framework_id: &FrameworkId, subscription: Subscription) {
        let Subscription {
            suppressed_roles,
            offer_constraints,
            caller,
            applicant,
            lacks,
            is_issued,
            reply,
            ..
        } = subscription;
        // Others may have subscribed while this one was on its way.
        if self.turns_away(&caller, &applicant, framework_id) {
            return;
        }
        if self.is_superseded(&caller, framework_id) {
            return self.refuse_subscription(&caller, &applicant, reply, FAILED_OVER);
        }
        self.is_subscribing_no_more(&caller);
        self.context.rejected_subscriptions.forget(&applicant);
        let relayed = caller.relayed().cloned();
        let relay = relayed.as_ref().map(|relayed| relayed.node_id);
        let is_resubscription = self.frameworks.contains(framework_id);
        let peer = match &caller {
            Caller::Http { closed, .. } => Some(closed.clone()),
            Caller::Driver { .. } => None,
        };
        let (subscriber, answer) = self.connect(framework_id, caller);
        let subscriber_id = subscriber.id();
        self.replace_subscriber(framework_id, subscriber);
        self.frameworks.set_relayed(framework_id, relayed);
        self.frameworks.set_peer(framework_id, peer);
        self.frameworks.set_protections(framework_id, lacks, is_issued);
        self.frameworks
            .set_preferences(framework_id, suppressed_roles, offer_constraints);
        self.roll_call.framework_subscribed(framework_id);
        self.events()
            .count(framework_id, |it| it.calls.count(call::Type::Subscribe));
        self.tell_subscribed(framework_id);
        // Also starts the periodic ones.
        self.heartbeat(framework_id, subscriber_id, Instant::now());
        reply.send(answer);
        tracing::info!(%framework_id, is_resubscription, relay, "framework subscribed");
        self.framework_to_allocator(framework_id);
        self.allocator.activate_framework(framework_id);
    }

    /// SUBSCRIBED, or what stands for it.
    pub(super) fn tell_subscribed(&mut self, framework_id: &FrameworkId) {
        let subscribed = event::Subscribed {
            framework_id: framework_id.to_proto(),
            heartbeat_interval_seconds: Some(self.context.config.heartbeat_interval.as_secs_f64()),
            master_info: Some(crate::actor::master_info(self.context, self.tenure.master_id())),
        };
        self.events().send_event(
            framework_id,
            &proto::v1::scheduler::Event {
                subscribed: Some(subscribed),
                ..event(event::Type::Subscribed)
            },
        );
    }

    /// Makes the connection on which the scheduler will hear of events, and the answer to its call.
    fn connect(&self, framework_id: &FrameworkId, caller: Caller) -> (Subscriber, HttpResponse) {
        let id = Uuid::from_bytes(self.context.seams.random_uuid());
        match caller {
            Caller::Http { media_type, closed, .. } => {
                let (stream, body) = EventStream::new(id, media_type, self.context.config.updates_ahead);
                let answer = stream_response(media_type, &stream.id_text, body);
                self.watch_stream(framework_id.clone(), &stream, closed);
                (Subscriber::Stream(stream), answer)
            }
            Caller::Driver { pid, force, knows_id } => {
                let last = self.frameworks.get(framework_id);
                let is_same = last.is_some_and(|last| last.subscribed_at().is_some() && last.driver() == Some(&pid));
                let driver = Driver {
                    id,
                    framework_id: framework_id.clone(),
                    link: self.context.links.link(pid.address),
                    links: self.context.links.clone(),
                    master: self.names.known_to(&pid).to_owned(),
                    is_back: is_same && knows_id && !force,
                    pid,
                };
                (Subscriber::Driver(driver), HttpResponse::new(202))
            }
        }
    }

    /// Notices the end of the connection, also a half-closed one, and, while it lasts, when a slow framework has read on.
    fn watch_stream(&self, framework_id: FrameworkId, stream: &EventStream, closed: PeerClosed) {
        let mailbox = self.context.mailbox.clone();
        let (id, room) = (stream.id, stream.room());
        seams::spawn(async move {
            let mut closed = std::pin::pin!(closed.closed());
            // The master is stopping when nobody reads the mailbox.
            loop {
                tokio::select! {
                    () = &mut closed => {
                        mailbox.send(Input::StreamClosed(framework_id, id)).await.ok();
                        return;
                    }
                    () = room.notified() => {
                        mailbox.send(Input::StreamHasRoom(framework_id.clone(), id)).await.ok();
                    }
                }
            }
        });
    }

    pub(crate) fn update_framework(&mut self, peer: SocketAddr, update: call::UpdateFramework, reply: Reply) {
        if let Err(message) = validate::update_framework(self.registry, &update, &self.context.validation) {
            reply.send(HttpResponse::text(400, &message));
            return;
        }
        let is_issued = (update.framework_info.id.as_ref()).is_some_and(|id| self.frameworks.is_issued(&id.into()));
        if let Err(message) =
            self.authorizer()
                .authorize_framework(call::Type::UpdateFramework, &update.framework_info, is_issued, peer)
        {
            reply.send(HttpResponse::text(403, message));
            return;
        }
        let Some(id) = update.framework_info.id.as_ref().map(FrameworkId::from) else {
            reply.send(HttpResponse::text(
                400,
                "Failed to validate scheduler::Call: Expecting 'framework_id' to be present",
            ));
            return;
        };
        let driver = self.frameworks.get(&id).and_then(|it| it.driver());
        let is_own = |it: &Subscription| matches!(&it.caller, Caller::Driver { pid, .. } if Some(pid) == driver);
        if (self.proposals.subscriptions(&id)).any(|it| it.caller.takes_over() && !is_own(it)) {
            return reply.send(unavailable(BEING_REPLACED));
        }
        let suppressed: BTreeSet<String> = update.suppressed_roles.into_iter().collect();
        self.frameworks
            .set_preferences(&id, suppressed, update.offer_constraints);
        self.frameworks.note_rewrite(&id);
        let kind = CommandKind::UpdateFramework(UpdateFramework {
            info: Encoded::new(&update.framework_info),
        });
        self.proposer().propose(kind, Pending::Answered(reply, update_answer));
    }
}

/// Whether subscribing with `new` would change nothing the registry holds.
fn same_info(known: &FrameworkInfo, new: &FrameworkInfo) -> bool {
    known == new
}

/// The answer to UPDATE_FRAMEWORK.
fn update_answer(outcome: &Outcome) -> HttpResponse {
    match outcome {
        Outcome::FrameworkUpdated { .. } => HttpResponse::new(200),
        outcome => HttpResponse::text(400, rejection_text(outcome)),
    }
}
