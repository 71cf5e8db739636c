//! Reregistration under an id that another machine may have. Must never kill a task.

use std::time::Duration;

use master_common::claim;
use prost::Message as _;
use seams::{Recurring, RecurringBy};
use tokio::time::Instant;

use super::Actor;
use crate::book::Book;
use crate::identity::Identity;
use crate::registration::Registration;

/// Pauses before the next attempt.
const DEFERRED_PAUSE: Duration = Duration::from_secs(2);
const REFUSED_PAUSE: Duration = Duration::from_secs(30);

/// Unanswered claims after which the leader is taken for one that does not know the message.
const UNANSWERED_MAX: u32 = 4;

#[derive(Debug)]
pub(super) struct Claimant {
    identity: Identity,
    unanswered: u32,
    reasons: RecurringBy<String>,
}

impl Claimant {
    pub(super) fn new(identity: Identity) -> Claimant {
        Claimant {
            identity,
            unanswered: 0,
            reasons: RecurringBy::default(),
        }
    }

    /// The name and body of the next registration or reregistration.
    pub(super) fn registration(&mut self, book: &mut Book, with_digest: bool) -> (&'static str, Vec<u8>) {
        let (mut name, mut body) = book.registration(with_digest);
        if book.agent_id().is_some() {
            body.extend(self.identity.claim().encode_to_vec());
            if self.identity.is_foreign() && book.live_processes().is_empty() {
                name = claim::MESSAGE;
                self.unanswered += 1;
            }
        }
        (name, body)
    }

    fn warn_of_wait(&mut self, reason: &str) {
        if self.reasons.is_due_at_once(&reason.to_owned()) {
            tracing::warn!(
                reason,
                "waiting to reregister. If this lasts, delete 'meta' in the work directory of a clone. On any other \
                 machine, --recover=cleanup kills the tasks and keeps the volumes under a new id"
            );
        }
    }
}

impl Actor {
    /// Drops the id if the leader cannot decide about it and no volume depends on it. Returns whether it did.
    pub(super) fn drop_unanswered_claim(&mut self) -> bool {
        const REASON: &str = "the work directory comes from another machine, and the leader does not respond; Apache's \
                              masters cannot tell a clone from a replacement";
        if self.claimant.unanswered < UNANSWERED_MAX {
            return false;
        }
        if self.book.has_reservations() {
            self.claimant.warn_of_wait(REASON);
            return false;
        }
        self.register_as_new(REASON);
        true
    }

    pub(super) fn claim_deferred(&mut self, reason: &str) {
        if self.awaits_verdict(reason) {
            self.claimant.warn_of_wait(reason);
            self.register_after(DEFERRED_PAUSE);
        }
    }

    pub(super) fn claim_refused(&mut self, reason: &str) {
        if !self.awaits_verdict(reason) {
            return;
        }
        let owns_volumes = self.claimant.identity.is_original() && self.book.has_reservations();
        if owns_volumes || !self.book.live_processes().is_empty() {
            self.claimant.warn_of_wait(reason);
            self.register_after(REFUSED_PAUSE);
        } else {
            self.register_as_new(reason);
        }
    }

    /// A verdict can be late, and then concerns an earlier attempt or id.
    fn awaits_verdict(&self, reason: &str) -> bool {
        let is_named = |id| reason.starts_with(&format!("Agent {id} "));
        !self.is_registered && self.ends_by.is_none() && self.book.agent_id().is_some_and(is_named)
    }

    fn register_as_new(&mut self, reason: &str) {
        tracing::warn!(reason, "registering as a new agent");
        self.book.become_new_agent();
        self.register_after(Duration::ZERO);
    }

    fn register_after(&mut self, pause: Duration) {
        (self.claimant.unanswered, self.unanswered) = (0, Recurring::default());
        let factor = self.config.registration_backoff_factor;
        self.registration = Some(Registration::begin(Instant::now() + pause, Duration::ZERO, factor, 0));
    }

    /// Records that the id belongs to this machine, once the agent is registered and the disk allows it.
    pub(super) fn confirm_identity(&mut self) {
        if !self.is_registered {
            return;
        }
        self.claimant.unanswered = 0;
        let confirmed = self
            .claimant
            .identity
            .confirm(&*self.host, self.book.resource_version());
        if let Err(error) = confirmed
            && self.claimant.reasons.is_due_at_once(&error.to_string())
        {
            tracing::warn!(%error, "cannot write meta/identity; retrying");
        }
    }
}
