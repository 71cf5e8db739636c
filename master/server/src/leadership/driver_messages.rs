//! What v0 drivers send: `mesos.scheduler.Call`, and the older messages that libraries other than libmesos still use.
//!
//! Each becomes the call that the HTTP API knows, and is carried out like one. Nothing is answered: what a driver has to know
//! is sent to its pid. A message of anybody else than the framework's own driver is dropped.

use libprocess::{Body, HttpResponse, Message, Upid};
use master_core::ids::FrameworkId;
use master_core::validate;
use proto::ext::scheduler_call::FromDriver;
use proto::internal::{
    DeactivateFrameworkMessage, FrameworkToExecutorMessage, KillTaskMessage, LaunchTasksMessage, ReconcileTasksMessage,
    RegisterFrameworkMessage, ReregisterFrameworkMessage, ResourceRequestMessage, ReviveOffersMessage,
    StatusUpdateAcknowledgementMessage, UnregisterFrameworkMessage,
};
use proto::v1::offer::{Operation, operation};
use proto::v1::scheduler::{Call, call};
use proto::v1::{self, FrameworkInfo};

use super::Leadership;
use super::driver;
use super::reply::{Answer, Reply};
use super::subscribe::Caller;

/// What a driver that sets an operation's id is ended with: it would never hear what became of the operation.
const OPERATION_ID: &str = "The 'id' field was set in an offer operation, but operation feedback is not supported for the \
                            SchedulerDriver API; please use the HTTP scheduler API for this feature";

impl Leadership {
    /// Takes a message that no agent sends.
    pub(super) fn driver_message(&mut self, message: &Message) {
        match message.name.as_str() {
            "mesos.scheduler.Call" => {
                self.decoded::<proto::v0::scheduler::Call>(message, |this, from, it| this.driver_call(from, it.into()));
            }
            "mesos.internal.RegisterFrameworkMessage" => {
                self.decoded::<RegisterFrameworkMessage>(message, |this, from, it| this.register_framework(from, it));
            }
            "mesos.internal.ReregisterFrameworkMessage" => {
                self.decoded::<ReregisterFrameworkMessage>(message, |this, from, it| {
                    this.reregister_framework(from, it);
                });
            }
            "mesos.internal.UnregisterFrameworkMessage" => {
                self.decoded::<UnregisterFrameworkMessage>(message, |this, from, it| {
                    this.unregister_framework(from, &it);
                });
            }
            "mesos.internal.DeactivateFrameworkMessage" => {
                self.decoded::<DeactivateFrameworkMessage>(message, |this, from, it| this.driver_aborted(from, &it));
            }
            "mesos.internal.ResourceRequestMessage" => self.translated::<ResourceRequestMessage>(message, requested),
            "mesos.internal.LaunchTasksMessage" => self.translated::<LaunchTasksMessage>(message, launched),
            "mesos.internal.ReviveOffersMessage" => self.translated::<ReviveOffersMessage>(message, revived),
            "mesos.internal.KillTaskMessage" => self.translated::<KillTaskMessage>(message, killed),
            "mesos.internal.StatusUpdateAcknowledgementMessage" => {
                self.translated::<StatusUpdateAcknowledgementMessage>(message, acknowledged);
            }
            "mesos.internal.FrameworkToExecutorMessage" => {
                self.translated::<FrameworkToExecutorMessage>(message, written);
            }
            "mesos.internal.ReconcileTasksMessage" => self.translated::<ReconcileTasksMessage>(message, reconciled),
            name => {
                tracing::debug!(message = name, from = ?message.from, "dropping a message of unknown name");
                self.context.metrics.dropped_message();
            }
        }
    }

    /// Decodes an older message and carries out the call that it stands for.
    fn translated<M>(&mut self, message: &Message, translate: fn(M) -> Call)
    where
        M: prost::Message + Default + proto::json::JsonMessage,
    {
        self.decoded::<M>(message, |this, from, it| {
            let call = translate(it);
            this.driver_call(from, FromDriver { call, force: false });
        });
    }

    fn driver_call(&mut self, from: &Upid, FromDriver { mut call, force }: FromDriver) {
        if let Err(problem) = validate::call(&call, None) {
            tracing::info!(%from, problem, "dropping a scheduler driver call");
            self.context.metrics.dropped_message();
            return;
        }
        let kind = call.r#type();
        self.context.metrics.scheduler_call(&call);
        if kind == call::Type::Subscribe {
            if let Some(subscribe) = call.subscribe {
                self.driver_subscribes(from, subscribe, force);
            }
            return;
        }
        let Some(framework_id) = call.framework_id.as_ref().map(FrameworkId::from) else {
            return;
        };
        if !self.is_driver_of(&framework_id, from, kind.as_str_name()) {
            return;
        }
        if self.frameworks.subscriber(&framework_id).is_none() {
            // Its link broke, and it does not know: nothing else would tell it.
            self.end_driver(from, "Framework disconnected");
            return;
        }
        let reply = match kind {
            call::Type::AcknowledgeOperationStatus | call::Type::ReconcileOperations | call::Type::Unknown => {
                tracing::info!(%framework_id, call = kind.as_str_name(), "dropping a call that drivers cannot make");
                self.context.metrics.dropped_message();
                return;
            }
            call::Type::UpdateFramework => self.refusals_to(from),
            _ => Reply::to_nobody(),
        };
        if let Some(accept) = &mut call.accept {
            let named = accept.operations.len();
            accept.operations.retain(|operation| !asks_for_feedback(operation));
            if accept.operations.len() < named {
                self.end_driver(from, OPERATION_ID);
            }
        }
        self.dispatch(&framework_id, from.address.into(), kind, call, reply);
    }

    /// Ends a driver, with the reason.
    pub(super) fn end_driver(&self, driver: &Upid, message: &str) {
        driver::send_error(&self.context.links, self.names.known_to(driver), driver, message);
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
        tokio::spawn(async move {
            if let Ok(Answer::Response(HttpResponse {
                status: 400 | 403,
                body: Body::Full(text),
                ..
            })) = answer.await
            {
                driver::send_error(&links, &master, &driver, &String::from_utf8_lossy(&text));
            }
        });
        reply
    }

    fn register_framework(&mut self, from: &Upid, message: RegisterFrameworkMessage) {
        if has_id(&message.framework) {
            self.end_driver(from, "Registering with 'id' already set");
            return;
        }
        self.driver_subscribes(from, subscribe(message.framework), false);
    }

    fn reregister_framework(&mut self, from: &Upid, message: ReregisterFrameworkMessage) {
        if !has_id(&message.framework) {
            self.end_driver(from, "Re-registering without an 'id'");
            return;
        }
        self.driver_subscribes(from, subscribe(message.framework), message.failover);
    }

    /// The driver stopped for good. It may say so although its link broke.
    fn unregister_framework(&mut self, from: &Upid, message: &UnregisterFrameworkMessage) {
        let framework_id = FrameworkId::from(&message.framework_id);
        if self.is_driver_of(&framework_id, from, "UnregisterFrameworkMessage") {
            self.audit_ending(
                &framework_id,
                from.address.into(),
                call::Type::Teardown,
                &Call::default(),
            );
            self.teardown(&framework_id, Reply::to_nobody());
        }
    }

    fn driver_aborted(&mut self, from: &Upid, message: &DeactivateFrameworkMessage) {
        let framework_id = FrameworkId::from(&message.framework_id);
        if self.is_driver_of(&framework_id, from, "DeactivateFrameworkMessage")
            && self.frameworks.subscriber(&framework_id).is_some()
        {
            self.deactivate_framework(&framework_id);
        }
    }

    fn driver_subscribes(&mut self, from: &Upid, subscribe: call::Subscribe, force: bool) {
        if self.frameworks.is_subscribing(from) {
            tracing::debug!(%from, "the driver retried a subscription that is still in flight");
            return;
        }
        let knows_id = has_id(&subscribe.framework_info);
        let caller = Caller::Driver {
            pid: from.clone(),
            force,
            knows_id,
        };
        let claimed = subscribe.framework_info.principal.as_deref();
        let principal = match self.framework_principal(from, claimed) {
            Ok(principal) => principal,
            Err(problem) => {
                tracing::info!(%from, problem, "subscription rejected");
                self.refuse_subscription(&caller, Reply::to_nobody(), &problem);
                return;
            }
        };
        if knows_id {
            let framework_id = subscribe.framework_info.id.as_ref().map(FrameworkId::from);
            if framework_id.is_some_and(|id| self.turns_away(&caller, &id)) {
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
            from.address.into(),
            caller,
            Reply::to_nobody(),
        );
    }

    /// Turns a driver away that must not have this framework now; returns whether it did.
    ///
    /// Without `force` only the last driver may come back: one that was cut off while another took over must not take the
    /// framework back. This is known from the first subscription on; until then, anybody who names the framework may have it.
    pub(super) fn turns_away(&mut self, caller: &Caller, framework_id: &FrameworkId) -> bool {
        let Caller::Driver { pid, force, .. } = caller else {
            return false;
        };
        if self.frameworks.at(pid).is_some_and(|other| other != framework_id) {
            // An error would end the driver that is connected.
            tracing::warn!(%framework_id, from = %pid, "dropping a subscription: another framework has that address");
            self.is_subscribing_no_more(caller);
            return true;
        }
        let last = self.frameworks.get(framework_id);
        let is_other = last.is_some_and(|last| last.subscribed_at().is_some() && last.driver() != Some(pid));
        if is_other && !force {
            tracing::info!(%framework_id, from = %pid, "subscription rejected: another scheduler has taken over");
            self.refuse_subscription(caller, Reply::to_nobody(), "Framework failed over");
            return true;
        }
        false
    }
}

fn has_id(info: &FrameworkInfo) -> bool {
    info.id.as_ref().is_some_and(|id| !id.value.is_empty())
}

fn asks_for_feedback(operation: &Operation) -> bool {
    // Launches with an id are refused with an update of each task.
    let is_launch = matches!(
        operation.r#type(),
        operation::Type::Launch | operation::Type::LaunchGroup
    );
    operation.id.is_some() && !is_launch
}

fn subscribe(framework_info: FrameworkInfo) -> call::Subscribe {
    call::Subscribe {
        framework_info,
        ..call::Subscribe::default()
    }
}

fn call(framework_id: v1::FrameworkId, kind: call::Type) -> Call {
    Call {
        framework_id: Some(framework_id),
        r#type: Some(kind as i32),
        ..Call::default()
    }
}

fn requested(message: ResourceRequestMessage) -> Call {
    let requests = message.requests;
    Call {
        request: Some(call::Request { requests }),
        ..call(message.framework_id, call::Type::Request)
    }
}

/// Without tasks it declines.
fn launched(message: LaunchTasksMessage) -> Call {
    let (offer_ids, filters) = (message.offer_ids, Some(message.filters));
    if message.tasks.is_empty() {
        return Call {
            decline: Some(call::Decline { offer_ids, filters }),
            ..call(message.framework_id, call::Type::Decline)
        };
    }
    let launch = Operation {
        r#type: Some(operation::Type::Launch as i32),
        launch: Some(operation::Launch {
            task_infos: message.tasks,
        }),
        ..Operation::default()
    };
    Call {
        accept: Some(call::Accept {
            offer_ids,
            operations: vec![launch],
            filters,
        }),
        ..call(message.framework_id, call::Type::Accept)
    }
}

fn revived(message: ReviveOffersMessage) -> Call {
    let roles = message.roles;
    Call {
        revive: Some(call::Revive { roles }),
        ..call(message.framework_id, call::Type::Revive)
    }
}

fn killed(message: KillTaskMessage) -> Call {
    let kill = call::Kill {
        task_id: message.task_id,
        ..call::Kill::default()
    };
    Call {
        kill: Some(kill),
        ..call(message.framework_id, call::Type::Kill)
    }
}

fn acknowledged(message: StatusUpdateAcknowledgementMessage) -> Call {
    let acknowledge = call::Acknowledge {
        agent_id: message.slave_id,
        task_id: message.task_id,
        uuid: message.uuid,
    };
    Call {
        acknowledge: Some(acknowledge),
        ..call(message.framework_id, call::Type::Acknowledge)
    }
}

fn written(message: FrameworkToExecutorMessage) -> Call {
    let to_executor = call::Message {
        agent_id: message.slave_id,
        executor_id: message.executor_id,
        data: message.data,
    };
    Call {
        message: Some(to_executor),
        ..call(message.framework_id, call::Type::Message)
    }
}

fn reconciled(message: ReconcileTasksMessage) -> Call {
    let tasks = message.statuses.into_iter().map(|status| call::reconcile::Task {
        task_id: status.task_id,
        agent_id: status.agent_id,
    });
    let tasks = tasks.collect();
    Call {
        reconcile: Some(call::Reconcile { tasks }),
        ..call(message.framework_id, call::Type::Reconcile)
    }
}
