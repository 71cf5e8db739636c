//! MESSAGE and SHUTDOWN. Agents drop both while they are not registered, so they wait here until then.

use std::collections::BTreeMap;

use bytes::Bytes;
use master_core::ids::{AgentId, FrameworkId};
use prost::{Message, Name};
use proto::internal::{FrameworkToExecutorMessage, ShutdownExecutorMessage};
use proto::v1::scheduler::call;
use seams::RecurringBy;
use tokio::time::Instant;

use crate::leadership::handlers::LaunchHandler;
use crate::metrics::Event;

const MESSAGES_PER_AGENT_MAX: usize = 10_000;
const BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
struct Queued {
    name: String,
    body: Bytes,
}

impl Queued {
    fn size(&self) -> usize {
        size_of::<Self>() + self.name.len() + self.body.len()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Queues {
    by_agent: BTreeMap<AgentId, Vec<Queued>>,
    bytes: usize,
    overflows: RecurringBy<AgentId>,
}

impl Queues {
    fn push(&mut self, agent_id: &AgentId, message: Queued) -> bool {
        let queue = self.by_agent.entry(agent_id.clone()).or_default();
        let fits = queue.len() < MESSAGES_PER_AGENT_MAX && self.bytes + message.size() <= BYTES_MAX;
        if fits {
            self.bytes += message.size();
            queue.push(message);
        } else if self.overflows.is_due(agent_id, Instant::now()) {
            tracing::warn!(%agent_id, "dropping messages to executors: too many wait for their agents to reregister");
        }
        fits
    }

    fn take(&mut self, agent_id: &AgentId) -> Vec<Queued> {
        let queue = self.by_agent.remove(agent_id).unwrap_or_default();
        self.bytes -= queue.iter().map(Queued::size).sum::<usize>();
        queue
    }
}

impl LaunchHandler<'_> {
    pub(crate) fn shutdown_executor(&mut self, framework_id: &FrameworkId, shutdown: &call::Shutdown) {
        let message = ShutdownExecutorMessage {
            executor_id: Some(shutdown.executor_id.clone()),
            framework_id: Some(framework_id.to_proto()),
        };
        self.send_when_registered(&AgentId::from(&shutdown.agent_id), &message);
    }

    pub(crate) fn framework_message(&mut self, framework_id: &FrameworkId, message: call::Message) {
        let agent_id = AgentId::from(&message.agent_id);
        tracing::debug!(%framework_id, %agent_id, executor_id = message.executor_id.value, "message");
        let message = FrameworkToExecutorMessage {
            slave_id: message.agent_id,
            framework_id: framework_id.to_proto(),
            executor_id: message.executor_id,
            data: message.data,
        };
        let event = match self.send_when_registered(&agent_id, &message) {
            true => Event::ToExecutorValid,
            false => Event::ToExecutorInvalid,
        };
        self.context.metrics.event(event);
    }

    /// Returns false if the message is dropped.
    fn send_when_registered<M: Message + Name>(&mut self, agent_id: &AgentId, message: &M) -> bool {
        if self.flush_executor_messages(agent_id) {
            return self.messenger().send_to_agent(agent_id, message);
        }
        let (name, body) = (M::full_name(), message.encode_to_vec().into());
        self.registry.agent(agent_id).is_some() && self.executor_messages.push(agent_id, Queued { name, body })
    }

    /// Sends what waits if the agent is registered, and returns whether it is.
    pub(crate) fn flush_executor_messages(&mut self, agent_id: &AgentId) -> bool {
        let was_asked = self.unconfirmed.owes_report(agent_id);
        let pid = self.messenger().connected_at(agent_id);
        let Some(pid) = pid
            .filter(|pid| !was_asked && !self.agents.is_registering(pid))
            .cloned()
        else {
            return false;
        };
        for Queued { name, body } in self.executor_messages.take(agent_id) {
            let (actor, token) = (self.names.known_to(&pid), self.messenger().token_of(&pid));
            self.context.links.send_with_token(actor, &pid, &name, body, token);
        }
        true
    }

    pub(crate) fn sweep_executor_messages(&mut self) {
        for agent_id in Vec::from_iter(self.executor_messages.by_agent.keys().cloned()) {
            if !self.flush_executor_messages(&agent_id) && self.registry.agent(&agent_id).is_none() {
                let messages = self.executor_messages.take(&agent_id).len();
                tracing::info!(%agent_id, messages, "dropping messages to executors: their agent is unreachable or gone");
            }
        }
    }
}
