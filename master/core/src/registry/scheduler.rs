//! Which scheduler has a framework, as far as relays need to know that across leaders.

use serde::{Deserialize, Serialize};

use super::Registry;
use crate::ids::FrameworkId;

/// The error for a scheduler whose place another has taken.
pub const FAILED_OVER: &str = "Framework failed over";

/// The scheduler of a framework's last subscription in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Scheduler {
    Direct,
    /// With the last step that it has committed.
    Relayed(RelaySession, Option<AcceptStep>),
}

/// One scheduler's connection to a relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelaySession {
    id: u64,
    driver: Option<String>,
}

impl RelaySession {
    /// `driver` is the pid of a v0 driver.
    pub fn new(id: u64, driver: Option<String>) -> Self {
        RelaySession { id, driver }
    }
}

/// Why a relayed scheduler should get the framework.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Claim {
    /// It subscribes, and replaces any other scheduler.
    Takeover,
    /// A driver subscribes without `force`.
    Return,
    /// The relay resumes its subscription.
    Resumption,
}

/// One operation of one ACCEPT of a relay session. Leaders propose the steps of a session in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptStep {
    session: u64,
    call: u64,
    operation: u64,
}

impl AcceptStep {
    /// The first step of a session's call with this number.
    pub fn first(session: u64, call: u64) -> Self {
        AcceptStep {
            session,
            call,
            operation: 0,
        }
    }

    /// The step of the same call's operation with this index.
    #[must_use]
    pub fn at(self, index: usize) -> Self {
        AcceptStep {
            operation: index as u64,
            ..self
        }
    }

    /// Whether `other` is this step, or an earlier one of the same session.
    pub fn covers(self, other: AcceptStep) -> bool {
        self.session == other.session && (self.call, self.operation) >= (other.call, other.operation)
    }
}

impl Registry {
    /// The id of the relay session that has the framework.
    pub fn relay_session(&self, framework_id: &FrameworkId) -> Option<u64> {
        match self.schedulers.get(framework_id)? {
            Scheduler::Relayed(session, _) => Some(session.id),
            Scheduler::Direct => None,
        }
    }

    /// The last step that this session has committed.
    pub fn last_accept_step(&self, framework_id: &FrameworkId) -> Option<AcceptStep> {
        match self.schedulers.get(framework_id)? {
            Scheduler::Relayed(_, step) => *step,
            Scheduler::Direct => None,
        }
    }

    pub(super) fn admits_claim(&self, framework_id: &FrameworkId, session: &RelaySession, claim: Claim) -> bool {
        match (claim, self.schedulers.get(framework_id)) {
            (Claim::Takeover, _) | (_, None) => true,
            (_, Some(Scheduler::Direct)) => false,
            (Claim::Return, Some(Scheduler::Relayed(present, _))) => present.driver == session.driver,
            (Claim::Resumption, Some(Scheduler::Relayed(present, _))) => present.id == session.id,
        }
    }

    pub(super) fn put_relay_session(&mut self, framework_id: &FrameworkId, session: &RelaySession) {
        if self.relay_session(framework_id) != Some(session.id) {
            self.put_scheduler(framework_id, Some(Scheduler::Relayed(session.clone(), None)));
        }
    }

    pub(super) fn put_accept_step(&mut self, framework_id: &FrameworkId, step: AcceptStep) {
        if let Some(Scheduler::Relayed(session, _)) = self.schedulers.get(framework_id)
            && session.id == step.session
        {
            self.put_scheduler(framework_id, Some(Scheduler::Relayed(session.clone(), Some(step))));
        }
    }

    pub(super) fn put_scheduler(&mut self, framework_id: &FrameworkId, scheduler: Option<Scheduler>) {
        match scheduler {
            Some(scheduler) => self.schedulers.insert((framework_id.clone(), scheduler)),
            None => self.schedulers.remove(framework_id),
        };
    }
}
