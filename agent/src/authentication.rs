//! The client's side of CRAM-MD5: how this agent proves its principal to a leader. Pure; messages are sent by the actor.
//!
//! ```text
//! AuthenticateMessage ─► mechanisms ─► start ─► challenge ─► answer ─► completed: register | failed: end
//! ```
//!
//! The exchange also tells the agent how to recognize the leader's messages. Its actor has a random name that only the leader is
//! told, so the first reply is genuine. If that carries the agent's token, all of the leader's messages do. If not, the leader is
//! Apache's, and the reply shows the address that it sends from.
//!
//! After a failover, a [ticket](credentials::tickets) of the former leader replaces the exchange.
//!
//! An attempt that comes to nothing is followed by another after a random time that grows. Source: Mesos
//! `src/authentication/cram_md5/authenticatee.cpp` and the agent's `authentication_backoff_factor`.

use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use credentials::tickets::{self, Return};
use credentials::{Credential, cram_md5};
use libprocess::{Message, Token, Upid};
use prost::Name;
use proto::internal::{
    AuthenticateMessage, AuthenticationErrorMessage, AuthenticationMechanismsMessage, AuthenticationStartMessage,
    AuthenticationStepMessage,
};

use crate::config::AgentConfig;
use crate::decoding::message as decode;
use crate::messages::from_master;

/// How the ids of the actors that speak for an attempt begin, as in Mesos.
const ACTOR: &str = "crammd5-authenticatee(";

/// Doublings after which the longest pause is reached, whatever the settings.
const DOUBLINGS_MAX: u32 = 20;

/// Whether an actor id is that of an attempt.
pub(crate) fn is_authenticatee(actor: &str) -> bool {
    actor.starts_with(ACTOR)
}

/// Where the present attempt stands.
#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// None was made, or it broke off.
    Idle,
    /// This leader was asked for a session.
    Asked(Upid),
    /// The session has been told the mechanism.
    Started(Upid),
    /// The session has the answer to its challenge.
    Answered(Upid),
    /// The leader knows who this agent is.
    Proved,
}

/// What this agent shares with the master at one address.
#[derive(Debug)]
struct Binding {
    master: SocketAddrV4,
    token: Token,
    /// `None` before the master's first reply.
    proof: Option<Proof>,
}

/// What a message of that master shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    Token,
    Address(IpAddr),
}

/// A message to send.
#[derive(Debug, PartialEq)]
pub(crate) struct Saying {
    /// The actor it comes from.
    pub(crate) from: String,
    pub(crate) to: Upid,
    pub(crate) name: String,
    pub(crate) body: Vec<u8>,
}

/// What follows from a message of the leader.
#[derive(Debug, PartialEq)]
pub(crate) enum Next {
    /// Nothing, or nothing before the next attempt.
    Wait,
    Say(Saying),
    /// The agent may register.
    Proved,
    /// The leader does not know the principal, or another secret of it.
    Refused,
}

/// Proving one credential to one leader after another.
#[derive(Debug)]
pub(crate) struct Authentication {
    principal: String,
    /// Its secret can be replaced at any time.
    pub(crate) credential: Arc<ArcSwap<Credential>>,
    pid: Upid,
    backoff_factor: Duration,
    timeout_min: Duration,
    timeout_max: Duration,
    /// Attempts since the leader was found.
    attempts: u32,
    /// Number of the actor of the present attempt.
    actor: u64,
    /// See [`Upid::claimed_host`].
    claimed_host: Option<String>,
    state: State,
    binding: Option<Binding>,
    /// With the master that has issued it.
    ticket: Option<(SocketAddrV4, Token)>,
}

impl Authentication {
    /// `None` for an agent without a credential; `pid` is its own address.
    pub(crate) fn new(config: &AgentConfig, pid: Upid) -> Option<Self> {
        Some(Authentication {
            principal: config.credential.as_ref()?.principal.clone(),
            credential: Arc::new(ArcSwap::from_pointee(config.credential.clone()?)),
            pid,
            backoff_factor: config.authentication_backoff_factor,
            timeout_min: config.authentication_timeout_min,
            timeout_max: config.authentication_timeout_max,
            attempts: 0,
            actor: 0,
            claimed_host: None,
            state: State::Idle,
            binding: None,
            ticket: None,
        })
    }

    /// The principal that is proved.
    pub(crate) fn principal(&self) -> &str {
        &self.principal
    }

    /// Whether the agent may register.
    pub(crate) fn is_proved(&self) -> bool {
        self.state == State::Proved
    }

    /// There is another leader, or the same one again: nothing is proved to it. `token` is used if it is another.
    pub(crate) fn follow(&mut self, master: SocketAddrV4, token: Token) {
        self.attempts = 0;
        self.state = State::Idle;
        if self.binding.as_ref().is_none_or(|binding| binding.master != master) {
            self.binding = Some(Binding {
                master,
                token,
                proof: None,
            });
        }
    }

    /// Keeps the ticket in the leader's response to a registration.
    pub(crate) fn keep_ticket(&mut self, response: &[u8]) {
        self.ticket = self
            .binding
            .as_ref()
            .map(|it| it.master)
            .zip(tickets::attached(response));
    }

    /// Whether there is a ticket of a former leader, and nothing else has been tried with this one.
    pub(crate) fn has_ticket(&self) -> bool {
        let both = self.binding.as_ref().zip(self.ticket);
        self.attempts == 0 && both.is_some_and(|(binding, (issuer, _))| binding.master != issuer)
    }

    /// Uses up the ticket for a report. Also returns how long to wait for the response.
    pub(crate) fn redeem(&mut self, name: &str, report: Bytes) -> Option<(Return, Duration)> {
        let has_ticket = self.has_ticket();
        let ((_, ticket), binding) = (self.ticket.take_if(|_| has_ticket)?, self.binding.as_mut()?);
        binding.proof = Some(Proof::Token);
        let challenge = tickets::challenge(ticket, binding.master, binding.token);
        Some((
            Return::new(&self.credential.load(), &challenge, name, report),
            self.timeout_min,
        ))
    }

    /// The token for a message to `address`: only the leader is shown it.
    pub(crate) fn token_for(&self, address: SocketAddrV4) -> Option<Token> {
        let binding = self.binding.as_ref().filter(|binding| binding.master == address)?;
        Some(binding.token)
    }

    /// Whether the leader sends and checks tokens.
    pub(crate) fn uses_tokens(&self) -> bool {
        self.binding
            .as_ref()
            .is_some_and(|binding| binding.proof == Some(Proof::Token))
    }

    /// Whether a message comes from the leader, whichever sender it claims.
    pub(crate) fn is_from_leader(&self, message: &Message, token: Option<Token>) -> bool {
        self.binding.as_ref().is_some_and(|binding| match binding.proof {
            Some(Proof::Token) => token == Some(binding.token),
            Some(Proof::Address(ip)) => [ip, (*binding.master.ip()).into()].contains(&message.peer.ip()),
            None => false,
        })
    }

    /// A registration was sent. If it is not answered, the leader may have lost the proof: it is given again before the next.
    pub(crate) fn used(&mut self) {
        self.state = State::Idle;
    }

    /// Begins an attempt; `actor` and `random` are random numbers. Yields the first message, and the time after which to try again.
    pub(crate) fn attempt(&mut self, leader: &Upid, actor: u64, random: u64) -> (Saying, Duration) {
        self.actor = actor;
        self.attempts += 1;
        self.state = State::Asked(leader.clone());
        let spread = self.backoff_factor * 2_u32.pow(self.attempts.min(DOUBLINGS_MAX));
        let longest = (self.timeout_min + spread).min(self.timeout_max).max(self.timeout_min);
        let spread = u64::try_from((longest - self.timeout_min).as_micros()).unwrap_or(u64::MAX);
        let timeout = self.timeout_min + Duration::from_micros(random % spread.saturating_add(1));
        let asking = AuthenticateMessage {
            pid: self.pid.to_string(),
        };
        (self.say(leader, &asking), timeout)
    }

    /// For an agent whose certificate has no IP address. The leader learns its name only when it registers.
    pub(crate) fn claiming(self, seams: &seams::Seams, hostname: &str) -> Self {
        Authentication {
            claimed_host: seams.network.is_known_by_name().then(|| hostname.to_owned()),
            ..self
        }
    }

    fn actor_id(&self) -> String {
        match &self.claimed_host {
            Some(host) => format!("{ACTOR}{})~{host}", self.actor),
            None => format!("{ACTOR}{})", self.actor),
        }
    }

    fn say<M: prost::Message + Name>(&self, to: &Upid, message: &M) -> Saying {
        Saying {
            from: self.actor_id(),
            to: to.clone(),
            name: M::full_name(),
            body: message.encode_to_vec(),
        }
    }

    /// Takes a message to one of the actors of attempts. What comes late, out of turn, or from elsewhere is ignored.
    pub(crate) fn message(&mut self, message: &Message, token: Option<Token>) -> Next {
        let Some(from) = message.from.as_ref().filter(|_| self.is_present(message)) else {
            return Next::Wait;
        };
        match (message.name.as_str(), &self.state) {
            (from_master::MECHANISMS, State::Asked(_)) => {
                if let Some(binding) = &mut self.binding {
                    binding.proof = Some(match token == Some(binding.token) {
                        true => Proof::Token,
                        false => Proof::Address(message.peer.ip()),
                    });
                }
                self.start(from, message)
            }
            (from_master::STEP, State::Started(_)) => {
                let Some(step) = decode::<AuthenticationStepMessage>(message) else {
                    return Next::Wait;
                };
                self.state = State::Answered(from.clone());
                let data = cram_md5::answer(&self.credential.load(), &step.data).into();
                Next::Say(self.say(from, &AuthenticationStepMessage { data }))
            }
            (from_master::COMPLETED, State::Answered(_)) => {
                self.state = State::Proved;
                Next::Proved
            }
            (from_master::FAILED, State::Answered(_)) => {
                self.state = State::Idle;
                Next::Refused
            }
            (from_master::ERROR, _) => {
                let error = decode::<AuthenticationErrorMessage>(message).and_then(|message| message.error);
                tracing::warn!(%from, error = error.unwrap_or_default(), "authentication was interrupted; retrying");
                self.state = State::Idle;
                Next::Wait
            }
            (name, state) => {
                tracing::warn!(%from, name, ?state, "ignored an out-of-order authentication step");
                Next::Wait
            }
        }
    }

    /// Whether a message belongs to the present attempt and comes from whom it is made with.
    fn is_present(&self, message: &Message) -> bool {
        let is_to_present = message.to == self.actor_id();
        let is_from_partner = message.from.as_ref().is_some_and(|from| match &self.state {
            // The session is another actor of the leader.
            State::Asked(leader) => from.address == leader.address,
            State::Started(session) | State::Answered(session) => from == session,
            State::Idle | State::Proved => false,
        });
        is_to_present && is_from_partner
    }

    fn start(&mut self, from: &Upid, message: &Message) -> Next {
        let offered = decode::<AuthenticationMechanismsMessage>(message).unwrap_or_default();
        if !offered.mechanisms.iter().any(|name| name == cram_md5::MECHANISM) {
            tracing::warn!(%from, offered = ?offered.mechanisms, "the master does not offer CRAM-MD5");
            self.state = State::Idle;
            return Next::Wait;
        }
        self.state = State::Started(from.clone());
        let start = AuthenticationStartMessage {
            mechanism: cram_md5::MECHANISM.to_owned(),
            // Present and empty, as unmodified agents send it.
            data: Some(Bytes::new()),
        };
        Next::Say(self.say(from, &start))
    }
}

#[cfg(test)]
mod tests;
