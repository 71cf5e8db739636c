//! Routes libprocess messages and broken links. A message of an unknown name is logged and dropped, as in Mesos.

use libprocess::{Exited, Message, Token, Upid};
use master_core::decide::{Claim, TaskDigest};
use proto::internal::SubmitSchedulerResponse;

use crate::leadership::agents::impaired::CONDITION;
use crate::leadership::agents::unregistered::PROBER;
use crate::leadership::frameworks::drivers::decoding;
use crate::leadership::peers::senders::OPEN_EXECUTOR_API;
use crate::leadership::{Leadership, Origin};

impl Leadership {
    /// A libprocess message for the actor `master`, or for one of its authentication sessions.
    pub(crate) fn receive(&mut self, message: &Message, token: Option<Token>) {
        if message.to == PROBER {
            return self.unregistered().note_response(message);
        }
        if message.name == credentials::tickets::MESSAGE {
            if let Some(report) = self.gate().redeem_ticket(message, token) {
                self.receive(&report, token);
            }
            return;
        }
        let origin = Origin::of(message, token);
        if let Some(released) = self.gate().authenticate(message, origin) {
            return self.release(released);
        }
        if self.gate().hold(message, origin) || !self.gate().check_sender(message, token) {
            return;
        }
        if let (OPEN_EXECUTOR_API, Some(from)) = (message.name.as_str(), &message.from) {
            self.senders.note_open_executor_api(from);
        } else if self.throttling().admit(message) {
            self.handle_message(message);
        }
    }

    /// The same without a token.
    #[cfg(test)]
    pub(crate) fn message(&mut self, message: &Message) {
        self.receive(message, None);
    }

    /// What waited runs now, whatever came of the authentication: it is refused where it has to be.
    pub(crate) fn release(&mut self, messages: Vec<Message>) {
        for message in messages {
            if let Some((from, origin)) = message.from.as_ref().and_then(Origin::split) {
                let from = Some(from);
                self.receive(&Message { from, ..message }, origin.token());
            }
        }
    }

    /// A libprocess message whose sender was checked, once rate limits have let it through.
    pub(super) fn handle_message(&mut self, message: &Message) {
        if !self
            .names
            .hear(message, |address| self.context.links.is_linked(address))
        {
            tracing::debug!(to = message.to, term = self.term(), from = ?message.from,
                "dropping a message addressed to the leader of another term");
            self.context.metrics.dropped_message();
        } else {
            self.route_message(message);
        }
    }

    /// The outbound connection to `exited.address` broke.
    pub(crate) fn exited(&mut self, exited: &Exited) {
        let _span = self.enter();
        // A new link means that the peer has come back, and proved itself again.
        if !self.context.links.is_linked(exited.address) {
            self.sessions.forget_proofs(exited.address);
        }
        self.agent_handler().agent_connection_exited(exited);
        self.throttling().driver_connection_exited(exited);
        self.fail_rejected();
    }

    fn route_message(&mut self, message: &Message) {
        self.context.metrics.message(&message.name);
        match message.name.strip_prefix("mesos.internal.").unwrap_or(&message.name) {
            "PongSlaveMessage" => {
                if let Some(from) = &message.from {
                    self.agents.pong(from);
                }
                self.unregistered().note_response(message);
                self.offering().agent_condition(message);
            }
            CONDITION => self.offering().agent_condition(message),
            "RegisterSlaveMessage" => self.decoded(message, |this, from, it| this.registration().register(from, it)),
            "ReregisterSlaveMessage" | TaskDigest::MESSAGE | Claim::MESSAGE => self.registration().report(message),
            "UpdateSlaveMessage" => self.decoded(message, |this, from, it| this.registration().update_agent(from, it)),
            "UnregisterSlaveMessage" => {
                self.decoded(message, |this, from, it| this.registration().unregister(from, it))
            }
            "StatusUpdateMessage" => {
                self.decoded(message, |this, from, it| this.launch_handler().status_update(from, it))
            }
            "ExitedExecutorMessage" => self.decoded(message, |this, from, it| {
                this.launch_handler().exited_executor(from, &it)
            }),
            "ExecutorToFrameworkMessage" => self.decoded(message, |this, from, it| {
                this.launch_handler().executor_message(from, it)
            }),
            "UpdateOperationStatusMessage" => self.decoded(message, |this, from, it| {
                this.operation_handler().operation_status(from, it)
            }),
            "SubmitSchedulerRequest" => {
                if let Some(from) = &message.from {
                    self.messenger()
                        .send_to_pid(from, &SubmitSchedulerResponse { okay: false });
                }
            }
            _ => self.route_driver_message(message),
        }
    }

    fn decoded<M: prost::Message + Default + proto::json::JsonMessage>(
        &mut self,
        message: &Message,
        then: impl FnOnce(&mut Self, &Upid, M),
    ) {
        if let Some((from, decoded)) = self.messenger().decode(message) {
            then(self, from, decoded);
        }
    }

    fn route_driver_message(&mut self, message: &Message) {
        let Some(decode) = decoding::decoder(&message.name) else {
            tracing::debug!(message = message.name, from = ?message.from, "dropping a message of unknown name");
            return self.context.metrics.dropped_message();
        };
        if let Some((from, decoded)) = self.messenger().with_sender(message, decode(message))
            && let Some((framework_id, call, reply)) = self.framework_handler().driver_message(from, decoded)
        {
            self.dispatch(
                &framework_id,
                from.address.into(),
                call.r#type(),
                call,
                Default::default(),
                reply,
            );
        }
    }
}
