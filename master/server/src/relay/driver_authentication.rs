//! CRAM-MD5 between v0 drivers and the relay, which then vouches for their principals.

use std::collections::VecDeque;
use std::net::SocketAddrV4;

use credentials::sessions::{Answer, Sessions, Standing};
use libprocess::{Links, Message, PeerClosed, Upid};
use proto::internal::{AuthenticateMessage, AuthenticationStartMessage, AuthenticationStepMessage};
use tokio::time::Instant;

use crate::actor::Context;
use crate::leadership::Origin;
use crate::leadership::frameworks::drivers::decoding::decode;
use crate::leadership::peers::authentication::{challenge, greeting, may_authenticate_for, report};
use crate::security::drivers;

const AUTHENTICATE: &str = "mesos.internal.AuthenticateMessage";
const ACTOR: &str = "relay-authenticator(";

/// The number of the session behind an actor id.
pub(super) fn session_of(actor: &str) -> Option<u64> {
    actor.strip_prefix(ACTOR)?.strip_suffix(')')?.parse().ok()
}

/// For whom the message begins an authentication, if it does.
pub(super) fn client_of(message: &Message) -> Option<Upid> {
    let asked: AuthenticateMessage = (message.name == AUTHENTICATE).then(|| decode(message).ok())??;
    Upid::parse(&asked.pid)
}

/// Each source address has sessions of its own, so that an impostor cannot use or end those of a driver.
fn qualify(pid: &Upid, message: &Message) -> Upid {
    Origin::of(message, None).qualify(pid)
}

#[derive(Debug, Default)]
pub(super) struct Authentications {
    sessions: Sessions,
    deadlines: VecDeque<(Instant, u64)>,
}

impl Authentications {
    /// Takes a message that is part of an authentication. Returns whether it was one.
    pub(super) fn receive(&mut self, context: &Context, links: &Links, from: &Upid, message: &Message) -> bool {
        let authenticatee = qualify(from, message);
        let (number, (name, body)) = if let Some(number) = session_of(&message.to) {
            let client = self.sessions.client(number);
            let Some(answer) = self.step(context, number, &authenticatee, message) else {
                return true;
            };
            if let (Answer::Completed, Some(client)) = (&answer, client) {
                drivers::declare(context, client.address);
                // The end of this link ends the proof.
                links.link(client.address);
            }
            if answer == Answer::Failed {
                context.rejected_subscriptions.record_wrong_secret(from);
            }
            (number, report(context, from, answer))
        } else if let Some(client) = client_of(message) {
            if !may_authenticate_for(from, &client) {
                context.metrics.dropped_message();
                return true;
            }
            drivers::expect(context, links, from);
            let number = self.sessions.begin(&qualify(&client, message), &authenticatee);
            let deadline = Instant::now() + context.config.authentication_v0_timeout;
            self.deadlines.extend(number.map(|number| (deadline, number)));
            (number.unwrap_or(0), greeting(number.is_some()))
        } else {
            return false;
        };
        links.send(&format!("{ACTOR}{number})"), from, &name, body);
        true
    }

    fn step(&mut self, context: &Context, number: u64, from: &Upid, message: &Message) -> Option<Answer> {
        let step = match message.name.as_str() {
            "mesos.internal.AuthenticationStartMessage" => {
                let start: AuthenticationStartMessage = decode(message).ok()?;
                self.sessions.start(number, from, &start.mechanism, challenge(context))
            }
            "mesos.internal.AuthenticationStepMessage" => {
                let step: AuthenticationStepMessage = decode(message).ok()?;
                let known = &context.authentication.candidates(&step.data);
                self.sessions.answer(number, from, &step.data, known)
            }
            _ => None,
        };
        step.map(|step| step.answer)
    }

    /// What the sender of a message has proved from the address that it came from.
    pub(super) fn standing(&self, context: &Context, from: &Upid, message: &Message) -> Standing {
        context.authentication.standing(&self.sessions, &qualify(from, message))
    }

    /// Whether that is the password of an identity.
    pub(super) fn is_issued(&self, context: &Context, from: &Upid, message: &Message) -> bool {
        let proof = self.sessions.proof(&qualify(from, message));
        proof.is_some_and(|it| context.authentication.is_issued(it))
    }

    /// Revokes `session` when the secret that the sender of a message has proved is removed.
    pub(super) fn watch(&self, context: &Context, from: &Upid, message: &Message, session: &PeerClosed) {
        if context.authenticates_drivers()
            && let Some(proof) = self.sessions.proof(&qualify(from, message)).cloned()
        {
            let authentication = context.authentication.clone();
            session.valid_while(move || authentication.accepts(&proof));
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        while let Some((_, number)) = self.deadlines.pop_front_if(|(deadline, _)| *deadline <= now) {
            self.sessions.expire(number);
        }
    }

    /// The process at this address has exited.
    pub(super) fn forget(&mut self, address: SocketAddrV4) {
        self.sessions.forget_proofs(address);
    }
}
