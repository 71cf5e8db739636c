//! Ends the sessions of agents and frameworks whose secrets were removed, and keeps their tasks.
//!
//! [`RevocationHandler::revoke`] ends the session of an agent or a driver. The HTTP server ends streams by itself.

use std::sync::Arc;
use std::time::Duration;

use libprocess::Upid;
use master_core::ids::FrameworkId;
use tokio::time::Instant;

use super::senders::state::{Binding, Validity};
use crate::leadership::handlers::RevocationHandler;
use crate::leadership::is_agent;

/// What a driver is told.
pub(crate) const SECRET_REMOVED: &str = "Framework disconnected: its secret was removed from the credentials";

/// In a rotation an agent has the new secret already, and proves it without being disconnected.
const REAUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(3);

impl RevocationHandler<'_> {
    pub(crate) fn check_sessions(&mut self, now: Instant) {
        let Some(known) = self.context.authentication.known() else {
            return;
        };
        let revocations = self.registry.enrollment().revocations();
        if self
            .checked_credentials
            .replace((known.clone(), revocations))
            .is_none_or(|checked| !Arc::ptr_eq(&checked.0, &known) || checked.1 != revocations)
        {
            self.challenge_outdated(now);
        }
        // Again for those that are revoked, in case a registration was in flight.
        let has_ended = |_: &Upid, binding: &Binding| match binding.validity {
            Validity::Valid => false,
            Validity::Until(deadline) => deadline <= now,
            Validity::Revoked => true,
        };
        for pid in self.senders.matching(has_ended) {
            self.revoke(&pid);
        }
        // A relay's file may still list the principal.
        let is_unknown = |id: &&FrameworkId| {
            self.required_principal(id)
                .is_some_and(|it| !self.context.authentication.knows(it))
        };
        for id in Vec::from_iter(
            self.frameworks
                .subscribers()
                .map(|(id, _)| id)
                .filter(is_unknown)
                .cloned(),
        ) {
            self.revoke_framework(&id);
        }
    }

    fn challenge_outdated(&mut self, now: Instant) {
        let is_outdated = |pid: &Upid, binding: &Binding| {
            binding.validity == Validity::Valid
                && self.must_authenticate(pid)
                && !self.context.authentication.accepts(&binding.proof)
        };
        for pid in self.senders.matching(is_outdated) {
            // An issued secret is never rotated.
            let is_issued = self
                .senders
                .get(&pid)
                .is_some_and(|it| self.context.authentication.identities.is_agent(it.proof.principal()));
            if self.agents.at(&pid).is_some() && !is_issued {
                self.senders
                    .set_validity(&pid, Validity::Until(now + REAUTHENTICATION_TIMEOUT));
                self.messenger().nudge(&pid);
            } else {
                self.revoke(&pid);
            }
        }
    }

    fn must_authenticate(&self, pid: &Upid) -> bool {
        // A peer chooses its own name, so its registration counts first.
        let (agent, driver) = match (self.agents.at(pid), self.frameworks.of_driver(pid)) {
            (None, None) => (is_agent(pid), !is_agent(pid)),
            (agent, driver) => (agent.is_some(), driver.is_some()),
        };
        (agent && self.context.authenticates_agents()) || (driver && self.context.authenticates_drivers())
    }

    /// The principal of a subscribed framework, if its scheduler has had to prove it.
    fn required_principal(&self, id: &FrameworkId) -> Option<&str> {
        let connection = self.frameworks.get(id)?;
        let is_required = match connection.driver().or_else(|| connection.relayed()?.driver.as_ref()) {
            Some(_) => self.context.authenticates_drivers(),
            None => self.context.authenticates_http_frameworks(),
        };
        self.registry
            .framework(id)?
            .info
            .principal
            .as_deref()
            .filter(|_| is_required)
    }

    /// Disconnects the agent or driver, and ignores it until it has authenticated again. Idempotent.
    fn revoke(&mut self, pid: &Upid) {
        self.senders.set_validity(pid, Validity::Revoked);
        if let Some(agent_id) = self.agents.at(pid).filter(|id| self.agents.is_connected(id)).cloned() {
            tracing::warn!(%agent_id, %pid, "disconnecting an agent whose secret was removed; its tasks keep running");
            self.agent_handler().await_reregistration(&agent_id);
            self.unregistered().note_lockout(pid);
        }
        if let Some(id) = self.frameworks.at(pid).cloned() {
            self.revoke_framework(&id);
        }
    }

    fn revoke_framework(&mut self, id: &FrameworkId) {
        if let Some(pid) = self.frameworks.get(id).and_then(|it| it.driver()) {
            self.messenger().end_driver(pid, SECRET_REMOVED);
        }
        self.frameworks.lock_out(id);
        self.framework_handler().disconnect_framework(id);
    }

    /// Marks the frameworks that the previous leader may have locked out. Call it before their failover timers start.
    pub(crate) fn recover_lockouts(&mut self) {
        let Some(known) = self.context.authentication.known() else {
            return;
        };
        // The registry does not say which API a framework uses.
        let flags = [
            self.context.authenticates_drivers(),
            self.context.authenticates_http_frameworks(),
        ];
        let is_locked_out = |principal: &str| {
            (flags.contains(&true) && known.has_lost_secret_lately(principal))
                || (!flags.contains(&false) && !self.context.authentication.knows(principal))
        };
        for framework in self.registry.frameworks() {
            if framework.info.principal.as_deref().is_some_and(is_locked_out) {
                self.frameworks.lock_out(&framework.id);
            }
        }
    }
}
