//! What masters say: who may say it, and what it means.
//!
//! Source of the sender checks: libprocess protocol, Mesos `src/slave/slave.cpp`. Malformed messages are dropped.

use std::time::Duration;

use libprocess::{Message, Upid};
use master_common::claim;
use proto::internal::{
    AcknowledgeOperationStatusMessage, ApplyOperationMessage, CheckpointResourcesMessage, CountedPingSlaveMessage,
    DatedShutdownFrameworkMessage, DrainSlaveMessage, FrameworkToExecutorMessage, KillTaskMessage,
    MasterSlaveConnection, RunTaskGroupMessage, RunTaskMessage, ShutdownExecutorMessage, ShutdownMessage,
    SlaveRegisteredMessage, SlaveReregisteredMessage, StatusUpdateAcknowledgementMessage, UnregisterSlaveMessage,
    UpdateFrameworkMessage,
};
use seams::Recurring;
use tokio::time::Instant;

use super::senders::is_prober;
use super::{Actor, PING_TIMEOUT, SHUTDOWN_GRACE_MAX, SHUTDOWN_LIMIT};
use crate::AgentError;
use crate::book::Proof;
use crate::decoding::message as decode;
use crate::messages::{self, from_master};

/// How long an agent that leaves stays at least. Masters do not answer an unregistration, so nothing says that it arrived.
const UNREGISTER_LINGER: Duration = Duration::from_secs(1);

impl Actor {
    /// Takes one message.
    ///
    /// Errors: those that Mesos agents end for.
    pub(super) fn message(&mut self, message: Message, proof: Proof) -> Result<(), AgentError> {
        if message.to == crate::ACTOR_ID && self.driver_message(&message, proof).is_some() {
            return Ok(());
        }
        if let Some(stranger) = proof.stranger.filter(|_| proof.is_port_open) {
            if self.rejections.is_due_at_once(&proof.source) {
                tracing::warn!(name = message.name, "rejected a message. {}", stranger.rejection());
            }
            return Ok(());
        }
        if message.to != crate::ACTOR_ID {
            return self.authentication_message(&message, proof.token);
        }
        if !self.check_sender(&message, proof.token) {
            return Ok(());
        }
        let is_leader = message.from.is_some() && message.from == self.leader.as_ref().map(|leader| leader.pid.clone());
        match message.name.as_str() {
            from_master::PING => self.ping(&message),
            from_master::UPDATE_FRAMEWORK => {
                if let Some(update) = decode::<UpdateFrameworkMessage>(&message) {
                    self.book.update_framework(update);
                }
            }
            from_master::FRAMEWORK_TO_EXECUTOR => {
                if let Some(to) = decode::<FrameworkToExecutorMessage>(&message) {
                    self.book
                        .message_to_executor(&to.framework_id.value, &to.executor_id.value, to.data);
                }
            }
            from_master::CHECKPOINT_RESOURCES => {
                if let Some(list) = decode::<CheckpointResourcesMessage>(&message) {
                    self.book.set_checkpointed_resources(list.resources);
                }
            }
            from_master::APPLY_OPERATION => {
                if let Some(apply) = decode::<ApplyOperationMessage>(&message) {
                    self.book.apply_operation(apply);
                }
            }
            from_master::ACKNOWLEDGE_OPERATION => {
                if let Some(acknowledgement) = decode::<AcknowledgeOperationStatusMessage>(&message) {
                    self.book.acknowledge_operation(&acknowledgement);
                }
            }
            from_master::DRAIN => {
                if let Some(drain) = decode::<DrainSlaveMessage>(&message) {
                    self.book.drain(drain.config);
                }
            }
            from_master::ACKNOWLEDGE => {
                let claims_master = message.from.as_ref().is_some_and(|from| from.id.starts_with("master"));
                if claims_master && !is_leader {
                    tracing::warn!(from = ?message.from, "ignored an acknowledgement from a non-leading master");
                } else if let Some(acknowledgement) = decode::<StatusUpdateAcknowledgementMessage>(&message)
                    && self.is_registered
                {
                    self.book.acknowledge(&acknowledgement);
                }
            }
            _ if !is_leader => {
                tracing::warn!(
                    name = message.name, from = ?message.from,
                    "ignored a message: the sender is not the leader"
                );
            }
            _ => return self.leader_message(&message),
        }
        Ok(())
    }

    /// Messages that only the leading master may send.
    fn leader_message(&mut self, message: &Message) -> Result<(), AgentError> {
        if let (from_master::REGISTERED | from_master::REREGISTERED, Some(authentication)) =
            (message.name.as_str(), &mut self.authentication)
        {
            authentication.keep_ticket(&message.body);
        }
        match message.name.as_str() {
            from_master::REGISTERED => {
                if let Some(registered) = decode::<SlaveRegisteredMessage>(message) {
                    self.registered(&registered.slave_id.value, registered.connection);
                }
            }
            from_master::REREGISTERED => {
                if self.book.agent_id().is_none() {
                    tracing::info!("ignored a response to a previous agent at this address");
                } else if let Some(registered) = decode::<SlaveReregisteredMessage>(message)
                    && self.registered(&registered.slave_id.value, registered.connection)
                {
                    for reconciliation in &registered.reconciliations {
                        self.book.reconcile(reconciliation);
                    }
                }
            }
            master_common::TaskDigest::MISMATCH => {
                if let (Some(leader), Some(registration)) = (&mut self.leader, &mut self.registration) {
                    leader.digest_attempts = 0;
                    registration.put_off(Instant::now());
                }
            }
            credentials::tickets::REJECTED => {
                if let Some(registration) = &mut self.registration {
                    registration.put_off(Instant::now());
                }
            }
            claim::DEFERRED => self.claim_deferred(&String::from_utf8_lossy(&message.body)),
            from_master::RUN_TASK => {
                if let Some(run) = decode::<RunTaskMessage>(message).filter(|_| self.ends_by.is_none()) {
                    self.book.run_task(run);
                }
            }
            from_master::RUN_TASK_GROUP => {
                if let Some(run) = decode::<RunTaskGroupMessage>(message).filter(|_| self.ends_by.is_none()) {
                    self.book.run_task_group(run);
                }
            }
            from_master::KILL_TASK => {
                if let Some(kill) = decode::<KillTaskMessage>(message) {
                    self.book.kill_task(&kill);
                }
            }
            from_master::SHUTDOWN_FRAMEWORK => {
                if let Some(shutdown) = decode::<DatedShutdownFrameworkMessage>(message) {
                    self.book.tear_down(&shutdown.framework_id.value, shutdown.removed_at);
                }
            }
            from_master::SHUTDOWN_EXECUTOR => {
                if let Some(ShutdownExecutorMessage {
                    executor_id: Some(executor),
                    framework_id: Some(framework),
                }) = decode(message)
                {
                    self.book.shut_down_executor(&framework.value, &executor.value);
                }
            }
            from_master::SHUTDOWN => self.shut_down(message),
            name => tracing::warn!(name, "ignored an unsupported message"),
        }
        Ok(())
    }

    fn ping(&mut self, message: &Message) {
        let Some(ping) = decode::<CountedPingSlaveMessage>(message) else {
            return;
        };
        // A pong to a new leader's call would need a connection of its own. The report follows anyway.
        let is_leader = |from: &&Upid| self.leader.as_ref().is_some_and(|it| it.pid.address == from.address);
        if let Some(from) = message
            .from
            .as_ref()
            .filter(|it| ping.connected || is_leader(it) || is_prober(it))
        {
            self.send(from, messages::PONG, self.condition());
        }
        if self.is_registered && !message.from.as_ref().is_some_and(is_prober) && !self.is_from_stranger(message) {
            self.ping_deadline = Some(Instant::now() + self.ping_timeout);
            if ping.called_agents.is_some() {
                self.expect_calls(ping.called_agents);
            }
        }
        if !ping.connected {
            self.called(message, true);
        }
    }

    /// Returns false for the response to another id. A retry of the first registration can reach the master after it has marked
    /// this agent unreachable, and is then admitted under a second id. Or the registration was that of this machine's agent
    /// before a reinstallation. Reregistering tells the master which agent is at this address.
    fn registered(&mut self, id: &str, connection: Option<MasterSlaveConnection>) -> bool {
        if self.book.agent_id().is_some_and(|own| own != id) {
            tracing::warn!(given = id, "ignored the response to an outdated registration");
            self.suspect();
            return false;
        }
        if self.ends_by.is_some() {
            return true;
        }
        if self.is_registered {
            tracing::info!(agent_id = id, "already registered");
            return true;
        }
        tracing::info!(agent_id = id, "registered");
        let seconds = connection.and_then(|connection| connection.total_ping_timeout_seconds);
        let timeout = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        self.ping_timeout = timeout.filter(|timeout| !timeout.is_zero()).unwrap_or(PING_TIMEOUT);
        self.ping_deadline = Some(Instant::now() + self.ping_timeout);
        self.registration = None;
        self.unanswered = Recurring::default();
        self.is_registered = true;
        self.book.registered(id);
        self.host.note_registration();
        self.confirm_identity();
        // A busy leader pings late.
        if !self.condition().is_empty() {
            self.send_condition();
        }
        true
    }

    /// The master wants this agent to end, with everything on it.
    fn shut_down(&mut self, message: &Message) {
        let reason = decode::<ShutdownMessage>(message).and_then(|shutdown| shutdown.message);
        if let Some(refusal) = reason.as_ref().filter(|it| it.ends_with(claim::REFUSAL)) {
            return self.claim_refused(refusal);
        }
        tracing::warn!(
            reason = reason.unwrap_or_default(),
            "shutting down at the master's request"
        );
        self.end_everything();
    }

    /// The operator wants this agent to leave the cluster.
    pub(super) fn leave(&mut self) {
        self.end_everything();
        self.lingers_until = Some(Instant::now() + UNREGISTER_LINGER);
        self.unregister();
    }

    pub(super) fn unregister(&self) {
        if let (Some(leader), Some(id)) = (&self.leader, self.book.agent_id()) {
            let message = UnregisterSlaveMessage { slave_id: id.into() };
            self.send(
                &leader.pid,
                messages::UNREGISTER,
                prost::Message::encode_to_vec(&message).into(),
            );
        }
    }

    /// A repeated request does not postpone the exit.
    pub(crate) fn end_everything(&mut self) {
        self.book.shut_down_everything();
        let grace = self.book.longest_shutdown_grace().min(SHUTDOWN_GRACE_MAX);
        self.ends_by.get_or_insert(Instant::now() + grace + SHUTDOWN_LIMIT);
    }
}
