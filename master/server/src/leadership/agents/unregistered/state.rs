//! Agents that show signs of life without being registered.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::Upid;
use master_core::ids::AgentId;
use tokio::time::Instant;

use crate::security::authentication::LOCKOUT_GRACE;

/// An agent is reported after so many signs of life over so long. That allows for a failover with a lost authentication.
const SIGNS_MIN: u32 = 3;
const REPORT_AFTER: Duration = Duration::from_secs(15);
/// Longer than the interval of pings.
const RESPONSE_VALIDITY: Duration = Duration::from_secs(20);
/// Agents retry at least once a minute.
const ATTEMPT_VALIDITY: Duration = Duration::from_secs(150);
/// Beyond this many entries only admitted agents are added, because anybody can claim to be a new one.
const STRANGERS_MAX: usize = 100;

/// Why an agent is not registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It only responds to pings.
    Unknown,
    /// Its secret is not in the credentials.
    LockedOut,
    Rejected(&'static str),
}

#[derive(Debug)]
pub(crate) struct Entry {
    /// `None` if it was never admitted.
    pub(crate) agent_id: Option<AgentId>,
    pub(crate) cause: Cause,
    first: Instant,
    last: Instant,
    signs: u32,
}

impl Entry {
    pub(crate) fn is_overdue(&self) -> bool {
        self.cause == Cause::LockedOut || (self.signs >= SIGNS_MIN && self.last - self.first >= REPORT_AFTER)
    }

    fn is_current(&self, now: Instant) -> bool {
        let validity = if self.cause == Cause::Unknown {
            RESPONSE_VALIDITY
        } else {
            ATTEMPT_VALIDITY
        };
        now < self.last + validity
    }
}

#[derive(Debug, Default)]
pub(crate) struct Unregistered(BTreeMap<Upid, Entry>);

impl Unregistered {
    pub(crate) fn note(&mut self, pid: &Upid, agent_id: Option<AgentId>, cause: Cause, now: Instant) {
        if let Some(entry) = self.0.get_mut(pid) {
            (entry.last, entry.signs) = (now, entry.signs.saturating_add(1));
            if cause != Cause::Unknown && entry.cause != Cause::LockedOut {
                entry.cause = cause;
            }
        } else if agent_id.is_some() || (cause != Cause::Unknown && self.0.len() < STRANGERS_MAX) {
            self.0.insert(
                pid.clone(),
                Entry {
                    agent_id,
                    cause,
                    first: now,
                    last: now,
                    signs: 1,
                },
            );
        }
    }

    pub(crate) fn remove(&mut self, pid: &Upid) {
        self.0.remove(pid);
    }

    /// Forgets those that have fallen silent.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, entry| entry.is_current(now));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Upid, &Entry)> {
        self.0.iter()
    }

    pub(crate) fn agent_id(&self, pid: &Upid) -> Option<&AgentId> {
        self.0.get(pid)?.agent_id.as_ref()
    }

    /// Whether the agent must not be marked unreachable, because only its secret keeps it out.
    pub(crate) fn protects(&self, pid: &Upid, now: Instant) -> bool {
        self.0
            .get(pid)
            .is_some_and(|it| it.cause == Cause::LockedOut && now < it.first + LOCKOUT_GRACE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The state at second `end`, after signs of life at these seconds: whether it is overdue, and whether protected.
    fn after(cause: Cause, signs: impl IntoIterator<Item = u64>, end: u64) -> (bool, bool) {
        let (mut agents, start) = (Unregistered::default(), Instant::now());
        let (pid, at) = (Upid::parse("slave(1)@127.0.0.1:1").unwrap(), |second| {
            start + Duration::from_secs(second)
        });
        for second in signs {
            agents.expire(at(second));
            agents.note(&pid, Some("a".into()), cause, at(second));
        }
        agents.expire(at(end));
        (
            agents.iter().any(|(_, it)| it.is_overdue()),
            agents.protects(&pid, at(end)),
        )
    }

    #[test]
    fn only_an_agent_that_keeps_responding_is_reported() {
        assert_eq!(after(Cause::Unknown, 0..16, 16), (true, false));
        assert!(!after(Cause::Unknown, 0..14, 30).0, "a slow failover");
        assert!(!after(Cause::Unknown, [0, 1, 60], 60).0, "the end of a partition");
        assert!(!after(Cause::Unknown, 0..16, 40).0, "it has died");
    }

    #[test]
    fn a_locked_out_agent_is_protected_for_a_day_while_it_retries() {
        let retries_until = |end| (0..=end).step_by(60);
        assert_eq!(after(Cause::LockedOut, retries_until(80_000), 80_000), (true, true));
        assert_eq!(after(Cause::LockedOut, retries_until(90_000), 90_000), (true, false));
        assert_eq!(after(Cause::LockedOut, retries_until(600), 900), (false, false));
    }
}
