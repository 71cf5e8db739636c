//! CRAM-MD5 sessions of agents and v0 drivers, and what came of them.
//!
//! ```text
//! AuthenticateMessage ─► session N: mechanisms ─► start ─► challenge ─► answer ─► principal, or nobody
//! ```
//!
//! Part of the soft state of a master's leadership: whoever follows the next leader authenticates with it again. A process of a client
//! may hold several actors, each proves itself. While a client's session is open, its registrations wait ([`Sessions::hold`]).
//! Pure: messages are sent and times kept by the leadership. `tests/fuzz/` makes up what peers send.
//!
//! Anybody can claim any sender, so that everything here is bounded, and no connection is opened before a secret is proved.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::sync::Arc;

use libprocess::{Message, Upid};
use prost::Message as _;

use crate::{Credentials, cram_md5};

/// Most sessions open at once; a further one ends the oldest. Each lasts some round trips, so that a fleet of 40,000 that comes
/// back at once stays far below, and a flood of such that are never finished ends itself before it ends honest ones.
const SESSIONS_MAX: usize = 16_384;

/// Most clients known, proved ones included: as many as a port has connections.
const CLIENTS_MAX: usize = 100_000;

/// Most messages that wait for one session: one of each kind.
const HELD_PER_SESSION_MAX: usize = 4;

/// Most bytes that wait for all sessions; a large agent that comes back says some ten MiB.
const HELD_BYTES_MAX: usize = 256 << 20;

/// How the ids of the actors behind sessions begin, as in Mesos.
const ACTOR: &str = "crammd5-authenticator-session(";

/// The actor of a session.
pub fn actor(number: u64) -> String {
    format!("{ACTOR}{number})")
}

/// The session behind an actor id, if it is one.
pub fn session_of(actor: &str) -> Option<u64> {
    actor.strip_prefix(ACTOR)?.strip_suffix(')')?.parse().ok()
}

/// What is known of a libprocess peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It has not proved who it is.
    Unproved,
    /// Its session is open.
    Pending,
    /// It has proved to be this principal.
    Proved(Arc<str>),
}

/// What a session says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// AuthenticationStepMessage with a challenge.
    Challenge(String),
    /// AuthenticationCompletedMessage.
    Completed,
    /// AuthenticationFailedMessage: agents end, drivers abort.
    Failed,
    /// AuthenticationErrorMessage: the client tries again.
    Error(&'static str),
}

/// The next step of a session.
#[derive(Debug)]
pub struct Step {
    /// To be sent to the client.
    pub answer: Answer,
    /// What waited for the end of the session, if this is the end; to be looked at after the answer is sent.
    pub released: Vec<Message>,
}

/// An actor by its process first, since processes end as a whole.
type Client = (SocketAddrV4, String);

#[derive(Debug)]
enum State {
    Open(Session),
    Proved(cram_md5::Proof),
}

#[derive(Debug)]
struct Session {
    number: u64,
    /// The actor that speaks for the client.
    authenticatee: Upid,
    /// Set once the client has started.
    challenge: Option<String>,
    held: Vec<Message>,
}

/// All sessions of one leadership.
#[derive(Debug, Default)]
pub struct Sessions {
    clients: BTreeMap<Client, State>,
    /// By number, hence by age.
    open: BTreeMap<u64, Client>,
    last: u64,
    held_bytes: usize,
}

fn client_of(pid: &Upid) -> Client {
    (pid.address, pid.id.clone())
}

impl Sessions {
    /// Begins a session of `client`, for whom `authenticatee` speaks; what it had proved counts no more, and an earlier
    /// session is over. Yields the session's number, or `None` when too many clients are known.
    pub fn begin(&mut self, client: &Upid, authenticatee: &Upid) -> Option<u64> {
        let key = client_of(client);
        let former = self.clients.remove(&key);
        let held = match former {
            Some(State::Open(session)) => {
                self.open.remove(&session.number);
                session.held
            }
            Some(State::Proved(_)) | None => Vec::new(),
        };
        if self.open.len() >= SESSIONS_MAX
            && let Some(oldest) = self.open.keys().next().copied()
        {
            // What waited for it is sent again by its sender.
            self.close(oldest);
        }
        if self.clients.len() >= CLIENTS_MAX {
            self.held_bytes -= held.iter().map(|message| message.body.len()).sum::<usize>();
            return None;
        }
        self.last += 1;
        let session = Session {
            number: self.last,
            authenticatee: authenticatee.clone(),
            challenge: None,
            held,
        };
        self.open.insert(self.last, key.clone());
        self.clients.insert(key, State::Open(session));
        Some(self.last)
    }

    /// AuthenticationStartMessage. `None`: there is no such session, or its messages come from another.
    pub fn start(&mut self, number: u64, from: &Upid, mechanism: &str, challenge: String) -> Option<Step> {
        let session = self.session(number, from)?;
        if session.challenge.is_some() {
            return Some(self.ends(number, Answer::Error("Unexpected authentication 'start' received")));
        }
        if mechanism != cram_md5::MECHANISM {
            return Some(self.ends(number, Answer::Error("The only mechanism is CRAM-MD5")));
        }
        session.challenge = Some(challenge.clone());
        Some(Step {
            answer: Answer::Challenge(challenge),
            released: Vec::new(),
        })
    }

    /// AuthenticationStepMessage with the answer to the challenge. `None` as for [`Sessions::start`].
    pub fn answer(&mut self, number: u64, from: &Upid, data: &[u8], known: &Credentials) -> Option<Step> {
        let Some(challenge) = self.session(number, from)?.challenge.take() else {
            return Some(self.ends(number, Answer::Error("Unexpected authentication 'step' received")));
        };
        Some(match cram_md5::verify(known, challenge.as_bytes(), data) {
            cram_md5::Verdict::Proved(principal) => {
                let proof = cram_md5::Proof {
                    principal: principal.into(),
                    challenge,
                    answer: data.to_vec(),
                };
                let client = self.open.get(&number).cloned();
                let step = self.ends(number, Answer::Completed);
                if let Some(client) = client {
                    self.clients.insert(client, State::Proved(proof));
                }
                step
            }
            cram_md5::Verdict::Refused => self.ends(number, Answer::Failed),
            cram_md5::Verdict::Malformed => self.ends(number, Answer::Error("The response has no principal")),
        })
    }

    /// Takes the answer to the challenge of a [ticket](crate::tickets), unless `client` has or has had a session. A wrong one
    /// changes nothing.
    pub fn redeem(&mut self, client: &Upid, challenge: String, answer: &[u8], known: &Credentials) -> bool {
        let cram_md5::Verdict::Proved(principal) = cram_md5::verify(known, challenge.as_bytes(), answer) else {
            return false;
        };
        let is_new = self.clients.len() < CLIENTS_MAX && !self.clients.contains_key(&client_of(client));
        if is_new {
            let proof = cram_md5::Proof {
                principal: principal.into(),
                challenge,
                answer: answer.to_vec(),
            };
            self.clients.insert(client_of(client), State::Proved(proof));
        }
        is_new
    }

    /// Whether any session is open.
    pub fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whose session it is, while it is open.
    pub fn client(&self, number: u64) -> Option<Upid> {
        self.open.get(&number).map(|(address, id)| Upid::new(id, *address))
    }

    /// Ends a session that has lasted too long; yields what waited for it, or `None` if it had ended before.
    pub fn expire(&mut self, number: u64) -> Option<Vec<Message>> {
        self.open.contains_key(&number).then(|| self.close(number))
    }

    /// Every actor of a process is gone. Its open sessions go on: they do not rest on the connection that ended.
    pub fn forget_proofs(&mut self, address: SocketAddrV4) {
        let of_process = self.clients.range((address, String::new())..);
        let gone: Vec<Client> = of_process
            .take_while(|((other, _), _)| *other == address)
            .filter(|(_, state)| matches!(state, State::Proved(_)))
            .map(|(client, _)| client.clone())
            .collect();
        for client in gone {
            self.clients.remove(&client);
        }
    }

    /// What is known of the actor `pid`.
    pub fn standing(&self, pid: &Upid) -> Standing {
        match self.clients.get(&client_of(pid)) {
            None => Standing::Unproved,
            Some(State::Open(_)) => Standing::Pending,
            Some(State::Proved(proof)) => Standing::Proved(proof.principal.clone()),
        }
    }

    /// The exchange behind [`Standing::Proved`].
    pub fn proof(&self, pid: &Upid) -> Option<&cram_md5::Proof> {
        match self.clients.get(&client_of(pid))? {
            State::Proved(proof) => Some(proof),
            State::Open(_) => None,
        }
    }

    /// Keeps a message that registers its sender while the sender's session is open. Returns whether nothing is left to do with
    /// it. Of each kind the newest is kept; one that finds no room is lost, and sent again by its sender.
    pub fn hold(&mut self, message: &Message) -> bool {
        let Some(from) = message.from.as_ref().filter(|_| !self.open.is_empty()) else {
            return false;
        };
        let Some(State::Open(session)) = self.clients.get_mut(&client_of(from)) else {
            return false;
        };
        if !registers(message) {
            return false;
        }
        let former = session.held.iter().position(|held| held.name == message.name);
        if let Some(former) = former {
            self.held_bytes -= session.held.remove(former).body.len();
        }
        let has_room = session.held.len() < HELD_PER_SESSION_MAX
            && self.held_bytes.saturating_add(message.body.len()) <= HELD_BYTES_MAX;
        if has_room {
            self.held_bytes += message.body.len();
            session.held.push(message.clone());
        }
        true
    }

    /// Drops the messages that wait for the session of `client`, which sends them again.
    pub fn discard_held(&mut self, client: &Upid) {
        if let Some(State::Open(session)) = self.clients.get_mut(&client_of(client)) {
            self.held_bytes -= session.held.drain(..).map(|message| message.body.len()).sum::<usize>();
        }
    }

    /// What must hold between any two messages.
    ///
    /// Errors: a sentence about what does not.
    pub fn check_invariants(&self) -> Result<(), String> {
        let sessions = self.clients.iter().filter_map(|(client, state)| match state {
            State::Open(session) => Some((session.number, client, session)),
            State::Proved(_) => None,
        });
        let mut held_bytes = 0;
        let mut count = 0;
        for (number, client, session) in sessions {
            count += 1;
            held_bytes += session.held.iter().map(|message| message.body.len()).sum::<usize>();
            if self.open.get(&number) != Some(client) {
                return Err(format!("session {number} of {client:?} is not among the open ones"));
            }
        }
        if count != self.open.len() || held_bytes != self.held_bytes {
            let (open, held) = (self.open.len(), self.held_bytes);
            return Err(format!(
                "{count} sessions and {open} open ones, {held_bytes} bytes held and {held} counted"
            ));
        }
        if self.open.len() > SESSIONS_MAX || self.clients.len() > CLIENTS_MAX || self.held_bytes > HELD_BYTES_MAX {
            return Err("more than there may be".to_owned());
        }
        Ok(())
    }

    fn session(&mut self, number: u64, from: &Upid) -> Option<&mut Session> {
        match self.clients.get_mut(self.open.get(&number)?) {
            Some(State::Open(session)) if session.authenticatee == *from => Some(session),
            _ => None,
        }
    }

    fn ends(&mut self, number: u64, answer: Answer) -> Step {
        let released = self.close(number);
        Step { answer, released }
    }

    fn close(&mut self, number: u64) -> Vec<Message> {
        let client = self.open.remove(&number);
        let Some(State::Open(session)) = client.and_then(|client| self.clients.remove(&client)) else {
            return Vec::new();
        };
        self.held_bytes -= session.held.iter().map(|message| message.body.len()).sum::<usize>();
        session.held
    }
}

/// Whether a message makes its sender a part of the cluster.
pub fn registers(message: &Message) -> bool {
    match message.name.as_str() {
        "mesos.internal.RegisterSlaveMessage"
        | "mesos.internal.ReregisterSlaveMessage"
        | "mesoraft.ReregisterWithDigest"
        | "mesoraft.ReregisterFromOtherMachine"
        | "mesos.internal.RegisterFrameworkMessage"
        | "mesos.internal.ReregisterFrameworkMessage" => true,
        "mesos.scheduler.Call" => {
            CallType::decode(message.body.clone()).is_ok_and(|call| call.r#type == Some(SUBSCRIBE))
        }
        _ => false,
    }
}

/// `mesos.scheduler.Call.Type.SUBSCRIBE`.
const SUBSCRIBE: i32 = 1;

/// The one field of a v0 call that is looked at here.
#[derive(Clone, PartialEq, prost::Message)]
struct CallType {
    #[prost(int32, optional, tag = "2")]
    r#type: Option<i32>,
}

#[cfg(test)]
mod tests;
