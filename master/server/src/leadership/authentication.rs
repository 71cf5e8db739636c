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

use super::Leadership;
use super::timers::Timer;

impl Leadership {
    /// Takes a message that is part of an authentication, or has to wait for the end of one. Returns whether nothing is left
    /// to do with it.
    pub(super) fn authenticate(&mut self, message: &Message) -> bool {
        if let Some(number) = sessions::session_of(&message.to) {
            self.session_message(number, message);
            return true;
        }
        if message.name != "mesos.internal.AuthenticateMessage" {
            return self.sessions.hold(message);
        }
        self.context.metrics.message(&message.name);
        self.decoded::<AuthenticateMessage>(message, |this, from, asked| {
            // A pid that names nobody is authenticated as little as in Mesos: nobody can register under it.
            let client = Upid::parse(&asked.pid).unwrap_or_else(|| from.clone());
            this.begin_session(&client, from);
        });
        true
    }

    fn begin_session(&mut self, client: &Upid, authenticatee: &Upid) {
        let Some(number) = self.sessions.begin(client, authenticatee) else {
            tracing::warn!(pid = %client, "too many peers authenticate at once; this one has to come again");
            self.send_to_pid(
                authenticatee,
                &AuthenticationErrorMessage {
                    error: Some("Too many authentication sessions".to_owned()),
                },
            );
            return;
        };
        let deadline = Instant::now() + self.context.config.authentication_v0_timeout;
        self.timers.at(deadline, Timer::Authentication(number));
        let mechanisms = AuthenticationMechanismsMessage {
            mechanisms: vec![credentials::cram_md5::MECHANISM.to_owned()],
        };
        self.send_as(&sessions::actor(number), authenticatee, &mechanisms);
    }

    fn session_message(&mut self, number: u64, message: &Message) {
        match message.name.as_str() {
            "mesos.internal.AuthenticationStartMessage" => {
                self.decoded::<AuthenticationStartMessage>(message, |this, from, start| {
                    let challenge = this.challenge();
                    let step = this.sessions.start(number, from, &start.mechanism, challenge);
                    this.session_step(number, from, step);
                });
            }
            "mesos.internal.AuthenticationStepMessage" => {
                self.decoded::<AuthenticationStepMessage>(message, |this, from, step| {
                    let known = this.context.authentication.known();
                    let none = credentials::Credentials::default();
                    let known = known.as_ref().map_or(&none, |known| &known.credentials);
                    let step = this.sessions.answer(number, from, &step.data, known);
                    this.session_step(number, from, step);
                });
            }
            _ => self.context.metrics.dropped_message(),
        }
    }

    /// A text that was never used before and cannot be foreseen, in the form of RFC 2195.
    fn challenge(&self) -> String {
        let random = self.context.seams.random_u64();
        let seconds = self.context.seams.clock.now_micros() / 1_000_000;
        format!("<{random}.{seconds}@{}>", self.context.hostname)
    }

    fn session_step(&mut self, number: u64, authenticatee: &Upid, step: Option<Step>) {
        let Some(Step { answer, released }) = step else {
            tracing::debug!(%authenticatee, number, "a step of an authentication that is over");
            return;
        };
        let session = sessions::actor(number);
        match answer {
            Answer::Challenge(challenge) => {
                let data = challenge.into_bytes().into();
                self.send_as(&session, authenticatee, &AuthenticationStepMessage { data });
            }
            Answer::Completed => {
                tracing::info!(%authenticatee, "authenticated");
                self.send_as(&session, authenticatee, &AuthenticationCompletedMessage {});
            }
            Answer::Failed => {
                tracing::warn!(%authenticatee, "authentication refused: unknown principal or wrong secret");
                self.context.config.audit_log.record(|| audit::Entry {
                    peer: authenticatee.address.to_string(),
                    call: "AUTHENTICATE".to_owned(),
                    allowed: false,
                    ..audit::Entry::default()
                });
                self.send_as(&session, authenticatee, &AuthenticationFailedMessage {});
            }
            Answer::Error(error) => {
                tracing::info!(%authenticatee, error, "authentication broke off");
                let error = Some(error.to_owned());
                self.send_as(&session, authenticatee, &AuthenticationErrorMessage { error });
            }
        }
        self.release(&released);
    }

    pub(super) fn authentication_timeout(&mut self, number: u64) {
        if let Some(released) = self.sessions.expire(number) {
            tracing::info!(number, "an authentication was not finished in time");
            self.release(&released);
        }
    }

    /// What waited runs now, whatever came of the authentication: it is refused where it has to be.
    fn release(&mut self, messages: &[Message]) {
        for message in messages {
            self.handle_message(message);
        }
    }

    /// The agent's principal, if it has proved one. Errors: it has not, though it has to.
    pub(super) fn agent_principal(&self, pid: &Upid) -> Result<Option<Arc<str>>, String> {
        match self.sessions.standing(pid) {
            Standing::Proved(principal) => Ok(Some(principal)),
            _ if !self.context.config.authenticate_agents => Ok(None),
            _ => Err(format!("Agent at {pid} is not authenticated")),
        }
    }

    /// The principal of the v0 framework at `pid`, if it has proved one; `claimed` is that of its `FrameworkInfo`. To be
    /// asked when it subscribes; SUBSCRIBE itself has waited for an open session by then.
    ///
    /// Errors: the text of the FrameworkErrorMessage.
    pub(super) fn framework_principal(&self, pid: &Upid, claimed: Option<&str>) -> Result<Option<Arc<str>>, String> {
        match (self.sessions.standing(pid), claimed) {
            (Standing::Pending, _) => Err("Re-authentication in progress".to_owned()),
            (Standing::Unproved, _) if self.context.config.authenticate_frameworks => {
                Err(format!("Framework at {pid} is not authenticated"))
            }
            (Standing::Unproved, _) => Ok(None),
            (Standing::Proved(principal), Some(claimed)) if *principal != *claimed => Err(format!(
                "Framework principal '{claimed}' does not match authenticated principal '{principal}'"
            )),
            (Standing::Proved(principal), _) => Ok(Some(principal)),
        }
    }
}
