//! Issues and redeems [tickets](credentials::tickets), with which our agents return to the next leader in one message.
//!
//! Nothing is stored: a ticket is computed with `--secrets_key`. It names one leadership and one process of an agent, so it is
//! void once another process has registered at the address, and the next leader accepts it once.

use credentials::tickets::{self, Return};
use libprocess::{Message, Token, Upid};
use master_core::Registry;
use master_core::decide::TaskDigest;
use prost::Message as _;

use super::senders::state::Origin;
use crate::actor::Context;
use crate::leadership::handlers::{Gate, Messenger};
use crate::metrics::Event;

const REPORTS: [&str; 2] = ["mesos.internal.ReregisterSlaveMessage", TaskDigest::MESSAGE];
/// Precedes all sessions, so that any of them replaces the binding.
const NO_SESSION: u64 = 0;

pub(crate) fn are_used(context: &Context) -> bool {
    !context.config.secrets_keys.is_empty() && context.config.encryption.api != crate::Protection::Plain
}

/// `None` unless exactly one agent is admitted at `pid`.
fn subject(registry: &Registry, pid: &Upid, term: u64) -> Option<String> {
    let pid = pid.to_string().into();
    let mut agents = registry.agents_at(&pid);
    let agent = agents.next().filter(|it| agents.next().is_none() && !it.is_awaited())?;
    let version = u128::from_be_bytes(agent.resource_version?);
    Some(format!("{term} {version:x} {} {pid}", agent.id))
}

impl Messenger<'_> {
    /// Sends the response to a registration, with a ticket for an agent that has authenticated with a token.
    pub(crate) fn send_admission<M: prost::Message + prost::Name>(&self, pid: &Upid, response: &M, term: u64) {
        let mut body = response.encode_to_vec();
        if are_used(self.context)
            && self.token_of(pid).is_some()
            && let Some(subject) = subject(self.registry, pid, term)
            && let Some(ticket) = self.context.config.secrets_keys.tickets(subject).next()
        {
            tickets::attach(ticket, &mut body);
        }
        self.send_encoded::<M>(self.names.known_to(pid), pid, body);
    }
}

impl Gate<'_> {
    /// Returns the report if its sender is now authenticated, and otherwise asks for the full exchange. An outdated ticket is
    /// normal, so a rejection is not audited.
    pub(crate) fn redeem_ticket(&mut self, message: &Message, token: Option<Token>) -> Option<Message> {
        let (Some(pid), Some(token), Ok(sent)) = (&message.from, token, Return::decode(message.body.clone())) else {
            self.context.metrics.dropped_message();
            return None;
        };
        if self.bind_by_ticket(pid, token, &sent).is_none() {
            self.context.metrics.event(Event::TicketRejected);
            let (links, actor) = (&self.context.links, &self.context.pid.id);
            links.expect_peers(self.registry.agent_count());
            links.send_with_token(actor, pid, tickets::REJECTED, bytes::Bytes::new(), Some(token));
            return None;
        }
        self.context.metrics.event(Event::TicketAccepted);
        if sent.has_open_executor_api {
            self.senders.note_open_executor_api(pid);
        }
        Some(Message {
            name: sent.name,
            body: sent.body,
            ..message.clone()
        })
    }

    fn bind_by_ticket(&mut self, pid: &Upid, token: Token, sent: &Return) -> Option<()> {
        let Gate { context, registry, .. } = *self;
        // An exchange would also verify the agent's certificate, and that the leader reaches it.
        let is_eligible = self.senders.get(pid).is_none()
            && REPORTS.contains(&sent.name.as_str())
            && context.links.has_verified_connection(pid.address);
        let former = registry.leaderships().rev().find(|it| it.term < self.tenure.term());
        let subject = subject(registry, pid, former.filter(|_| is_eligible)?.term)?;
        let (origin, known) = (Origin::Token(token), context.authentication.candidates(&sent.answer));
        let client = origin.qualify(pid);
        context.config.secrets_keys.tickets(subject).find(|ticket| {
            let challenge = tickets::challenge(*ticket, context.pid.address, token);
            self.sessions.redeem(&client, challenge, &sent.answer, &known)
        })?;
        let (proof, is_linked) = (self.sessions.proof(&client)?.clone(), |it| context.links.is_linked(it));
        self.senders.bind(pid.clone(), origin, NO_SESSION, proof, is_linked);
        Some(())
    }
}

#[cfg(test)]
mod tests;
