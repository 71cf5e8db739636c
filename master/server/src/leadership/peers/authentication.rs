//! CRAM-MD5 with agents and v0 drivers: the messages of their sessions, and who may register.
//!
//! Messages go out over temporary connections until the client is registered: a forged sender costs no more than that.

use std::sync::Arc;

use credentials::sessions::{self, Answer, Standing, Step};
use libprocess::{Message, Upid};
use proto::internal::{
    AuthenticateMessage, AuthenticationCompletedMessage, AuthenticationErrorMessage, AuthenticationFailedMessage,
    AuthenticationMechanismsMessage, AuthenticationStartMessage, AuthenticationStepMessage,
};
use tokio::time::Instant;

use super::senders::is_agent;
use super::senders::state::Origin;
use crate::actor::Context;
use crate::leadership::frameworks::drivers::{Named, named};
use crate::leadership::handlers::Gate;
use crate::leadership::timers::Timer;
use crate::security::drivers;

const AGENT_UPDATES: [&str; 4] = [
    "mesos.internal.StatusUpdateMessage",
    "mesos.internal.UpdateOperationStatusMessage",
    "mesos.internal.ExitedExecutorMessage",
    "mesos.internal.UpdateSlaveMessage",
];

/// The actor that authenticates for a client, and where its messages come from.
#[derive(Clone, Copy)]
struct Authenticatee<'a> {
    pid: &'a Upid,
    origin: Origin,
}

/// Whether a challenge that reaches `authenticatee` shows that `client` is the one who answers it. Drivers of mesos-go
/// authenticate from another port; for an agent that would be open to every task on its host.
pub(crate) fn may_authenticate_for(authenticatee: &Upid, client: &Upid) -> bool {
    match is_agent(client) {
        true => authenticatee.address == client.address,
        false => authenticatee.address.ip() == client.address.ip() && authenticatee.claimed_host().is_none(),
    }
}

/// A text that was never used before and cannot be foreseen, in the form of RFC 2195.
pub(crate) fn challenge(context: &Context) -> String {
    let random = context.seams.random_u64();
    let seconds = context.seams.clock.now_micros() / 1_000_000;
    format!("<{random}.{seconds}@{}>", context.hostname)
}

/// The first message of a session, or why there is none.
pub(crate) fn greeting(has_session: bool) -> Named {
    if !has_session {
        let error = Some("Too many authentication sessions".to_owned());
        return named(&AuthenticationErrorMessage { error });
    }
    let mechanisms = vec![credentials::cram_md5::MECHANISM.to_owned()];
    named(&AuthenticationMechanismsMessage { mechanisms })
}

/// Logs and audits the answer of a session, and returns its message.
pub(crate) fn report(context: &Context, authenticatee: &Upid, answer: Answer) -> Named {
    match answer {
        Answer::Challenge(challenge) => {
            let data = challenge.into_bytes().into();
            named(&AuthenticationStepMessage { data })
        }
        Answer::Completed => {
            tracing::info!(%authenticatee, "authenticated");
            named(&AuthenticationCompletedMessage {})
        }
        Answer::Failed => {
            record_failure(context, authenticatee);
            named(&AuthenticationFailedMessage {})
        }
        Answer::Error(error) => {
            tracing::info!(%authenticatee, error, "authentication aborted");
            let error = Some(error.to_owned());
            named(&AuthenticationErrorMessage { error })
        }
    }
}

fn record_failure(context: &Context, authenticatee: &Upid) {
    tracing::warn!(%authenticatee, "authentication failed: unknown principal or wrong secret");
    context.config.audit_log.record(|| authorization::audit::Entry {
        peer: authenticatee.address.to_string(),
        call: "AUTHENTICATE".to_owned(),
        allowed: false,
        ..authorization::audit::Entry::default()
    });
}

/// The principal of the v0 framework at `pid`, if it has proved one; `claimed` is that of its `FrameworkInfo`.
///
/// Errors: the text of the FrameworkErrorMessage.
pub(crate) fn driver_principal(
    context: &Context,
    pid: &Upid,
    standing: Standing,
    claimed: Option<&str>,
) -> Result<Option<Arc<str>>, String> {
    match (standing, claimed) {
        (Standing::Pending, _) => Err("Re-authentication in progress".to_owned()),
        (Standing::Unproved, _) if context.authenticates_drivers() => {
            Err(format!("Framework at {pid} is not authenticated"))
        }
        (Standing::Unproved, _) => Ok(None),
        (Standing::Proved(principal), Some(claimed)) if *principal != *claimed => Err(format!(
            "Framework principal '{claimed}' does not match authenticated principal '{principal}'"
        )),
        (Standing::Proved(principal), _) => Ok(Some(principal)),
    }
}

impl Gate<'_> {
    /// `None` unless the message is part of an authentication. Otherwise the messages that have waited for its end.
    pub(crate) fn authenticate(&mut self, message: &Message, origin: Origin) -> Option<Vec<Message>> {
        if let Some(number) = sessions::session_of(&message.to) {
            return Some(self.session_message(number, message, origin).unwrap_or_default());
        }
        (message.name == "mesos.internal.AuthenticateMessage").then(|| {
            self.request(message, origin);
            Vec::new()
        })
    }

    fn request(&mut self, message: &Message, origin: Origin) {
        if self.names.is_of_other(&message.to) {
            return self.context.metrics.dropped_message();
        }
        self.context.metrics.message(&message.name);
        let Some((pid, asked)) = self.messenger().decode::<AuthenticateMessage>(message) else {
            return;
        };
        // A pid that names nobody is authenticated as little as in Mesos: nobody can register under it.
        let client = Upid::parse(&asked.pid).unwrap_or_else(|| pid.clone());
        let may_claim = |host| crate::security::agent_names::may_claim(self.registry, &client, host);
        if !pid.claimed_host().is_none_or(may_claim) {
            self.reject(message, "an agent with another host name is registered at its address");
        } else if may_authenticate_for(pid, &client) {
            if !is_agent(&client) {
                drivers::expect(self.context, &self.context.links, pid);
            }
            self.begin_session(&client, Authenticatee { pid, origin });
        } else {
            self.reject(message, "it tries to authenticate a process at another address");
        }
    }

    /// Keeps a registration until the open session of its sender ends. Returns whether it did.
    pub(crate) fn hold(&mut self, message: &Message, origin: Origin) -> bool {
        // An agent that authenticates again can still send updates. Its report must not be applied after one that has overtaken it.
        if let Some(from) = message
            .from
            .as_ref()
            .filter(|_| self.sessions.has_open() && AGENT_UPDATES.contains(&message.name.as_str()))
        {
            self.sessions.discard_held(&origin.qualify(from));
        }
        self.sessions.has_open()
            && sessions::registers(message)
            && self.sessions.hold(&Message {
                from: message.from.as_ref().map(|from| origin.qualify(from)),
                ..message.clone()
            })
    }

    fn begin_session(&mut self, client: &Upid, peer: Authenticatee<'_>) {
        let (qualified, authenticatee) = (peer.origin.qualify(client), peer.origin.qualify(peer.pid));
        let Some(number) = self.sessions.begin(&qualified, &authenticatee) else {
            tracing::warn!(pid = %client, "too many concurrent authentications; this peer must retry");
            self.reply(&self.context.pid.id, peer, greeting(false));
            return;
        };
        self.context.links.expect_peers(self.registry.agent_count());
        let deadline = Instant::now() + self.context.config.authentication_v0_timeout;
        self.timers.at(deadline, Timer::Authentication(number));
        self.reply(&sessions::actor(number), peer, greeting(true));
    }

    /// The token in the first reply tells an agent that this master sends it with every message.
    fn reply(&self, actor: &str, peer: Authenticatee<'_>, (name, body): Named) {
        let links = &self.context.links;
        links.send_with_token(actor, peer.pid, &name, body, peer.origin.token());
    }

    fn session_message(&mut self, number: u64, message: &Message, origin: Origin) -> Option<Vec<Message>> {
        match message.name.as_str() {
            "mesos.internal.AuthenticationStartMessage" => {
                let (pid, start) = self.messenger().decode::<AuthenticationStartMessage>(message)?;
                let challenge = challenge(self.context);
                let step = self
                    .sessions
                    .start(number, &origin.qualify(pid), &start.mechanism, challenge);
                self.session_step(number, Authenticatee { pid, origin }, step)
            }
            "mesos.internal.AuthenticationStepMessage" => {
                let (pid, step) = self.messenger().decode::<AuthenticationStepMessage>(message)?;
                self.check_answer(number, Authenticatee { pid, origin }, &step.data)
            }
            _ => {
                self.context.metrics.dropped_message();
                None
            }
        }
    }

    fn check_answer(&mut self, number: u64, peer: Authenticatee<'_>, data: &[u8]) -> Option<Vec<Message>> {
        let known = &self.context.authentication.candidates(data);
        // A restore may have lost the identity of an agent, which its next refresh brings back.
        let may_have_joined = data.starts_with(b"agent@") && self.registry.enrollment().authority().is_ok();
        let qualified = self.sessions.client(number);
        let step = self
            .sessions
            .answer(number, &peer.origin.qualify(peer.pid), data, known);
        if let Some(qualified) = qualified
            && let Some((client, origin)) = Origin::split(&qualified)
        {
            if let Some(proof) = self.sessions.proof(&qualified) {
                let links = &self.context.links;
                self.senders.bind(client, origin, number, proof.clone(), |address| {
                    links.is_linked(address)
                });
            } else if step.as_ref().is_some_and(|it| it.answer == Answer::Failed)
                && (self.unregistered().note_lockout(&client) || may_have_joined)
            {
                // On a failure the agent would exit, with the tasks that do not checkpoint. On an error it retries.
                record_failure(self.context, peer.pid);
                let error =
                    Some("the principal is not in the leader's --credentials, or the secret differs".to_owned());
                self.reply(
                    &sessions::actor(number),
                    peer,
                    named(&AuthenticationErrorMessage { error }),
                );
                return None;
            } else if !is_agent(&client) && step.as_ref().is_some_and(|it| it.answer == Answer::Failed) {
                self.context.rejected_subscriptions.record_wrong_secret(&client);
            }
        }
        self.session_step(number, peer, step)
    }

    fn session_step(&mut self, number: u64, peer: Authenticatee<'_>, step: Option<Step>) -> Option<Vec<Message>> {
        let authenticatee = peer.pid;
        let Some(Step { answer, released }) = step else {
            tracing::debug!(%authenticatee, number, "ignoring a step of a finished authentication session");
            return None;
        };
        self.reply(
            &sessions::actor(number),
            peer,
            report(self.context, authenticatee, answer),
        );
        Some(released)
    }

    /// Returns the messages that have waited for the session.
    pub(crate) fn authentication_timeout(&mut self, number: u64) -> Vec<Message> {
        let released = self.sessions.expire(number);
        released
            .inspect(|_| tracing::info!(number, "authentication timed out"))
            .unwrap_or_default()
    }
}
