//! Carries out the [messages of v0 drivers](super::decoding) like calls of the HTTP API.
//!
//! Nothing is answered: what a driver has to know is sent to its pid. A message of anybody else than the framework's own
//! driver is dropped.

use libprocess::{Body, HttpResponse, Upid};
use master_core::ids::FrameworkId;
use master_core::registry::FAILED_OVER;
use master_core::validate;
use proto::ext::scheduler_call::FromDriver;
use proto::v1::scheduler::{Call, call};

use super::decoding::{self, DriverMessage, OPERATION_ID, has_id};
use crate::actor::reply::{Answer, Reply};
use crate::health::rejected_subscriptions::Applicant;
use crate::leadership::frameworks::subscribe::Caller;
use crate::leadership::handlers::FrameworkHandler;

impl FrameworkHandler<'_> {
    /// Returns the call if it is one that another subject carries out.
    pub(crate) fn driver_message(&mut self, from: &Upid, message: DriverMessage) -> Option<(FrameworkId, Call, Reply)> {
        match message {
            DriverMessage::Call(call) => return self.driver_call(from, *call),
            DriverMessage::Register(subscribe, force) => self.driver_subscribes(from, *subscribe, force),
            DriverMessage::Unregister(framework_id) => self.unregister_framework(from, &framework_id),
            DriverMessage::Deactivate(framework_id) => self.driver_aborted(from, &framework_id),
            DriverMessage::Invalid(error) => {
                self.context
                    .rejected_subscriptions
                    .record(Applicant::new(*from.address.ip(), None), error);
                self.messenger().end_driver(from, error);
            }
        }
        None
    }

    fn driver_call(
        &mut self,
        from: &Upid,
        FromDriver { mut call, force }: FromDriver,
    ) -> Option<(FrameworkId, Call, Reply)> {
        if let Err(problem) = validate::call(&call, None) {
            tracing::info!(%from, problem, "dropping a scheduler driver call");
            self.context
                .rejected_subscriptions
                .record(Applicant::of_call(*from.address.ip(), &call), &problem);
            self.context.metrics.dropped_message();
            return None;
        }
        let kind = call.r#type();
        self.context.metrics.scheduler_call(&call);
        if kind == call::Type::Subscribe {
            if let Some(subscribe) = call.subscribe {
                self.driver_subscribes(from, subscribe, force);
            }
            return None;
        }
        let framework_id = FrameworkId::from(call.framework_id.as_ref()?);
        if !self.is_driver_of(&framework_id, from, kind.as_str_name()) {
            return None;
        }
        if self.frameworks.subscriber(&framework_id).is_none() {
            // Its link broke, and it does not know: nothing else would tell it.
            self.messenger().end_driver(from, "Framework disconnected");
            return None;
        }
        let reply = match kind {
            _ if !decoding::is_for_drivers(kind) => {
                tracing::info!(%framework_id, call = kind.as_str_name(), "dropping a call that drivers cannot make");
                self.context.metrics.dropped_message();
                return None;
            }
            call::Type::UpdateFramework => self.refusals_to(from),
            _ => Reply::to_nobody(),
        };
        if decoding::remove_feedback_requests(&mut call) {
            self.messenger().end_driver(from, OPERATION_ID);
        }
        Some((framework_id, call, reply))
    }

    /// Whether a message about a framework comes from its driver.
    fn is_driver_of(&self, framework_id: &FrameworkId, from: &Upid, message: &str) -> bool {
        let driver = self.frameworks.get(framework_id).and_then(|it| it.driver());
        let is_known = self.registry.framework(framework_id).is_some() && driver == Some(from);
        if !is_known {
            tracing::info!(%framework_id, %from, message, "dropping a message: it is not from the framework's driver");
            self.context.metrics.dropped_message();
        }
        is_known
    }

    /// A reply that ends the driver if its call is refused; if nobody knows what became of the call, it is not told.
    fn refusals_to(&self, driver: &Upid) -> Reply {
        let (reply, answer) = Reply::channel();
        let master = self.names.known_to(driver).to_owned();
        let (links, driver) = (self.context.links.clone(), driver.clone());
        seams::spawn(async move {
            if let Ok(Answer::Response(HttpResponse {
                status: 400 | 403,
                body: Body::Full(text),
                ..
            })) = answer.await
            {
                super::send_error(&links, &master, &driver, &String::from_utf8_lossy(&text));
            }
        });
        reply
    }

    /// The driver stopped for good. It may say so although its link broke.
    fn unregister_framework(&mut self, from: &Upid, framework_id: &FrameworkId) {
        if self.is_driver_of(framework_id, from, "UnregisterFrameworkMessage") {
            self.authorizer().audit_ending(
                framework_id,
                from.address.into(),
                call::Type::Teardown,
                &Call::default(),
            );
            self.teardown(framework_id, Reply::to_nobody());
        }
    }

    fn driver_aborted(&mut self, from: &Upid, framework_id: &FrameworkId) {
        if self.is_driver_of(framework_id, from, "DeactivateFrameworkMessage")
            && self.frameworks.subscriber(framework_id).is_some()
        {
            self.deactivate_framework(framework_id);
        }
    }

    fn driver_subscribes(&mut self, from: &Upid, subscribe: call::Subscribe, force: bool) {
        if self.frameworks.is_subscribing(from) {
            tracing::debug!(%from, "the driver retried a subscription that is still in flight");
            return;
        }
        crate::security::drivers::expect(self.context, &self.context.links, from);
        let knows_id = has_id(&subscribe.framework_info);
        let caller = Caller::Driver {
            pid: from.clone(),
            force,
            knows_id,
        };
        let applicant = Applicant::new(*from.address.ip(), Some(&subscribe.framework_info));
        let claimed = subscribe.framework_info.principal.as_deref();
        let principal = match self.authorizer().framework_principal(from, claimed) {
            Ok(principal) => principal,
            Err(problem) => {
                tracing::info!(%from, problem, "subscription rejected");
                self.refuse_subscription(&caller, &applicant, Reply::to_nobody(), &problem);
                return;
            }
        };
        if knows_id {
            let framework_id = subscribe.framework_info.id.as_ref().map(FrameworkId::from);
            if framework_id.is_some_and(|id| self.turns_away(&caller, &applicant, &id)) {
                return;
            }
        } else if let Some(framework_id) = self.frameworks.at(from).cloned() {
            // Repeated before it heard of its registration.
            self.tell_subscribed(&framework_id);
            return;
        }
        self.frameworks.begin_subscription(from);
        self.subscribe(
            subscribe,
            principal.as_deref(),
            principal.is_some() && self.authorizer().is_issued(from),
            from.address.into(),
            caller,
            Reply::to_nobody(),
        );
    }

    /// Turns a driver away that must not have this framework now; returns whether it did.
    ///
    /// Without `force` only the last driver may come back: one that was cut off while another took over must not take the
    /// framework back. This is known from the first subscription on; until then, anybody who names the framework may have it.
    pub(crate) fn turns_away(&mut self, caller: &Caller, applicant: &Applicant, framework_id: &FrameworkId) -> bool {
        let Caller::Driver { pid, force, .. } = caller else {
            return false;
        };
        if self.frameworks.at(pid).is_some_and(|other| other != framework_id) {
            // An error would end the driver that is connected.
            tracing::warn!(%framework_id, from = %pid, "dropping a subscription: another framework has that address");
            self.context
                .rejected_subscriptions
                .record(applicant.clone(), "another framework has that pid");
            self.is_subscribing_no_more(caller);
            return true;
        }
        let last = self.frameworks.get(framework_id);
        let is_other = last.is_some_and(|last| last.is_other_than(pid));
        if is_other && !force {
            tracing::info!(%framework_id, from = %pid, "subscription rejected: another scheduler has taken over");
            self.refuse_subscription(caller, applicant, Reply::to_nobody(), FAILED_OVER);
            return true;
        }
        false
    }
}
