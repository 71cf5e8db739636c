//! Deadlines of one leadership, ordered by time.
//!
//! A short timer that is no longer wanted is not searched for: it fires, and its handler sees that the reason is gone.
//! Those that can last for weeks have an [`Owner`], which has at most one.
//!
//! A timer that removes something because a peer is absent has to respect an [outage](super::agents::outage).

use std::collections::BTreeMap;

use master_core::ids::{AgentId, FrameworkId, OfferId};
use tokio::time::Instant;
use uuid::Uuid;

use super::frameworks::drivers::retries::DriverCall;
use super::frameworks::drivers::throttling::state::QueueId;

/// What is due.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Timer {
    /// Run the allocator over all agents.
    Allocate,
    /// Forget the agents that exceed `--registry_max_agent_age`.
    PruneAgents,
    /// Decide whether the masters are cut off.
    CheckOutage,
    /// Send HEARTBEAT on the stream, if it is still this one.
    Heartbeat(FrameworkId, Uuid),
    /// A framework has lost its stream because it did not read.
    Disconnected(FrameworkId),
    /// A disconnected framework's failover timeout, if it still ends at that moment.
    FailoverTimeout(FrameworkId, Instant),
    /// Ping the agent and count a missing answer; the number names the registration that started the pings.
    Ping(AgentId, u64),
    /// A disconnected agent did not reregister in time; the number names the disconnection.
    ReregisterTimeout(AgentId, u64),
    /// Recovered agents that have not come back are marked unreachable, some at a time.
    RecoveredAgents,
    /// An agent has not confirmed something in time.
    CheckAgent(AgentId),
    /// The log has rejected a driver's call.
    Retry(Box<DriverCall>),
    /// An offer grew old.
    OfferTimeout(OfferId),
    /// An authentication session has lasted too long, if it is still open.
    Authentication(u64),
    /// It is the turn of the first in this queue of `--rate_limits`.
    Throttle(QueueId),
    /// Proposals that have waited too long are answered as unknown.
    SweepProposals,
    /// End revoked sessions, and update the warnings about agents and frameworks.
    CheckPeers,
}

/// A disconnected framework or agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    Framework(FrameworkId),
    Agent(AgentId),
}

impl Timer {
    fn owner(&self) -> Option<Owner> {
        match self {
            Timer::Disconnected(framework_id) | Timer::FailoverTimeout(framework_id, _) => {
                Some(Owner::Framework(framework_id.clone()))
            }
            Timer::ReregisterTimeout(agent_id, _) => Some(Owner::Agent(agent_id.clone())),
            _ => None,
        }
    }
}

/// The deadlines, soonest first.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    deadlines: BTreeMap<(Instant, u64), Timer>,
    /// The key of each owner's latest timer, which may have fired.
    owned: BTreeMap<Owner, (Instant, u64)>,
    next: u64,
}

impl Timers {
    /// Adds a timer, in place of its owner's previous one.
    pub(crate) fn at(&mut self, deadline: Instant, timer: Timer) {
        self.next += 1;
        let key = (deadline, self.next);
        if let Some(previous) = timer.owner().and_then(|owner| self.owned.insert(owner, key)) {
            self.deadlines.remove(&previous);
        }
        self.deadlines.insert(key, timer);
    }

    /// Forgets an owner and its timer.
    pub(crate) fn cancel(&mut self, owner: &Owner) {
        if let Some(key) = self.owned.remove(owner) {
            self.deadlines.remove(&key);
        }
    }

    /// When the next one is due.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first_key_value().map(|((deadline, _), _)| *deadline)
    }

    /// Takes the first timer that is due at `now`.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        let entry = self.deadlines.first_entry()?;
        (entry.key().0 <= now).then(|| entry.remove())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_framework_that_keeps_disconnecting_has_one_timer_and_none_after_its_removal() {
        let (mut timers, id) = (Timers::default(), FrameworkId::from("f"));
        let dues = [1, 3, 2].map(|days| Instant::now() + Duration::from_secs(days * 86_400));
        for due in dues {
            timers.at(due, Timer::FailoverTimeout(id.clone(), due));
        }
        assert_eq!((timers.deadlines.len(), timers.next_deadline()), (1, Some(dues[2])));
        timers.cancel(&Owner::Framework(id));
        assert_eq!((timers.deadlines.len(), timers.owned.len()), (0, 0));
    }

    #[test]
    fn timers_fire_in_order_of_time_and_only_when_due() {
        let now = Instant::now();
        let mut timers = Timers::default();
        timers.at(now + Duration::from_secs(2), Timer::Allocate);
        timers.at(now + Duration::from_secs(1), Timer::SweepProposals);
        timers.at(now + Duration::from_secs(2), Timer::RecoveredAgents);
        assert_eq!(timers.next_deadline(), Some(now + Duration::from_secs(1)));
        assert_eq!(timers.pop_due(now), None);
        let later = now + Duration::from_secs(2);
        assert_eq!(timers.pop_due(later), Some(Timer::SweepProposals));
        assert_eq!(timers.pop_due(later), Some(Timer::Allocate));
        assert_eq!(timers.pop_due(later), Some(Timer::RecoveredAgents));
        assert_eq!(timers.pop_due(later), None);
    }
}
