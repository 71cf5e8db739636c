//! Between authentication and registration: an agent with a credential proves it first.

use bytes::Bytes;
use credentials::tickets;
use libprocess::{Message, Token, Upid};
use prost::Message as _;
use tokio::time::Instant;

use super::Actor;
use crate::AgentError;
use crate::authentication::{Next, Saying};
use crate::messages;

impl Actor {
    /// Begins an attempt to authenticate, unless there is nothing to prove. Returns whether the agent may register now.
    pub(super) fn authenticate(&mut self, now: Instant) -> bool {
        let (Some(leader), Some(authentication)) = (&self.leader, &mut self.authentication) else {
            return true;
        };
        if authentication.is_proved() {
            authentication.used();
            return true;
        }
        if leader.accepts_tickets && authentication.has_ticket() && self.ends_by.is_none() {
            return true;
        }
        let (asking, timeout) = authentication.attempt(&leader.pid, self.seams.random_u64(), self.seams.random_u64());
        if let Some(registration) = &mut self.registration {
            registration.put_off(now + timeout);
        }
        self.link_generation = self.links.link(leader.pid.address);
        self.say(asking);
        false
    }

    /// Sends a registration, with the answer to a ticket if that is how the agent authenticates.
    pub(super) fn send_registration(&mut self, leader: &Upid, name: &str, body: Bytes, now: Instant) {
        let authentication = self.authentication.as_mut();
        let Some((mut message, timeout)) = authentication.and_then(|it| it.redeem(name, body.clone())) else {
            return self.send(leader, name, body);
        };
        message.has_open_executor_api = !self.book.authenticates_executors();
        self.send(leader, tickets::MESSAGE, message.encode_to_vec().into());
        // A retry is a full exchange, which would add to the work of a leader that is only busy.
        if let Some(registration) = &mut self.registration {
            registration.put_off(registration.at().max(now + timeout));
        }
    }

    fn say(&self, saying: Saying) {
        self.send_as(&saying.from, &saying.to, &saying.name, saying.body.into());
    }

    /// Sends a message to a master.
    pub(super) fn send(&self, to: &Upid, name: &str, body: Bytes) {
        self.send_as(crate::ACTOR_ID, to, name, body);
    }

    fn send_as(&self, actor: &str, to: &Upid, name: &str, body: Bytes) {
        let token = self.authentication.as_ref().and_then(|it| it.token_for(to.address));
        self.links.send_with_token(actor, to, name, body, token);
    }

    /// Takes a message of the leader's authenticator.
    ///
    /// Errors: the leader refuses this agent's credential.
    pub(super) fn authentication_message(&mut self, message: &Message, token: Option<Token>) -> Result<(), AgentError> {
        let Some(authentication) = &mut self.authentication else {
            return Ok(());
        };
        match authentication.message(message, token) {
            Next::Wait => {}
            Next::Say(saying) => self.say(saying),
            Next::Proved => {
                tracing::info!(principal = authentication.principal(), "authenticated");
                if authentication.uses_tokens()
                    && !self.book.authenticates_executors()
                    && let Some(leader) = &self.leader
                {
                    self.send(&leader.pid, messages::OPEN_EXECUTOR_API, Bytes::new());
                }
                if let Some(registration) = &mut self.registration {
                    registration.put_off(Instant::now());
                }
            }
            Next::Refused => {
                return Err(AgentError::Refused {
                    principal: authentication.principal().to_owned(),
                    master: self
                        .leader
                        .as_ref()
                        .map_or_else(String::new, |leader| leader.pid.to_string()),
                });
            }
        }
        Ok(())
    }
}
